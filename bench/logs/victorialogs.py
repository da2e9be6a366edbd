"""A VictoriaLogs on loopback, with its default settings and more time for a search."""

import gzip
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlencode

from knarr._core import LogExport, LogStore

from bench.harness.results import Unavailable
from tests.support import processes
from tests.support.programs import program
from tests.support.servers import free_port, is_listening

_STREAM = "kubernetes.namespace_name,kubernetes.pod_name,kubernetes.container_name"


class VictoriaLogs:
    def __init__(self, directory: Path, port: int, pid: int) -> None:
        self.directory, self.pid = directory, pid
        self._url = f"http://127.0.0.1:{port}"
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def request(self, path: str, body: bytes | None = None, **query: str) -> bytes:
        headers = {"content-type": "application/x-protobuf"} if body else {}
        request = urllib.request.Request(f"{self._url}{path}?{urlencode(query)}", body, headers)
        with self._opener.open(request, timeout=120) as response:
            return bytes(response.read())

    def ingest(self, store: LogStore) -> None:
        """As a node ships them, but without compression and line numbers, which would cost it CPU time and space.
        Returns when it has written and merged them."""
        export, more = LogExport(store, "victorialogs", "", None), True
        while more:
            lines, _, more = export.read()
            body = gzip.decompress(export.encode(0, lines, ""))
            self.request("/insert/opentelemetry/v1/logs", body or b"", _stream_fields=_STREAM, ignore_fields="knarr.*")
            export.acknowledge()
        self.request("/internal/force_flush", b"")
        while processes.idle_share([self.pid], 3) > 0.05:
            pass

    def disk_bytes(self) -> int:
        return sum(path.stat().st_blocks * 512 for path in self.directory.rglob("*") if path.is_file())


@contextmanager
def running(directory: Path) -> Iterator[VictoriaLogs]:
    port = free_port("127.0.0.1")
    command = [str(program("victoria-logs")), f"-storageDataPath={directory}", f"-httpListenAddr=127.0.0.1:{port}"]
    with subprocess.Popen([*command, "-loggerLevel=ERROR", "-search.maxQueryDuration=120s"]) as process:
        try:
            while not is_listening("127.0.0.1", port):
                if process.poll() is not None:
                    raise Unavailable("VictoriaLogs does not start")
                time.sleep(0.05)
            yield VictoriaLogs(directory, port, process.pid)
        finally:
            process.terminate()
