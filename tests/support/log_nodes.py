"""An API server in this process, with nodes on loopback whose responses to a log search the test scripts."""

import json
import queue
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from knarr import Cluster, _core
from knarr.cluster.pki import host_certificates
from knarr.kits.crypto.certificates import CertificateSpec
from knarr.logs.query import LogQuery

END, CAUGHT_UP = b'{"end":true}\n', b'{"caughtUp":true}\n'
Script = Callable[[LogQuery], Iterable[bytes] | int]
"""Returns the pieces of the response, or its error code."""


def line(node: str, second: int, message: str = "", **fields: object) -> bytes:
    """A record, at a second after 2026-01-31T10:00:00Z."""
    time = f"2026-01-31T{10 + second // 3600}:{second // 60 % 60:02}:{second % 60:02}.000000000Z"
    source = {} if "component" in fields else {"namespace": "default", "pod": "web", "uid": node, "container": "c"}
    record = {"time": time, "node": node, **source, "stream": "stdout", "message": message or f"{node}{second}"}
    return json.dumps(record | fields, separators=(",", ":"), ensure_ascii=False).encode() + b"\n"


def stored(*records: bytes) -> Script:
    return lambda query: [*records, END]


def live(pieces: queue.Queue[bytes | None]) -> Iterator[bytes]:
    """What the test puts into the queue until it puts None, with keep-alives."""
    while True:
        try:
            piece = pieces.get(timeout=0.05)
        except queue.Empty:
            piece = b"\n"
        if piece is None:
            return
        yield piece


@dataclass
class Node:
    """queries: all that it has received. open: its responses that have not ended."""

    script: Script
    queries: list[LogQuery] = field(default_factory=list)
    open: set[object] = field(default_factory=set)

    def handle(self, call: _core.NodeCall) -> None:
        self.open.add(call)
        threading.Thread(target=self._respond, args=(call,), daemon=True).start()

    def _respond(self, call: _core.NodeCall) -> None:
        self.queries.append(query := LogQuery.parse(call.request.query))
        if isinstance(pieces := self.script(query), int):
            call.respond(pieces, "text/plain", b"no\n")
        else:
            call.begin(200, "application/x-ndjson")
            all(map(call.write, pieces))
            call.end()
        self.open.discard(call)


class MockCluster:
    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster, self.client, self._pki = cluster, cluster.client, directory / "pki"
        self.servers: dict[str, _core.NodeServer] = {}
        for name, address in (("node", "127.0.0.1"), ("elsewhere", "127.0.0.2")):
            host_certificates.ensure_certificate(
                self._pki, CertificateSpec(name, name, names=(address,)), *host_certificates.ensure_authority(self._pki)
            )

    def add(self, name: str, script: Script, certificate: str = "node") -> Node:
        node, files = Node(script), (f"{certificate}.crt", f"{certificate}.key", "ca.crt")
        self.servers[name] = _core.NodeServer("127.0.0.1", 0, *(self._pki / file for file in files), node.handle)
        self.register(name, "127.0.0.1", self.servers[name].start())
        return node

    def register(self, name: str, address: str, port: int, runtime: str = "containerd://2") -> None:
        status = {
            "addresses": [{"type": "InternalIP", "address": address}] if address else [],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
            "nodeInfo": {"containerRuntimeVersion": runtime},
        }
        self.client.create({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": status})

    def clear(self) -> None:
        for node in self.client.list("nodes"):
            self.client.delete(node)
        while self.servers:
            self.servers.popitem()[1].stop()


@contextmanager
def mock_cluster(directory: Path) -> Iterator[MockCluster]:
    with Cluster(directory, controllers=()) as cluster:
        yield MockCluster(cluster, directory)
