"""Goal: the client side of the installed knarr works on a system other than Linux. Method: import its modules, and use
a `Cluster` through the SDK and the installed command. The workflow runs this on macOS, and the suite with Linux hidden.
"""

import contextlib
import http.client
import importlib
import os
import pkgutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import knarr
from knarr.cli.root import CLIENT_VERBS
from knarr.cluster.assembly import create_certificates

KNARR = Path(sys.executable).with_name("knarr")
CLIENT_SIDE = (
    *("admission", "api", "apiserver", "client", "codec", "controllers", "dashboard", "declare", "diagnosis", "errors"),
    *("files", "kubectl", "load.nodes", "logs", "operators", "pods", "scheduler", "sdk", "testing", "types"),
    *(f"cluster.settings.{name}" for name in ("admission", "audit", "authentication", "security")),
    *("cli.main", "cli.root", *(f"cli.verbs.{name}" for name in CLIENT_VERBS)),
)


def command(*arguments: str, code: int = 0) -> str:
    done = subprocess.run([KNARR, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == code, done
    return done.stdout + done.stderr


def check_modules() -> None:
    for name in CLIENT_SIDE:
        package = importlib.import_module(f"knarr.{name}")
        for module in pkgutil.walk_packages(getattr(package, "__path__", ()), f"knarr.{name}."):
            if module.name != "knarr.testing.plugin":  # needs pytest
                importlib.import_module(module.name)


def check_host_commands() -> None:
    available, _, others = command("--help").partition("Only on Linux:")
    assert "  why " in available and "  join " not in available and " join," in others
    assert command("reset", "--help", code=1).startswith("error: `knarr reset` needs Linux\nhint: ")


def check_proxy() -> None:
    with subprocess.Popen([KNARR, "proxy", "--port=0", "--keepalive=30s"], stdout=subprocess.PIPE, text=True) as proxy:
        try:
            connection = http.client.HTTPConnection(proxy.stdout.readline().split()[-1], timeout=120)
            connection.request("GET", "/metrics")
            assert connection.getresponse().status == 200
            connection.close()
        finally:
            proxy.terminate()


def check_cluster() -> None:
    with knarr.Cluster() as cluster:
        os.environ["KUBECONFIG"] = str(cluster.kubeconfig)
        cluster.add_nodes(3)
        command("create", "deployment", "web", "--image=web:1", "--replicas=3")
        command("rollout", "status", "deployment/web", "--timeout=300s")
        cluster.advance(minutes=1)
        assert [pod.status.phase for pod in cluster.client.list("pods")] == ["Running"] * 3
        assert "web" in command("why", "deployment/web")
        check_proxy()


@contextlib.contextmanager
def listening(program: Path, *flags: str) -> Iterator[int]:
    """Run a server on a free port, which replaces `{}` in its flags."""
    with socket.create_server(("127.0.0.1", 0)) as unused:
        address = unused.getsockname()
    with subprocess.Popen([program, *(flag.format(address[1]) for flag in flags)]) as server:
        try:
            while True:
                with contextlib.suppress(ConnectionRefusedError), socket.create_connection(address):
                    break
                assert server.poll() is None, f"{program.name} has ended"
                time.sleep(0.1)
            yield address[1]
        finally:
            server.terminate()


def check_envtest(scratch: Path) -> None:
    assert "kube-system" in command("envtest", "--", str(KNARR), "get", "namespaces")
    command("envtest", f"--dir={scratch}")
    create_certificates(scratch)
    pki = scratch / "pki"
    flags = ("--bind-address=127.0.0.1", "--secure-port={}", f"--cert-dir={pki}", f"--client-ca-file={pki}/ca.crt")
    with (
        listening(scratch / "etcd", "--listen-client-urls=http://127.0.0.1:{}", f"--data-dir={scratch}") as etcd,
        listening(scratch / "kube-apiserver", f"--etcd-servers=http://127.0.0.1:{etcd}", *flags) as port,
    ):
        server = (f"--server=https://127.0.0.1:{port}", f"--certificate-authority={pki}/ca.crt")
        user = (f"--client-certificate={pki}/admin.crt", f"--client-key={pki}/admin.key")
        assert "kube-system" in command("get", "namespaces", f"--kubeconfig={os.devnull}", *server, *user)


if __name__ == "__main__":
    check_modules()
    check_host_commands()
    check_cluster()
    with tempfile.TemporaryDirectory() as directory:
        check_envtest(Path(directory))
    print(f"passed on {sys.platform}")
