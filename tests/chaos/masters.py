"""Three masters, each a `knarr server` on its own host (a network namespace), and the load on them.

`Fault`s are what goes wrong. Writers include the revision that they have read in every write, because a request may
wait in a stopped server and take effect seconds later.
"""

import contextlib
import http.client
import json
import os
import random
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.chaos.history import Written
from tests.chaos.server import MAPS, Server, Writer
from tests.support.clusters import KNARR, run
from tests.support.polling import DEADLINE_SECONDS

DISK_BYTES = 600 << 20


class Master(Server):
    """One master. Its server runs alone on its host."""

    def __init__(self, name: str, namespace: str, address: str, data_dir: Path) -> None:
        super().__init__(data_dir.parent, address, 6443)
        self.name, self.namespace, self.data_dir = name, namespace, data_dir
        self.log = data_dir.parent / f"{name}.log"
        self.environment: dict[str, str] = {}

    @property
    def prefix(self) -> tuple[str, ...]:
        return ("nsenter", f"--net=/run/netns/{self.namespace}")

    def start(self) -> None:
        """Start it. `serves` tells when it takes part."""
        with open(self.log, "ab") as log:
            command = [*self.prefix, os.fspath(KNARR), "server", "--data-dir", os.fspath(self.data_dir)]
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | self.environment)

    def standing(self) -> dict[str, Any]:
        """Its view of the group; empty if it does not respond."""
        try:
            code, found = self.request(self.connect(timeout=2), "GET", "/knarr/v1/members")
        except OSError, http.client.HTTPException, ValueError:
            return {}
        return found if code == 200 else {}

    def serves(self) -> bool:
        try:
            connection = self.connect(timeout=2)
            connection.request("GET", "/readyz")
            return connection.getresponse().status == 200
        except OSError, http.client.HTTPException:
            return False

    def cut_off(self, others: list[str], hooks: tuple[str, ...]) -> None:
        """Drop packets from (input) or to (output) other masters."""
        ends = {"input": "saddr", "output": "daddr"}
        rules = [
            f"chain {hook} {{ type filter hook {hook} priority 0; ip {ends[hook]} {{ {', '.join(others)} }} drop; }};"
            for hook in hooks
        ]
        done = run(*self.prefix, "nft", "-f", "-", stdin=f"table inet cut {{ {' '.join(rules)} }}")
        assert done.code == 0, done.err

    def heal(self) -> None:
        run(*self.prefix, "nft", "delete", "table", "inet", "cut")


class Masters:
    """The group. It has `connect` and `request`, like one `Server`. Each connection goes to a random master."""

    def __init__(self, members: list[Master], seed: int) -> None:
        self.members = members
        self.draw = random.Random(seed)

    def connect(self, timeout: float = 10.0) -> http.client.HTTPSConnection:
        return self.draw.choice(self.members).connect(timeout)

    def request(
        self, connection: http.client.HTTPSConnection, method: str, path: str, body: Any = None
    ) -> tuple[int, Any]:
        return self.members[0].request(connection, method, path, body)

    def leader(self) -> Master | None:
        """The leader according to the most recent term."""
        told = [(found["standing"]["term"], member) for member in self.members if (found := member.standing())]
        leads = [each for each in told if each[1].standing().get("standing", {}).get("leads")]
        return max(leads, key=lambda each: int(each[0]))[1] if leads else None

    def settle(self) -> float:
        """Wait until all serve. Returns how many seconds that took."""
        begun = time.monotonic()
        while not all(member.serves() for member in self.members):
            for member in self.members:
                if member.process is None or member.process.poll() is not None:
                    member.start()  # as its supervisor would
            logs = [member.log.read_text()[-800:] for member in self.members]
            assert time.monotonic() - begun < DEADLINE_SECONDS, logs
            time.sleep(0.05)
        return time.monotonic() - begun


class CarefulWriter(Writer):
    """Increments numbers through any master. A write is refused if another of our writes came first, or if nobody
    leads."""

    def raise_number(self, connection: http.client.HTTPSConnection, written: Written) -> None:
        time.sleep(0.005)  # the machine should be busy with faults, not with this
        if written.name in self.unknown:
            self.read(connection, written)
        self.unsettled.add(written.name)
        revision = str(written.acknowledged.get(written.last, ""))
        if written.tried % self.DELETE_EVERY == self.DELETE_EVERY - 1 and not written.deleted and revision:
            only = {"preconditions": {"resourceVersion": revision}}
            code, answer = self.server.request(connection, "DELETE", f"{MAPS}/{written.name}", only)
            if self.settled(code, answer, written):
                written.deleted = True
            else:
                return
        number = written.tried + 1
        metadata = {"name": written.name}
        fresh = written.deleted or not revision
        if not fresh:
            metadata["resourceVersion"] = revision
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"number": str(number)}}
        written.tried = number
        method, path = ("POST", MAPS) if fresh else ("PUT", f"{MAPS}/{written.name}")
        code, answer = self.server.request(connection, method, path, body)
        if self.settled(code, answer, written):
            written.acknowledged[number] = int(answer["metadata"]["resourceVersion"])
            written.deleted = False
            self.unsettled.discard(written.name)
            self.writes += 1

    def settled(self, code: int, answer: Any, written: Written) -> bool:
        """Returns whether the write succeeded. After a refusal, the current value is read before the next write."""
        if code in (200, 201):
            return True
        # 404, 409: an earlier write of ours, whose response was lost, came first. 503: nobody leads. 504: the outcome
        # is unknown.
        if code not in (404, 409, 500, 503, 504):
            self.errors.append(f"{written.name}: {code} {answer.get('message')}")
        self.unknown.add(written.name)
        time.sleep(0.01)
        return False


