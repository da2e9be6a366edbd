"""Three masters on this machine, compared with a single one: creates at the leader and at a follower, the duration
of joining, and how long writes are interrupted when the leader is killed. Hollow nodes on separate loopback
addresses."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.harness.results import KNARR, Figure, column
from tests.support import objects
from tests.support.http2 import Connection
from tests.support.processes import median

COMMAND = str(Path(sys.executable).with_name("knarr"))
NET, PORT = "127.80.0", 7443
CREATES, IN_FLIGHT, ROUNDS = 3000, 32, 3
KILLS = 20
WAIT_SECONDS_MAX = 60.0


@dataclass(frozen=True)
class Host:
    """A host of the cluster, with its own address and ports."""

    name: str
    number: int
    folder: Path
    command: str = COMMAND

    @property
    def address(self) -> str:
        return f"{NET}.{10 + self.number}"

    @property
    def port(self) -> int:
        return PORT + 3 * self.number  # each also serves on 127.0.0.1, which they share

    @property
    def data_dir(self) -> Path:
        return self.folder / self.name

    def knarr(self, *arguments: str) -> str:
        """Run a knarr command here. Raises CalledProcessError."""
        command = [self.command, *arguments, "--data-dir", str(self.data_dir)]
        return subprocess.run(command, check=True, capture_output=True, text=True, timeout=600).stdout

    def begin(self, *arguments: str) -> tuple[float, str]:
        """Start it with this command. Returns the seconds until its node is Ready, and the output."""
        where = ("--node-name", self.name, "--node-ip", self.address, "--port", str(self.port), "--runtime", "hollow")
        began = time.perf_counter()
        said = self.knarr(*arguments, *where, "--config=/dev/null")
        return time.perf_counter() - began, said

    def connect(self) -> Connection:
        return Connection(self.address, self.port, self.data_dir / "pki", timeout=5)

    def status(self) -> Any:
        with self.connect() as connection:
            return json.loads(connection.request("GET", "/knarr/v1/members")[1])


@dataclass
class Group:
    """Three masters, and how long the hosts took to join."""

    masters: list[Host]
    joined: dict[str, float]

    def leader(self) -> Host:
        """The leader, once all three members vote and reach each other."""
        end = time.monotonic() + WAIT_SECONDS_MAX
        while time.monotonic() < end:
            time.sleep(0.05)
            try:
                told = [host.status() for host in self.masters]
            except (OSError, ValueError):
                continue
            for host, found in zip(self.masters, told, strict=True):
                others = [each for each in found["members"] if each["voter"] and each["heard"] and not each["lag"]]
                if found["standing"]["leads"] and len(others) == len(self.masters):
                    return host
        raise TimeoutError("the masters do not find each other")


@contextmanager
def three(folder: Path, flags: Sequence[str] = (), command: str = COMMAND, first_number: int = 1) -> Iterator[Group]:
    """flags: of `knarr init`. The hosts take four numbers from first_number on."""
    hosts = [Host(f"master-{number}", number, folder, command) for number in range(first_number, first_number + 3)]
    node = Host("node-4", first_number + 3, folder, command)
    joined: dict[str, float] = {}
    try:
        told = json.loads(hosts[0].begin("init", *flags, "-o", "json")[1])
        common = ("join", "--server", told["server"], "--ca-hash", told["ca_hash"], "--token")
        for host in hosts[1:]:
            joined["master"], _ = host.begin(*common, told["master_token"], "--master")
        joined["node"], _ = node.begin(*common, told["node_token"])
        node.knarr("down")
        yield Group(hosts, joined)
    finally:
        for host in (node, *hosts):
            if host.data_dir.exists():
                host.knarr("down", "--purge")


def creates_per_second(host: Host, prefix: str) -> float:
    """Create pods over one connection with 32 requests in progress, which is like 32 clients."""
    with host.connect() as client:
        objects.prepare_namespace(client)
        began = time.perf_counter()
        outcome = client.many((objects.create_pod(number, prefix) for number in range(CREATES)), IN_FLIGHT)
        assert not outcome.failed, outcome.first_error
        return CREATES / (time.perf_counter() - began)


def rates(lone: Host, group: Group) -> dict[str, float]:
    """Creates per second: the best of some alternating rounds."""
    leader = group.leader()
    follower = next(host for host in group.masters if host != leader)
    best: dict[str, float] = {}
    for turn in range(ROUNDS + 1):
        for name, host in (("lone", lone), ("leader", leader), ("follower", follower)):
            rate = creates_per_second(host, f"{name}-{turn}")
            if turn:  # the first warms up
                best[name] = max(best.get(name, 0.0), rate)
    return best


def measure_pauses(group: Group) -> list[float]:
    """For each of some kills of the leader's server: the seconds until a client has written through another master."""
    found = []
    for turn in range(KILLS):
        leader = group.leader()
        survivor = next(host for host in group.masters if host != leader)
        pid = json.loads(leader.knarr("status", "-o", "json"))["roles"]["server"]["pid"]
        with survivor.connect() as client:
            timer = threading.Thread(target=os.kill, args=(pid, signal.SIGKILL))
            timer.start()
            timer.join()
            killed, number = time.perf_counter(), 0
            while True:
                request = objects.create_pod(number, f"after-{turn}")
                if client.request(request.method, request.path, request.body)[0] == 201:
                    break
                number += 1
            found.append(time.perf_counter() - killed)
    return found


def measure(directory: Path) -> list[Figure]:
    lone = Host("lone", 0, directory)
    try:
        lone.begin("up", "--detach")
        with three(directory) as group:
            creates, waited = rates(lone, group), measure_pauses(group)
            rows = [
                ("create a pod at the leader", "% of one master's rate", creates["leader"] / creates["lone"] * 100),
                ("create a pod at a follower", "% of one master's rate", creates["follower"] / creates["lone"] * 100),
                ("`knarr join` until Ready: a node", "s", group.joined["node"]),
                ("`knarr join` until Ready: a master", "s", group.joined["master"]),
                (f"leader killed, until the next write: median of {KILLS}", "s", median(waited)),
                ("leader killed, until the next write: longest", "s", max(waited)),
            ]
            return column(KNARR, rows)
    finally:
        if lone.data_dir.exists():
            lone.knarr("down", "--purge")
