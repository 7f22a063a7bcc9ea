"""What the machine itself takes for what every network file system must do: a round trip, a crossing to a FUSE process, a stream of bytes."""
import itertools
import json
import os
import socket
import ssl
import statistics
import subprocess
import sys
import time
from collections import defaultdict

ROUNDS, FIRST_PORT = 5_000, 7801
PIECE, STREAM = 1 << 20, 1 << 30


class Prices:
    """They vary with the machine, so they are taken again and again between the workloads. Lab node n2 is the client, n1 the server."""

    def __init__(self, lab, inputs):
        self.lab, self.program, self.certificate = lab, f"{inputs}/bounds", inputs / "certificate.pem"
        self.address = lab.on("n1", "getent", "hosts", "n1").split()[0]
        self.ports = map(str, itertools.count(FIRST_PORT))
        # Microseconds of "crossing" and "round trip", megabytes a second of "tcp" and "tls".
        self.samples = defaultdict(list)
        self.certificate.write_bytes(subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", "/CN=bench",
            "-keyout", "-"], check=True, capture_output=True).stdout)

    def take_latencies(self):
        """To wake another processor may take several times as long as all the rest, and the scheduler decides that anew for each run. So a crossing is
        measured at its cheapest, on one processor; and the two ends of a round trip have one each, as two machines do."""
        median = lambda *words: json.loads(self.lab.on("n2", *words))["median"]
        here, there = (["taskset", "-c", str(pick(os.sched_getaffinity(0)))] for pick in [min, max])
        self.samples["crossing"].append(median(*here, "sh", "-c", f"{self.program} crossing $(mktemp -d -p /run) {ROUNDS}"))
        place = [self.address, next(self.ports)]
        with _server(self.lab, *there, self.program, "answer", *place):
            self.samples["round trip"].append(median(*here, self.program, "ask", *place, str(ROUNDS)))

    def take_streams(self):
        for kind in ["tls", "tcp"]:
            self.samples[kind].append(self.stream(kind, STREAM))

    def stream(self, kind, size):
        """Megabytes a second of so many bytes over "tls" or "tcp"."""
        words = [kind, self.address, next(self.ports), str(self.certificate)]
        with _server(self.lab, sys.executable, __file__, "serve", *words, str(size)):
            return float(self.lab.on("n2", sys.executable, __file__, "fetch", *words))


def medians(samples):
    return {kind: statistics.median(taken) for kind, taken in samples.items()}


def sentence(samples):
    """What was found, for a document."""
    said = {kind: f"{statistics.median(taken):,.0f} ({min(taken):,.0f} to {max(taken):,.0f})" for kind, taken in samples.items()}
    return (f"Between the same two nodes, in turns with the workloads, median (least to most): a round trip of one byte over TCP takes {said['round trip']} µs, a request of the kernel to a FUSE process "
        f"that answers at once, on the same processor, {said['crossing']} µs; one stream carries {said['tcp']} MB/s over TCP and {said['tls']} MB/s with TLS.")


class _server:
    def __init__(self, lab, *words):
        self.child = subprocess.Popen(lab.command("exec", "n1", "--", *words))

    def __enter__(self):
        time.sleep(0.5)

    def __exit__(self, *_):
        self.child.terminate()
        self.child.wait()


class _Tls:
    """Over a socket that is read and written in large pieces. `SSLSocket` makes a call for each record of 16 KiB that it sends, and two
    for each that it takes."""

    def __init__(self, peer, context, server_side):
        self.peer, self.incoming, self.outgoing = peer, ssl.MemoryBIO(), ssl.MemoryBIO()
        self.records, self.sealed = context.wrap_bio(self.incoming, self.outgoing, server_side), memoryview(bytearray(PIECE))
        self._fed(self.records.do_handshake)
        self.peer.sendall(self.outgoing.read())

    def _fed(self, step, *arguments):
        """What `step` gives once enough has come for it; 0 if that never does."""
        while True:
            try:
                return step(*arguments)
            except ssl.SSLWantReadError:
                if self.outgoing.pending:
                    self.peer.sendall(self.outgoing.read())
                if not (length := self.peer.recv_into(self.sealed)):
                    return 0
                self.incoming.write(self.sealed[:length])

    def sendall(self, data):
        self.records.write(data)
        self.peer.sendall(self.outgoing.read())

    def recv_into(self, buffer):
        return self._fed(self.records.read, len(buffer), buffer)


def _serve(kind, address, port, certificate, size):
    with socket.create_server((address, port)) as listener:
        peer, _ = listener.accept()
    if kind == "tls":
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate)
        peer = _Tls(peer, context, True)
    piece = bytes(PIECE)
    for _ in range(size // PIECE):
        peer.sendall(piece)


def _fetch(kind, address, port, certificate):
    """Megabytes a second."""
    peer = socket.create_connection((address, port))
    if kind == "tls":
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # The fastest there is on processors with AES instructions.
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers("ECDHE-ECDSA-AES128-GCM-SHA256")
        context.check_hostname = False
        context.load_verify_locations(certificate)
        peer = _Tls(peer, context, False)
    buffer, got, began = bytearray(PIECE), 0, time.monotonic()
    while piece := peer.recv_into(buffer):
        got += piece
    return got / 1e6 / (time.monotonic() - began)


if __name__ == "__main__":
    act, kind, address, port, certificate, *size = sys.argv[1:]
    if act == "serve":
        _serve(kind, address, int(port), certificate, int(*size))
    else:
        print(_fetch(kind, address, int(port), certificate))
