"""A host that runs either of two builds of knarr, in its own network namespace."""

import http.client
import json
import os
import signal
import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from knarr.kits.system.process import Process

from tests.support.clusters import Done, eventually, run

API_PORT = 6443
WAIT_SECONDS = 300


@dataclass
class Machine:
    """program: the `knarr` that is installed on it."""

    name: str
    namespace: str
    address: str
    data_dir: Path
    program: Path

    @property
    def pki(self) -> Path:
        return self.data_dir / "pki"

    def attempt(self, *arguments: str | Path, stdin: str | None = None) -> Done:
        enter = ("nsenter", f"--net=/run/netns/{self.namespace}")
        return run(*enter, self.program, *arguments, "--data-dir", self.data_dir, stdin=stdin, timeout=WAIT_SECONDS)

    def knarr(self, *arguments: str | Path, stdin: str | None = None) -> str:
        """The output of a command that must succeed."""
        done = self.attempt(*arguments, stdin=stdin)
        assert done.code == 0, f"{self.name}: knarr {' '.join(map(str, arguments))}: {done.err}"
        return done.out

    def client(self, *arguments: str | Path) -> str:
        """The output of a command that takes a kubeconfig, and must succeed."""
        enter = ("nsenter", f"--net=/run/netns/{self.namespace}", "env", f"KUBECONFIG={self.data_dir}/admin.conf")
        done = run(*enter, self.program, *arguments, timeout=WAIT_SECONDS)
        assert done.code == 0, f"{self.name}: knarr {' '.join(map(str, arguments))}: {done.out}{done.err}"
        return done.out

    def join_arguments(self, master: Machine, *token_flags: str) -> list[str]:
        words = master.knarr("token", "create", "--print-join-command", *token_flags).split()[1:]
        return [*words, "--node-name", self.name, "--node-ip", self.address]

    def status(self) -> dict[str, Any]:
        found: dict[str, Any] = json.loads(self.attempt("status", "-o", "json").out)
        return found

    def wait_until_healthy(self) -> None:
        eventually(lambda: self.knarr("status"), WAIT_SECONDS, 1)

    def signal_roles(self, number: signal.Signals, *roles: str) -> None:
        """Send a signal to these roles, and wait until they have ended."""
        running = self.status()["roles"]
        processes = [Process.of(running[role]["pid"]) for role in roles]
        for process in processes:
            os.kill(process.pid, number)
        eventually(lambda: not any(process.alive() for process in processes), WAIT_SECONDS)

    def stop(self) -> None:
        """As `systemctl stop knarr`: the pods keep running."""
        self.signal_roles(signal.SIGTERM, "supervisor")

    def crash(self) -> None:
        self.signal_roles(signal.SIGKILL, "supervisor", "server", "controllers", "agent")

    def start(self, program: Path | None = None, *flags: str) -> None:
        self.program = program or self.program
        self.knarr("up", "--detach", *flags)
        self.wait_until_healthy()

    def tls_context(self) -> ssl.SSLContext:
        certificate = self.pki / "admin.crt"
        context = ssl.create_default_context(cafile=self.pki / "ca.crt")
        context.load_cert_chain(certificate, certificate.with_suffix(".key"))
        return context

    def request(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        context = self.tls_context()
        connection = http.client.HTTPSConnection(self.address, API_PORT, timeout=60, context=context)
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        try:
            connection.request(method, path, body and json.dumps(body), {"Content-Type": content_type})
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        is_json = response.getheader("Content-Type", "").startswith("application/json")
        return response.status, json.loads(content) if is_json else content.decode()

    def api(self, method: str, path: str, body: Any = None) -> Any:
        """The response to a request that must succeed."""
        code, content = self.request(method, path, body)
        assert code < 300, f"{self.name}: {method} {path}: {code} {content}"
        return content
