"""Clusters for tests. They are started with the same command as by users, and controlled with kubectl.

A hollow cluster needs no root and has its own loopback address, so several can run side by side. One with real
containers runs in a separate network namespace (tests/support/hosts.py). All files are in a temporary folder.
"""

import itertools
import json
import os
import socket
import ssl
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from knarr.kits.system.process import Process

from tests.support import forked_commands
from tests.support.forked_commands import KNARR as KNARR
from tests.support.polling import DEADLINE_SECONDS
from tests.support.polling import eventually as eventually

ROOT = Path(__file__).parents[2]
KUBECTL = os.environ.get("KUBECTL", "kubectl")
COMMAND_SECONDS = DEADLINE_SECONDS + 60  # so that a command's own --timeout ends it first
# It may read every file, because the checkout or its Python may be in root's home.
AS_NOBODY = (
    "setpriv", "--reuid=65534", "--regid=65534", "--clear-groups",
    "--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search",
)  # fmt: skip
WORKER = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
_PORTS = itertools.cycle(range(11000 + WORKER % 16 * 1100, 12100 + WORKER % 16 * 1100, 20))


@dataclass
class Done:
    """The result of a command. out and err are text."""

    code: int
    out: str
    err: str


def run(
    *command: str | os.PathLike[str], stdin: str | None = None, timeout: float = COMMAND_SECONDS, **environment: str
) -> Done:
    """Run a command and wait until it ends."""
    words = [os.fspath(each) for each in command]
    variables = os.environ | environment
    server = forked_commands.server
    done = server.run(words, stdin, timeout, variables) if server else None
    if done is None:
        done = subprocess.run(
            words, input=stdin, capture_output=True, text=True, timeout=timeout, env=variables, check=False
        )
    return Done(done.returncode, done.stdout, done.stderr)


def free_port(address: str) -> int:
    """A port that stays free until it is used, like the 19 after it: a master needs several. Each process of pytest has
    its own, all below the range from which the kernel takes ports for outgoing connections."""
    for port in itertools.islice(_PORTS, 55):
        with socket.socket() as probe, suppress(OSError):
            probe.bind((address, port))
            return port
    raise AssertionError(f"no free port on {address}")


