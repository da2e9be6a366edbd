"""Real receivers of logs on loopback, and nodes that consist of just a store and its shippers."""

import asyncio
import functools
import json
import socket
import ssl
import subprocess
import time
import urllib.parse
import urllib.request
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path

import yaml
from knarr._core import LogFilter, LogStore
from knarr.agent.log_store.shipping import Shipper, create_shippers
from knarr.agent.log_store.sources import LogSource
from knarr.cluster.pki.host_certificates import ensure_authority
from knarr.kits.crypto.certificates import PEM, CertificateSpec, make_key, pem_of_key, sign
from knarr.kits.tasks import TaskHealth, TaskSet
from knarr.logs import credentials as log_credentials
from knarr.logs.query import LogQuery
from knarr.logs.settings import LogEndpoint, LogSettings

from tests.support.clusters import ROOT, free_port
from tests.support.polling import DEADLINE_SECONDS, eventually

MANIFEST = ROOT / "deploy" / "victorialogs.yaml"
SECOND = 10**9
START = time.time_ns() // SECOND * SECOND - 300 * SECOND
PASSWORD = "correct horse"


@functools.cache
def program(name: str) -> str:
    return subprocess.check_output(["sh", ROOT / "tests/programs/get.sh", name], text=True).strip()


def certificates(directory: Path) -> None:
    """ca.crt, and tls.crt with tls.key for a server on 127.0.0.1 and for clients."""
    key, leaf = make_key(), CertificateSpec("tls", "receiver", names=("127.0.0.1",), both=True)
    (directory / "tls.crt").write_bytes(sign(leaf, key.public_key(), *ensure_authority(directory)).public_bytes(PEM))
    (directory / "tls.key").write_bytes(pem_of_key(key))


class Server:
    """A program that can be stopped and started again on the same port. Its stdout goes to `output`."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir(exist_ok=True)
        self.directory, self.output, self.port = directory, directory / "stdout", free_port("127.0.0.1")
        self.address = f"127.0.0.1:{self.port}"
        self.command: list[str] = []
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with self.output.open("ab") as out, (self.directory / "stderr").open("ab") as err:
            self._process = subprocess.Popen(self.command, stdout=out, stderr=err)
        eventually(self._listens, step=0.02)

    def _listens(self) -> bool:
        if self._process.poll() is not None:
            raise RuntimeError((self.directory / "stderr").read_text())
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    @contextmanager
    def running(self) -> Iterator[Server]:
        try:
            self.start()
            yield self
        finally:
            self.kill()


class VictoriaLogs(Server):
    """With the arguments of the manifest. Unless `directory` has the files of its Secret, they are created."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        if not (directory / "password").exists():
            certificates(directory)
            (directory / "ca.crt").rename(directory / "logs.crt")
            (directory / "password").write_text(PASSWORD)
            (directory / "logs.auth").write_text(f"knarr:{PASSWORD}\n")
        *_, stateful_set = yaml.safe_load_all(MANIFEST.read_text())
        self.command = [program("victoria-logs")] + [
            argument.replace("/etc/victorialogs", str(directory))
            .replace("/var/lib/victorialogs", str(directory / "victorialogs"))
            .replace(":9428", self.address)
            for argument in stateful_set["spec"]["template"]["spec"]["containers"][0]["args"]
        ]
        files = {"ca-file": "logs.crt", "basic-auth-file": "logs.auth"}
        self.endpoint = LogEndpoint.create(f"https://{self.address}", files, str(directory))

    def get(self, path: str, endpoint: LogEndpoint | None = None) -> bytes:
        endpoint = endpoint or self.endpoint
        https = urllib.request.HTTPSHandler(context=log_credentials.tls_context(endpoint))
        request = urllib.request.Request(endpoint.url + path, headers=log_credentials.read_headers(endpoint))
        with urllib.request.build_opener(https, urllib.request.ProxyHandler({})).open(request) as response:
            return response.read()

    def rows(self, logsql: str) -> list[dict[str, str]]:
        self.get("/internal/force_flush")
        query = urllib.parse.urlencode({"query": f"{logsql} | sort by (_time)"})
        return [json.loads(row) for row in self.get(f"/select/logsql/query?{query}").splitlines()]