Fault = Callable[[Masters, random.Random], str]


def killed(masters: Masters, draw: random.Random) -> str:
    """One master is killed. Its supervisor would start it again."""
    leader = masters.leader() if draw.random() < 0.6 else None
    victim = leader or draw.choice(masters.members)
    victim.kill()
    time.sleep(draw.uniform(0, 1.5))
    return f"{victim.name}{' (leader)' if leader else ''} killed"


def stopped(masters: Masters, draw: random.Random) -> str:
    """One master is paused, and then continues as if nothing had happened."""
    victim = (masters.leader() if draw.random() < 0.6 else None) or draw.choice(masters.members)
    assert victim.process is not None
    seconds = draw.uniform(0.2, 4)
    victim.process.send_signal(signal.SIGSTOP)
    time.sleep(seconds)
    victim.process.send_signal(signal.SIGCONT)
    return f"{victim.name} stopped for {seconds:.1f} s"


def cut_off(masters: Masters, draw: random.Random) -> str:
    """One master loses the others, in one or both directions. Clients still reach it."""
    victim = (masters.leader() if draw.random() < 0.6 else None) or draw.choice(masters.members)
    hooks = draw.choice([("input",), ("output",), ("input", "output")])
    victim.cut_off([member.address for member in masters.members if member is not victim], hooks)
    try:
        time.sleep(draw.uniform(0.5, 5))
    finally:
        victim.heal()
    return f"{victim.name} cut off ({' and '.join(hooks)})"


def disk_full(masters: Masters, draw: random.Random) -> str:
    """One master's disk is full for a while."""
    victim = draw.choice(masters.members)
    filler = victim.data_dir / "filler"
    with open(filler, "wb") as file, contextlib.suppress(OSError):
        for number in range(DISK_BYTES >> 16):
            os.posix_fallocate(file.fileno(), number << 16, 1 << 16)
    time.sleep(draw.uniform(0.5, 3))
    filler.unlink()
    return f"{victim.name}'s disk full"


FAULTS: dict[str, Fault] = {"killed": killed, "stopped": stopped, "cut off": cut_off, "disk full": disk_full}


@contextmanager
def group(folder: Path, namespaces: list[tuple[str, str]], seed: int, flags: tuple[str, ...] = ()) -> Iterator[Masters]:
    """Masters on these hosts. They are created with `knarr init` (and these flags) and `knarr join`; then only their
    servers run. Each has a small disk of its own, and the last one's clock is two minutes ahead."""
    members = [
        Master(f"m{i + 1}", namespace, address, folder / f"m{i + 1}" / "data")
        for i, (namespace, address) in enumerate(namespaces)
    ]
    told: dict[str, str] = {}
    try:
        for member in members:
            member.data_dir.mkdir(parents=True)
            options = f"size={DISK_BYTES},mode=700"
            subprocess.run(["mount", "-t", "tmpfs", "-o", options, "knarr", member.data_dir], check=True)
            verb: tuple[str, ...] = ("init", "-o", "json", *flags)
            if told:
                verb = (
                    "join", "--master", "--server", told["server"], "--ca-hash", told["ca_hash"],
                    "--token", told["master_token"],
                )  # fmt: skip
            done = run(
                *member.prefix, KNARR, *verb, "--data-dir", member.data_dir, "--node-name", member.name,
                "--node-ip", member.address, "--runtime", "hollow",
            )  # fmt: skip
            assert done.code == 0, done.err
            told = told or json.loads(done.out)
        for member in members:
            assert run(*member.prefix, KNARR, "down", "--data-dir", member.data_dir).code == 0
        members[-1].environment = skewed_clock(120)
        for member in members:
            member.start()
        masters = Masters(members, seed)
        masters.settle()
        yield masters
    finally:
        for member in members:
            if member.process is not None:
                member.kill()
            run(*member.prefix, KNARR, "down", "--data-dir", member.data_dir)
            subprocess.run(["umount", member.data_dir], check=False)


def skewed_clock(seconds: int) -> dict[str, str]:
    """The environment for a process whose wall clock is ahead."""
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    return {"LD_PRELOAD": str(library), "FAKETIME": f"+{seconds}s", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
