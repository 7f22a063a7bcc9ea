"""How the harness begins: programs built as the caller, then everything else as root, in a mount namespace of its own."""
import argparse
import os
import signal
import subprocess
import sys
from pathlib import Path

import inputs

PROJECT = Path(__file__).resolve().parent.parent.parent
PLACE = PROJECT / "target/bench"
INPUTS = PLACE / "inputs"
STORE = PLACE / "store"
# Set once this process is apart.
MARK = "MFS_BENCH_APART"


def programs(word):
    """A directory of programs, as an argument names it."""
    directory = Path(word).resolve()
    for name in ["mfs", "mfsd", "mfs-fuse"]:
        if not (directory / name).is_file():
            raise argparse.ArgumentTypeError(f"there is no program {name} in {directory}; `make` builds them in target/release")
    return directory


def begin(built):
    """Answers where mfs lies, as root and apart; builds it unless `built` says where."""
    if not os.environ.get(MARK):
        if not built:
            subprocess.run(["scripts/build", "--release"], cwd=PROJECT, check=True)
        words = [PROJECT / "scripts/as-root", "env", f"{MARK}=yes", "unshare", "--mount", "--propagation", "private", sys.executable, *sys.argv]
        os.execv(words[0], words)
    # Only now: the arguments were read again, and are of the caller's directory.
    os.chdir(PROJECT)
    # So that the laboratory is taken down then, too. A shell lets what it runs in the background ignore SIGINT.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    inputs.make(INPUTS)
    return (built or PROJECT / "target/release").resolve()
