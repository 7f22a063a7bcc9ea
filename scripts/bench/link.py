"""A slow, long or lossy link for a node of a laboratory, where the kernel has no netem.

    mfs lab exec NODE -- python3 link.py MEGABITS_A_SECOND MILLISECONDS_OF_A_ROUND_TRIP PERCENT_LOST

The node's address moves to a TAP device, whose packets a process of its own hands on late, and drops when too many wait. That
ends with the node.
"""

import collections
import fcntl
import json
import os
import random
import select
import stat
import struct
import subprocess
import sys
import time

# linux/if_tun.h
TUNSETIFF, TUNSETOFFLOAD, TAP_WITH_HEADERS, CHECKSUMS_AND_SEGMENTS = 0x400454CA, 0x400454D0, 0x5002, 7
# Seconds for which packets may queue, as in the buffer of a router.
QUEUE = 0.1
# Bytes a second from which on 64 KiB pass as one packet, or this process would be the limit.
FAST = 10e6


def tap(name, rate):
    # A node has no /dev/net/tun.
    os.mknod("/dev/tun", stat.S_IFCHR | 0o600, os.makedev(10, 200))
    device = os.open("/dev/tun", os.O_RDWR | os.O_NONBLOCK)
    os.unlink("/dev/tun")
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), TAP_WITH_HEADERS))
    fcntl.ioctl(device, TUNSETOFFLOAD, CHECKSUMS_AND_SEGMENTS if rate >= FAST else 0)
    return device


def move_address():
    wire, = json.loads(subprocess.check_output(["ip", "-json", "addr", "show", "eth0"]))
    address = "{local}/{prefixlen}".format(**wire["addr_info"][0])
    subprocess.run(["ip", "-batch", "-"], check=True, text=True, input=f"""
        link add name way type bridge mcast_snooping 0
        link set way arp off up
        link set eth0 address 02:00:00:00:00:01
        link set eth0 master way
        link set far master way txqueuelen 10000 up
        link set near address {wire["address"]} txqueuelen 10000 up
        addr add {address} dev near
        addr del {address} dev eth0
        route replace 224.0.0.0/4 dev near
    """)


def carry(near, far, rate, delay, loss):
    under_way, free_at = {near: collections.deque(), far: collections.deque()}, {near: 0, far: 0}
    while True:
        due = [packets[0][0] for packets in under_way.values() if packets]
        ready, _, _ = select.select([near, far], [], [], max(0, min(due) - time.monotonic()) if due else None)
        now = time.monotonic()
        for source in ready:
            packet = os.read(source, 66_000)
            if free_at[source] < now + QUEUE and random.random() >= loss:
                free_at[source] = max(free_at[source], now) + len(packet) / rate
                under_way[source].append((free_at[source] + delay, packet))
        for source, sink in [(near, far), (far, near)]:
            while under_way[source] and under_way[source][0][0] <= now:
                os.write(sink, under_way[source].popleft()[1])


def main(megabits, milliseconds, percent):
    rate = megabits * 1e6 / 8
    near, far = tap("near", rate), tap("far", rate)
    # A wire does not wait for a processor.
    os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    move_address()
    if os.fork() == 0:
        os.setsid()
        os.closerange(0, 3)
        carry(near, far, rate, milliseconds / 2e3, percent / 100)


if __name__ == "__main__":
    main(*map(float, sys.argv[1:]))
