"""Other network file systems, where they are installed: n1 serves from the store of the local file system, n2 mounts. Each with the options that a careful administrator
sets, and nothing that gives up what it promises. And FUSE without any network, which tells what all of them pay the kernel."""
import shutil
import uuid
from pathlib import Path

from stage import Column, patience

PORT = 2222

SSHD = """
Port {port}
HostKey /run/peer/host
AuthorizedKeysFile /run/peer/key.pub
PermitRootLogin prohibit-password
StrictModes no
UsePAM no
PidFile /run/peer/sshd.pid
Subsystem sftp internal-sftp
"""

GLUSTER = {"features.cache-invalidation": "on", "features.cache-invalidation-timeout": "600", "performance.cache-invalidation": "on",
    "performance.md-cache-timeout": "600", "performance.stat-prefetch": "on", "network.inode-lru-limit": "200000", "performance.parallel-readdir": "on",
    "performance.io-thread-count": "16", "client.event-threads": "4", "server.event-threads": "4"}

# One daemon of each kind and one copy, as the others have; without keys, since nothing is encrypted either.
CEPH = """
[global]
fsid = {cluster}
mon_host = {address}
auth_cluster_required = none
auth_service_required = none
auth_client_required = none
mon_data = /data/ceph/mon
osd_data = /data/ceph/osd
osd_pool_default_size = 1
osd_memory_target = 1536M
bluestore_block_size = 4G
"""

# Where Debian's libfuse3-dev has it.
PASSTHROUGH = Path("/usr/share/doc/libfuse3-dev/examples/passthrough_ll.c")


def need(*programs):
    missing = [program for program in programs if not shutil.which(program, path="/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")]
    if missing:
        raise RuntimeError(f"not installed: {' '.join(missing)}")


def mount(lab, label, title, command, node="n2"):
    """A column whose client `command` mounts at /run/mnt-LABEL."""
    point = f"/run/mnt-{label}"
    line = f"{command} && until mountpoint -q {point}; do sleep 0.05; done"
    lab.on(node, "sh", "-c", f"mkdir -p {point} && {line}", timeout=30)
    return Column(label, title, lab, node, f"{point}/bench", f"umount {point} && {line}")


def sshfs(lab):
    need("sshfs", "sshd", "ssh-keygen")
    lab.on("n1", "sh", "-c", "mkdir -p /run/peer /run/sshd /data/sshfs && cat >/run/peer/sshd_config && ssh-keygen -q -t ed25519 -N '' -f /run/peer/host && "
        "ssh-keygen -q -t ed25519 -N '' -f /run/peer/key && $(command -v sshd) -f /run/peer/sshd_config", input=SSHD.format(port=PORT))
    lab.on("n2", "sh", "-c", "mkdir -p /run/peer && umask 077 && cat >/run/peer/key", input=lab.on("n1", "cat", "/run/peer/key"))
    return mount(lab, "sshfs", "sshfs, AES-GCM, caches of a minute", f"sshfs -p {PORT} -o IdentityFile=/run/peer/key,StrictHostKeyChecking=no,"
        "UserKnownHostsFile=/dev/null,Ciphers=aes128-gcm@openssh.com,Compression=no,max_conns=4,dcache_timeout=60,dcache_max_size=100000,"
        "attr_timeout=60,entry_timeout=60,auto_cache,allow_other root@n1:/data/sshfs /run/mnt-sshfs")


def gluster(lab):
    need("glusterd", "gluster", "glusterfs")
    lab.on("n1", "sh", "-c", "mkdir -p /run/gluster /var/log/glusterfs /data/gluster && glusterd")
    answers = lambda: not lab_fails(lab, "gluster", "--mode=script", "volume", "info")
    if not patience(answers):
        raise RuntimeError("glusterd does not answer")
    volume = lambda *words: lab.on("n1", "gluster", "--mode=script", "volume", *words)
    volume("create", "bench", "n1:/data/gluster/brick", "force")
    for name, value in GLUSTER.items():
        volume("set", "bench", name, value)
    volume("start", "bench")
    return mount(lab, "gluster", "GlusterFS, tuned, not encrypted", "mkdir -p /var/log/glusterfs && glusterfs --process-name fuse --volfile-server=n1 "
        "--volfile-id=bench --attribute-timeout=60 --entry-timeout=60 --use-readdirp=yes /run/mnt-gluster")


