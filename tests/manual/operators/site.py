"""A cluster with real containers and one operator, and the accidents and cures that all operators' tests share."""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from knarr.agent.daemons.containerd import import_images

from tests.support.clusters import KNARR, Done, logs, run
from tests.support.host_clusters import cluster_of
from tests.support.hosts import HostCluster
from tests.support.polling import eventually

DEADLINE_SECONDS = 420  # The operators are compiled without optimization, and some retry only after a minute.
ACCIDENTS = ("object", "namespace", "operator")


def wait(check: Callable[[], Any]) -> Any:
    __tracebackhide__ = True
    return eventually(check, DEADLINE_SECONDS, step=1)


@dataclass
class Site:
    host: HostCluster
    directory: Path

    @property
    def gateway(self) -> str:
        """The address at which pods reach a server of the test."""
        return self.host.address.rpartition(".")[0] + ".1"

    @property
    def manifest(self) -> Path:
        """What `install` has installed."""
        return self.directory / "operator.yaml"

    def load(self, *archives: Path) -> None:
        for archive in archives:
            import_images(f"unix://{self.host.socket}", archive)

    def install(self, manifest: str) -> None:
        """Apply an operator's manifest. Its limits are removed, because they are meant for optimized programs."""
        manifest = re.sub(r"\n +limits:\n +cpu: \S+\n +memory: \S+", "", manifest)
        self.manifest.write_text(manifest.replace("imagePullPolicy: Always", "imagePullPolicy: IfNotPresent"))
        self.host.ok("apply", "--server-side", "-f", str(self.manifest), timeout=DEADLINE_SECONDS)

    def apply(self, namespace: str, manifest: str) -> None:
        self.host.ok("apply", "-n", namespace, "-f", "-", stdin=manifest)

    def get(self, path: str) -> Any:
        code, found = self.host.http("GET", path)
        assert code == 200, found
        return found

    def items(self, path: str) -> list[Any]:
        """The objects of a collection; none if its definition is gone."""
        code, found = self.host.http("GET", path)
        assert code in (200, 404), found
        return found["items"] if code == 200 else []

    def pods(self, namespace: str) -> list[Any]:
        return self.items(f"/api/v1/namespaces/{namespace}/pods")

    def claims(self, namespace: str) -> list[Any]:
        return self.items(f"/api/v1/namespaces/{namespace}/persistentvolumeclaims")

    def wait_for_deployment(self, namespace: str, name: str) -> None:
        path = f"/apis/apps/v1/namespaces/{namespace}/deployments/{name}"
        wait(lambda: self.get(path)["status"].get("readyReplicas"))

    def shell(self, namespace: str, pod: str, script: str) -> str:
        return self.host.ok("exec", "-n", namespace, pod, "--", "sh", "-c", script)

    def command(self, *words: str | Path, stdin: str | None = None) -> Done:
        """Run a client of the cluster as its administrator."""
        variables = {"KUBECONFIG": str(self.host.kubeconfig), "HOME": str(self.host.data_dir / "home")}
        return run(*self.host.prefix, *words, stdin=stdin, timeout=DEADLINE_SECONDS, **variables)

    def ok(self, *words: str | Path, stdin: str | None = None) -> str:
        done = self.command(*words, stdin=stdin)
        assert done.code == 0, f"exit code {done.code}: {done.out}{done.err}"
        return done.out

    def delete(self, *arguments: str) -> None:
        self.host.ok("delete", *arguments, timeout=DEADLINE_SECONDS)

    def delete_operator(self, *flags: str) -> None:
        self.delete("-f", str(self.manifest), *flags)

    def last_entry(self) -> str:
        """The id of the administrator's last entry in the history."""
        listed = self.ok(KNARR, "history", "-A", "--by=kubernetes-admin", "--limit=1", "-o", "json")
        return str(json.loads(listed)["entries"][0]["id"])

    def remove_finalizers(self, collection: str) -> None:
        """End deletions that wait for an operator which is gone, as its uninstaller would."""
        for each in self.items(collection):
            path = f"{collection}/{each['metadata']['name']}"
            patch = {"metadata": {"finalizers": None}}
            code, answer = self.host.http("PATCH", path, patch, content_type="application/merge-patch+json")
            assert code in (200, 404), answer

    def undo(self, *entry: str) -> None:
        """One run must be enough, and must exit with 0."""
        print(self.ok(KNARR, "undo", "--yes", *entry))

    def describe(self) -> str:
        """What helps to understand a failure."""
        parts = [self.host.kubectl("get", "pods,pvc,pv,events", "-A").out, self.command(KNARR, "history", "-A").out]
        for pod in self.items("/api/v1/pods"):
            namespace, name = pod["metadata"]["namespace"], pod["metadata"]["name"]
            parts += [f"--- {name}", self.host.kubectl("logs", "-n", namespace, name, "--tail=30").out]
        return "\n".join([*parts, logs(self.host, 10)])

    @contextmanager
    def namespace(self, name: str) -> Iterator[str]:
        """A namespace for one test. pytest shows the description only if that fails."""
        self.host.ok("create", "namespace", name)
        try:
            yield name
        finally:
            print(self.describe())
            self.host.kubectl("delete", "namespace", name, "--wait=false")


@contextmanager
def new_site(directory: Path, images: Path, host_paths: bool = False) -> Iterator[Site]:
    with cluster_of(directory, images, masters=1, nodes=0, host_paths=host_paths) as [host]:
        yield Site(host, directory)
