#!/usr/bin/env python3
"""Runs workloads in one place, inside a node. Reads groups from its input, a line each; tells what it measured in lines of JSON."""
import json
import os
import shutil
import subprocess
import sys
import time

sys.dont_write_bytecode = True
import workloads
from place import Failed, Place, run


def tell(**what):
    print(json.dumps(what), flush=True)


def bring_inputs(source):
    """Into memory, so that no emptied cache makes them slow."""
    here = "/dev/shm/inputs"
    if not os.path.exists(here):
        shutil.copytree(source, f"{here}.{os.getpid()}", symlinks=True)
        os.rename(f"{here}.{os.getpid()}", here)
    return here


def play(place, group):
    try:
        run(["sync", "-f", place.store], 180)
        os.makedirs(place.work)
        place.touch_memory()
        workloads.GROUPS[group](place)
    except (Failed, OSError, ValueError, subprocess.SubprocessError) as error:
        tell(failure=str(error))
    finally:
        run(["rm", "-rf", place.work], 120)


def main():
    os.environ["LC_ALL"] = "C"
    settings = json.loads(sys.argv[1])
    settings["inputs"] = bring_inputs(settings["inputs"])
    place = Place(**settings, tell=lambda sample: tell(sample=sample))
    os.makedirs(place.path, exist_ok=True)
    tell(ready=True)
    for line in sys.stdin:
        began = time.monotonic()
        try:
            play(place, line.strip())
        except Failed as error:
            tell(failure=f"cannot clear up: {error}")
        tell(seconds=time.monotonic() - began)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
