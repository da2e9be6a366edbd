"""Three masters on this machine for benchmarks, with hollow nodes on separate loopback addresses."""

import json
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support.http2 import Connection

COMMAND = str(Path(sys.executable).with_name("knarr"))
NET, PORT = "127.80.0", 7443
WAIT_SECONDS_MAX = 60.0
LOG_LINES = 30
# A master's first backup is due 10 to 20 minutes after its start, so it would fall into a different phase of each run.
NO_BACKUPS = ("--snapshot-schedule-cron", "none")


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

    @property
    def wrapper(self) -> tuple[str, ...]:
        """The command that runs another on this host."""
        return ()

    def knarr(self, *arguments: str) -> str:
        """Run a knarr command here. Raises CalledProcessError."""
        command = [*self.wrapper, self.command, *arguments, "--data-dir", str(self.data_dir)]
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=600)
        if done.returncode:
            print(done.stderr, file=sys.stderr)  # the exception omits it
        done.check_returncode()
        return done.stdout

    def begin(self, *arguments: str) -> str:
        """Start the host with this command, and wait until its node is Ready. Returns the output."""
        where = ("--node-name", self.name, "--node-ip", self.address, "--port", str(self.port), "--runtime", "hollow")
        return self.knarr(*arguments, *where, "--config=/dev/null")

    def print_logs(self) -> None:
        """Print the end of each log, because a run's directories are deleted."""
        for path in sorted((self.data_dir / "logs").glob("*.log")):
            lines = path.read_text(errors="replace").splitlines()[-LOG_LINES:]
            print(f"--- {self.name}: {path.name}", *lines, sep="\n", file=sys.stderr)

    def connect(self, timeout: float = 5) -> Connection:
        return Connection(self.address, self.port, self.data_dir / "pki", timeout=timeout)

    def status(self) -> Any:
        with self.connect() as connection:
            return json.loads(connection.request("GET", "/knarr/v1/members")[1])


@dataclass
class Group:
    masters: list[Host]

    def leader(self) -> Host:
        """The leader, once all three members vote and reach each other."""
        end = time.monotonic() + WAIT_SECONDS_MAX
        while time.monotonic() < end:
            time.sleep(0.05)
            try:
                told = [host.status() for host in self.masters]
            except OSError, ValueError:
                continue
            for host, found in zip(self.masters, told, strict=True):
                others = [each for each in found["members"] if each["voter"] and each["heard"] and not each["lag"]]
                if found["standing"]["leads"] and len(others) == len(self.masters):
                    return host
        raise TimeoutError("the masters do not find each other")


@contextmanager
def three(folder: Path, flags: Sequence[str] = (), command: str = COMMAND, first_number: int = 1) -> Iterator[Group]:
    """flags: of `knarr init`. The hosts take four numbers from first_number on. No master makes backups."""
    hosts = [Host(f"master-{number}", number, folder, command) for number in range(first_number, first_number + 3)]
    node = Host("node-4", first_number + 3, folder, command)
    try:
        told = json.loads(hosts[0].begin("init", *flags, *NO_BACKUPS, "-o", "json"))
        common = ("join", "--server", told["server"], "--ca-hash", told["ca_hash"], "--token")
        for host in hosts[1:]:
            host.begin(*common, told["master_token"], "--master", *NO_BACKUPS)
        node.begin(*common, told["node_token"])
        node.knarr("down")
        yield Group(hosts)
    except Exception, SystemExit:
        for host in hosts:
            host.print_logs()
        raise
    finally:
        for host in (node, *hosts):
            if host.data_dir.exists():
                host.knarr("down", "--purge")