class Collector(Server):
    """The OpenTelemetry Collector's fluentforward receiver."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.command = [program("fluentforward"), self.address]
        self.endpoint = LogEndpoint(f"forward://{self.address}")

    def events(self) -> list[dict]:
        """The attributes of each, with `time` and `log`."""
        *batches, _unfinished = self.output.read_bytes().split(b"\n")
        return [
            {"time": int(each["timeUnixNano"]), "log": plain(each["body"]), **attributes(each["attributes"])}
            for batch in batches
            for resource in json.loads(batch).get("resourceLogs", ())
            for scope in resource["scopeLogs"]
            for each in scope.get("logRecords", ())
        ]

    def texts(self) -> list[str]:
        return [event["log"] for event in self.events()]


def attributes(pairs: list[dict]) -> dict:
    return {pair["key"]: plain(pair["value"]) for pair in pairs}


def plain(value: dict) -> object:
    ((kind, content),) = value.items()
    return attributes(content["values"]) if kind == "kvlistValue" else content


@asynccontextmanager
async def tls_proxy(directory: Path, port: int) -> AsyncIterator[int]:
    """The port of a proxy that requires a client certificate. directory: with the files of `certificates`."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=directory / "ca.crt")
    context.load_cert_chain(directory / "tls.crt", directory / "tls.key")
    context.verify_mode = ssl.CERT_REQUIRED
    connections = TaskSet("proxy")

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            with suppress(OSError):
                while data := await reader.read(1 << 16):
                    writer.write(data)
        finally:
            writer.transport.abort()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        back_reader, back_writer = await asyncio.open_connection("127.0.0.1", port)
        connections.spawn(copy(reader, back_writer))
        connections.spawn(copy(back_reader, writer))

    server = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context)
    try:
        yield server.sockets[0].getsockname()[1]
    finally:
        server.close()
        await connections.close()


def source(namespace: str = "shop", pod: str = "web", container: str = "main", **more: object) -> LogSource:
    return LogSource(namespace=namespace, pod=pod, uid=f"{namespace}.{pod}", container=container, **more)


class Node:
    """Lines get the times `clock`, `clock + step` and so on."""

    def __init__(self, directory: Path, name: str = "a", clock: int = START, max_bytes: int = 1 << 30) -> None:
        directory.mkdir(exist_ok=True)
        self.directory, self.clock = directory, clock
        self.store = LogStore(directory / "store", name, max_bytes, 86400)
        self.health = TaskHealth()
        self.shippers: list[Shipper] = []

    def write(self, origin: LogSource, texts: Iterable[str | bytes], stream: str = "stdout", step: int = 1000) -> None:
        path = self.directory / f"{origin.component}{origin.uid}-{origin.container}-{origin.attempt}.log"
        self.store.track(path, origin, True)
        with path.open("ab") as file:
            for text in texts:
                seconds, nanoseconds = divmod(self.clock, SECOND)
                head = f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{nanoseconds:09}Z "
                head += "" if origin.component else f"{stream} F "
                file.write(head.encode() + (text if isinstance(text, bytes) else text.encode()) + b"\n")
                self.clock += step
        self.store.flush(path)

    def search(self, query: LogQuery) -> list[dict]:
        search, response = self.store.search(LogFilter(query)), b""
        while (result := search.read()) is not None:
            response += result[0]
        return [record for record in map(json.loads, response.splitlines()) if "time" in record]

    @asynccontextmanager
    async def shipping(self, settings: LogSettings) -> AsyncIterator[None]:
        tasks = TaskSet("test")
        self.shippers = create_shippers(self.store, settings, self.directory / "positions")
        for shipper in self.shippers:
            tasks.supervise(shipper.name, shipper.run, critical=False, health=self.health)
        try:
            yield
        finally:
            async with asyncio.timeout(DEADLINE_SECONDS):
                await tasks.close()

    def count(self, result: str = "sent", receiver: int = 0) -> int:
        """Lines with this result, or `failures`."""
        counters = self.shippers[receiver].counters()
        return next(value for name, value in counters.items() if f'"{result}"' in name or f"_{result}_" in name)

    def failures(self) -> str:
        return "; ".join(failure.reason for failure in self.health.failures.values())