def moosefs(lab):
    need("mfsmaster", "mfschunkserver", "mfsmount")
    lab.on("n1", "sh", "-c", """
        mkdir -p /run/moose/master /run/moose/chunks /data/moosefs && cd /run/moose
        printf 'MFSM NEW' >master/metadata.mfs; : >topology.cfg
        echo '* / rw,alldirs,admin,maproot=0:0' >exports.cfg; echo /data/moosefs >disks.cfg
        common='WORKING_USER = root\\nWORKING_GROUP = root\\nNICE_LEVEL = 0'
        printf "$common\\nDATA_PATH = $PWD/master\\nEXPORTS_FILENAME = $PWD/exports.cfg\\nTOPOLOGY_FILENAME = $PWD/topology.cfg\\n" >master.cfg
        printf "$common\\nDATA_PATH = $PWD/chunks\\nHDD_CONF_FILENAME = $PWD/disks.cfg\\nHDD_LEAVE_SPACE_DEFAULT = 64MiB\\nMASTER_HOST = n1\\n" >chunks.cfg
        mfsmaster -c master.cfg start && mfschunkserver -c chunks.cfg start""")
    column = mount(lab, "moosefs", "MooseFS, not encrypted; its fsync reaches no disk", "mfsmount /run/mnt-moosefs -H n1 -o mfsnice=0")
    # One copy, and no wastebasket.
    lab.on("n2", "sh", "-c", "mfssetgoal -r 1 /run/mnt-moosefs && mfssettrashtime -r 0 /run/mnt-moosefs")
    return column


def ceph(lab):
    need("ceph", "ceph-mon", "ceph-osd", "ceph-mds", "ceph-fuse", "monmaptool")
    cluster, disk, address = uuid.uuid4(), uuid.uuid4(), lab.on("n2", "getent", "ahostsv4", "n1").split()[0]
    for node in ["n1", "n2"]:
        lab.on(node, "sh", "-c", "mkdir -p /etc/ceph /run/ceph /var/log/ceph && cat >/etc/ceph/ceph.conf", input=CEPH.format(cluster=cluster, address=address))
    lab.on("n1", "sh", "-ec", f"""
        mkdir -p /data/ceph/mon /data/ceph/osd
        monmaptool --create --fsid {cluster} --addv n1 v2:{address}:3300 /run/ceph/monmap
        ceph-mon -i n1 --mkfs --monmap /run/ceph/monmap; ceph-mon -i n1
        osd=$(ceph osd new {disk}); ceph-osd -i $osd --mkfs --osd-uuid {disk}; ceph-osd -i $osd
        ceph osd pool create names; ceph osd pool create contents; ceph fs new bench names contents; ceph-mds -i n1""", timeout=120)
    if not patience(lambda: "up:active" in lab.on("n1", "ceph", "mds", "stat", timeout=30), 60):
        raise RuntimeError("ceph-mds does not become active")
    return mount(lab, "ceph", "CephFS by ceph-fuse, one copy, not encrypted; its servers have caches of their own, which stay in cold rows",
        "ceph-fuse /run/mnt-ceph")


def fuse(lab):
    need("pkg-config")
    if not PASSTHROUGH.exists():
        raise RuntimeError(f"not installed: {PASSTHROUGH}")
    lab.on("n1", "sh", "-c", f"mkdir -p /data/fuse && cc -O2 -o /usr/local/bin/passthrough_ll {PASSTHROUGH} $(pkg-config --cflags --libs fuse3)")
    # It has a descriptor for each file that the kernel knows.
    return mount(lab, "fuse", "FUSE alone, without a network: libfuse's example passthrough_ll, caches of a second",
        "ulimit -n $(ulimit -Hn) && passthrough_ll -o source=/data/fuse,cache=auto /run/mnt-fuse", "n1")


def lab_fails(lab, *words):
    try:
        lab.on("n1", *words)
        return False
    except RuntimeError:
        return True


KINDS = {"sshfs": sshfs, "gluster": gluster, "moosefs": moosefs, "ceph": ceph, "fuse": fuse}
