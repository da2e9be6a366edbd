"""The soak's cluster, as its work uses it. A step that fails or hangs raises AssertionError."""

import ssl
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from random import Random
from typing import Any

from tests.manual.soak.options import Options
from tests.support.clusters import KNARR, run
from tests.support.hosts import HostCluster
from tests.support.polling import eventually

Object = dict[str, Any]
POLL_SECONDS = 0.3
BUSY_POLL_SECONDS = 2.0


def path_of(namespace: str, resource: str, group: str = "") -> str:
    """resource: with a name or subresource, if any."""
    root = f"/apis/{group}/v1" if group else "/api/v1"
    return f"{root}/namespaces/{namespace}/{resource}"


@dataclass
class Site:
    options: Options
    hosts: list[HostCluster]

    @property
    def master(self) -> HostCluster:
        return self.hosts[0]

    @property
    def scratch(self) -> Path:
        return Path(self.options.folder, "scratch")

    @cached_property
    def tls(self) -> ssl.SSLContext:
        """The administrator's."""
        pki = self.master.data_dir / "pki"
        context = ssl.create_default_context(cafile=pki / "ca.crt")
        context.load_cert_chain(pki / "admin.crt", pki / "admin.key")
        return context

    def request(self, method: str, path: str, body: Object | None = None) -> Any:
        content_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        code, response = self.master.http(method, path, body, content_type=content_type, accept="*/*")
        assert code < 300, f"{method} {path}: {code} {str(response)[:300]}"
        return response

    def get(self, path: str) -> Any:
        return self.request("GET", path)

    def create(self, collection: str, name: str, **fields: Any) -> str:
        """Returns the object's path."""
        self.request("POST", collection, fields | {"metadata": {"name": name, "labels": {"app": name}}})
        return f"{collection}/{name}"

    def create_namespace(self, name: str) -> None:
        self.create("/api/v1/namespaces", name)
        self.wait(f"the account of {name}", lambda: self.get(path_of(name, "serviceaccounts/default")))

    def delete_namespace(self, name: str) -> None:
        def is_gone() -> bool:
            pods = [pod["metadata"]["name"] for pod in self.get(path_of(name, "pods"))["items"]]
            assert not pods, f"these pods cannot be deleted: {', '.join(pods)}"
            return self.is_gone(f"/api/v1/namespaces/{name}")

        self.request("DELETE", f"/api/v1/namespaces/{name}")
        self.wait(f"the deletion of the namespace {name}", is_gone)

    def is_gone(self, path: str) -> bool:
        return self.master.http("GET", path)[0] == 404

    def knarr(self, *arguments: str | Path) -> str:
        """Run a command on the master."""
        command = (*self.master.prefix, KNARR, *arguments, "--data-dir", self.master.data_dir)
        done = run(*command, timeout=self.options.deadline_seconds)
        assert done.code == 0, f"knarr {' '.join(map(str, arguments))}: {done.err}"
        return done.out

    def wait(self, what: str, check: Callable[[], Any]) -> Any:
        step = BUSY_POLL_SECONDS if self.options.busy else POLL_SECONDS
        try:
            return eventually(check, self.options.deadline_seconds, step)
        except AssertionError as error:
            raise AssertionError(f"waited for {what}: {error}") from None


@dataclass(frozen=True)
class Task:
    """One piece of work in a round.

    name: used nowhere else in this run. namespace: the round's own. home: that of the workloads that outlast rounds.
    """

    site: Site
    round: int
    name: str
    namespace: str
    home: str
    random: Random