@dataclass
class Cluster:
    """One cluster started by `knarr up --detach`. program: the kubectl that controls it."""

    data_dir: Path
    address: str
    port: int
    runtime: str
    flags: tuple[str, ...] = ()
    node: str = "node-1"
    program: str = KUBECTL
    _context: ssl.SSLContext | None = field(default=None, repr=False)

    def up(self, timeout: float = COMMAND_SECONDS) -> Done:
        return run(
            KNARR, "up", "--detach", "--data-dir", self.data_dir, "--node-ip", self.address, "--port", str(self.port),
            "--runtime", self.runtime, "--node-name", self.node, *self.flags, timeout=timeout,
        )  # fmt: skip

    def down(self, *flags: str) -> Done:
        return run(KNARR, "down", "--data-dir", self.data_dir, *confirmed(flags))

    def restart(self, *flags: str) -> Done:
        """Start again with other flags. Pods keep running, as under `systemctl restart`."""
        state = json.loads((self.data_dir / "run" / "state.json").read_bytes())
        if supervisor := Process.from_json(state["supervisor"]):
            supervisor.end(DEADLINE_SECONDS)
        self.flags = flags
        done = self.up()
        assert done.code == 0, done.err + logs(self)
        return done

    @property
    def kubeconfig(self) -> Path:
        return self.data_dir / "admin.conf"

    def status(self) -> dict[str, Any]:
        done = run(KNARR, "status", "-o", "json", "--data-dir", self.data_dir)
        assert done.out, done.err  # 1: something is down, which a test may want
        found: dict[str, Any] = json.loads(done.out)
        return found

    def pid(self, role: str) -> int:
        """As in `status`, which is asked only if the state file names no running process: it costs a second."""
        with suppress(OSError, ValueError, LookupError, TypeError):
            state = json.loads((self.data_dir / "run" / "state.json").read_bytes())
            if process := Process.from_json(state["supervisor"] if role == "supervisor" else state["roles"][role]):
                return process.pid
        return int(self.status()["roles"][role]["pid"])

    def kubectl(self, *arguments: str, stdin: str | None = None, timeout: float = COMMAND_SECONDS) -> Done:
        """kubectl as the administrator, with its own cache."""
        home = str(self.data_dir / "home")
        return run(self.program, *arguments, stdin=stdin, timeout=timeout, KUBECONFIG=str(self.kubeconfig), HOME=home)

    def ok(self, *arguments: str, stdin: str | None = None, timeout: float = COMMAND_SECONDS) -> str:
        """The output of kubectl, which must succeed."""
        done = self.kubectl(*arguments, stdin=stdin, timeout=timeout)
        assert done.code == 0, f"kubectl {' '.join(arguments)}: {done.err}{done.out}"
        return done.out

    def fails(self, *arguments: str, stdin: str | None = None) -> str:
        """The error output of kubectl, which must fail."""
        done = self.kubectl(*arguments, stdin=stdin)
        assert done.code != 0, f"kubectl {' '.join(arguments)} succeeded: {done.out}"
        return done.err

    def json(self, *arguments: str) -> Any:
        return json.loads(self.ok(*arguments, "-o", "json"))

    def http(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        content_type: str = "application/json",
        accept: str = "application/json",
        user: str | None = "admin",
        headers: dict[str, str] | None = None,
    ) -> tuple[int, Any]:
        """Send one request. Returns (code, the response as JSON or text). user: whose certificate to use, None for
        none."""
        data = body if isinstance(body, bytes) or body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"https://{self.address}:{self.port}{path}", data=data, method=method)
        request.add_header("Accept", accept)
        if data is not None:
            request.add_header("Content-Type", content_type)
        for name, value in (headers or {}).items():
            request.add_header(name, value)
        context = ssl.create_default_context(cafile=str(self.data_dir / "pki" / "ca.crt"))
        if user:
            context.load_cert_chain(self.data_dir / "pki" / f"{user}.crt", self.data_dir / "pki" / f"{user}.key")
        opener = urllib.request.build_opener(
            urllib.request.HTTPSHandler(context=context), urllib.request.ProxyHandler({})
        )
        try:
            with opener.open(request, timeout=DEADLINE_SECONDS) as answer:
                code, content = answer.status, answer.read()
        except urllib.error.HTTPError as error:
            code, content = error.code, error.read()
        try:
            return code, json.loads(content)
        except ValueError:
            return code, content.decode(errors="replace")


def confirmed(flags: tuple[str, ...]) -> tuple[str, ...]:
    """The flags of `knarr down`. Without --yes, a purge would leave the backups and the volumes."""
    return (*flags, "--yes") if "--purge" in flags else flags


@contextmanager
def cluster(folder: Path, address: str = "127.0.0.1", runtime: str = "hollow", *flags: str) -> Iterator[Cluster]:
    """A running cluster. When the block ends, it is removed with everything that it created."""
    made = Cluster(folder / "data", address, free_port(address), runtime, flags)
    try:
        done = made.up()
        assert done.code == 0, done.err + logs(made)
        yield made
    finally:
        if made.data_dir.exists():  # a refused start creates no directory, and its own error is what matters
            done = made.down("--purge")
            assert done.code == 0, done.err


def logs(made: Cluster, lines: int = 30) -> str:
    """The ends of a cluster's logs, for the message of a failing test."""
    parts = []
    for path in sorted((made.data_dir / "logs").glob("*.log")):
        parts += [f"--- {path.name}", *path.read_text(errors="replace").splitlines()[-lines:]]
    return "\n".join(parts)
