"""Where the programs run: a cluster on one host, a spare host, and this process on the network between them."""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support.clusters import ROOT, run
from tests.support.hosts import HostCluster

CACHE = ROOT / ".cache" / "clients"
HERE = Path(__file__).parent
PYTHON = CACHE / "python" / "bin" / "python"
IMAGE = "knarr.dev/busybox:1"
SERVE = "mkdir -p /tmp/www; echo web >/tmp/www/index.html; echo started; exec httpd -f -p 8080 -h /tmp/www"


def program(name: str) -> Path:
    return CACHE / "bin" / name


def web(name: str, replicas: int = 1) -> list[dict[str, Any]]:
    """A Deployment that serves the text "web", and its Service."""
    probe = {"tcpSocket": {"port": 8080}, "periodSeconds": 1}
    container = {"name": "web", "image": IMAGE, "command": ["sh", "-c", SERVE], "readinessProbe": probe}
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container], "terminationGracePeriodSeconds": 1}}
    deployment = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    service = {"selector": labels, "ports": [{"port": 80, "targetPort": 8080}]}
    return [manifest("apps/v1", "Deployment", name, spec=deployment), manifest("v1", "Service", name, spec=service)]


def manifest(version: str, kind: str, name: str, **fields: Any) -> dict[str, Any]:
    return {"apiVersion": version, "kind": kind, **fields, "metadata": {"name": name, **fields.get("metadata", {})}}


@dataclass
class Site:
    """spare: the network namespace and address of the second host."""

    cluster: HostCluster
    spare: tuple[str, str]
    directory: Path

    @property
    def address(self) -> str:
        """This process's own."""
        return self.cluster.address.rpartition(".")[0] + ".1"

    def apply(self, *objects: dict[str, Any], namespace: str = "default") -> None:
        items = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        self.cluster.ok("apply", "-n", namespace, "-f", "-", stdin=items)

    def kubeconfig(self, name: str, token: str, namespace: str = "default") -> Path:
        server = f"https://{self.cluster.address}:{self.cluster.port}"
        authority = str(self.cluster.data_dir / "pki" / "ca.crt")
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "knarr", "cluster": {"server": server, "certificate-authority": authority}}],
            "users": [{"name": "user", "user": {"token": token}}],
            "contexts": [{"name": "knarr", "context": {"cluster": "knarr", "user": "user", "namespace": namespace}}],
            "current-context": "knarr",
        }
        (self.directory / name).write_text(json.dumps(config))
        return self.directory / name

    def service_account(self, name: str, role: str, namespace: str = "default") -> Path:
        """The kubeconfig of a new ServiceAccount that has a ClusterRole."""
        self.cluster.ok("create", "serviceaccount", name, "-n", namespace)
        self.cluster.ok(
            "create", "clusterrolebinding", name, f"--clusterrole={role}", f"--serviceaccount={namespace}:{name}"
        )
        return self.kubeconfig(
            f"{name}.conf", self.cluster.ok("create", "token", name, "-n", namespace).strip(), namespace
        )

    def _environment(self, more: dict[str, str]) -> dict[str, str]:
        return {"KUBECONFIG": str(self.cluster.kubeconfig), "HOME": str(self.directory)} | more

    def run(self, *command: str | Path, **environment: str) -> str:
        """The output of a command, which must succeed."""
        done = run(*command, timeout=600, **self._environment(environment))
        assert done.code == 0, f"{command}: {done.out}{done.err}"
        return done.out

    @contextmanager
    def running(self, name: str, *command: str | Path, **environment: str) -> Iterator[Path]:
        """A process that runs until the block ends. Yields its log."""
        log = CACHE / "logs" / f"{name}.log"
        log.parent.mkdir(exist_ok=True)
        with log.open("wb") as output:
            variables = os.environ | self._environment(environment)
            process = subprocess.Popen(command, env=variables, stdout=output, stderr=output, cwd=ROOT)
        try:
            yield log
        finally:
            process.kill()
            process.wait()
