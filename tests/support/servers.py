"""Starts an assembled server with a command pipe, for tests and measurements."""

import random
import socket
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from tests.support.http2 import Connection
from tests.support.programs import ROOT

TIMEOUT_SECONDS = 120


def free_port(address: str) -> int:
    """Below the ports that the kernel gives to clients. A client that tries such a port until the server listens could
    get the same port itself. Then it is connected to itself, and the server cannot listen."""
    while True:
        port = random.randrange(20_000, 32_000)
        with socket.socket() as probe, suppress(OSError):
            probe.bind((address, port))
            return port


def is_listening(address: str, port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((address, port)) == 0


class Composed:
    """A process that runs a composed `ApiServer` (composed.py). wrapper: a command that runs it, such as a
    profiler. history: whether it records one. Raises RuntimeError if it does not start."""

    def __init__(
        self, folder: Path, address: str = "127.0.0.1", wrapper: Sequence[str] = (), *, history: bool = False
    ) -> None:
        self.folder, self.address, self.port = folder, address, free_port(address)
        self.log = open(folder.with_suffix(".log"), "ab")  # noqa: SIM115 - closed by `stop`
        arguments = [str(folder), address, str(self.port), *(["history"] if history else [])]
        self.process = subprocess.Popen(
            [*wrapper, sys.executable, "-m", "tests.support.composed", *arguments],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self.log,
            text=True,
        )
        said = self.hear()
        if said != "serving":
            self.stop()
            raise RuntimeError(f"the server does not start: {said!r}; see {self.log.name}")

    @property
    def pid(self) -> int:
        return self.process.pid

    def say(self, command: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(command + "\n")
        self.process.stdin.flush()

    def hear(self) -> str:
        assert self.process.stdout is not None
        return self.process.stdout.readline().strip()

    def ask(self, command: str) -> str:
        self.say(command)
        return self.hear()

    def connect(self, user: str = "admin") -> Connection:
        return Connection(self.address, self.port, self.folder / "pki", user, timeout=TIMEOUT_SECONDS)

    def stop(self) -> None:
        with suppress(OSError, ValueError):
            self.say("quit")
        try:
            self.process.wait(20)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        self.log.close()

    def __enter__(self) -> Composed:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
