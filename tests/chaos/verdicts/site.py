"""The cluster that all trials share, and the copies of the applications that run on it."""

import itertools
import json
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from knarr.agent.daemons.containerd import import_images

from tests.chaos.accidents.api import Api, Object, is_terminating
from tests.chaos.accidents.terminal import Outcome, started
from tests.chaos.verdicts.applications import Copy, build_images
from tests.chaos.verdicts.changes import Change, edit_of
from tests.chaos.verdicts.clients import Clients
from tests.chaos.verdicts.judge import Observation
from tests.support.clusters import KNARR
from tests.support.host_clusters import cluster_of
from tests.support.hosts import HostCluster
from tests.support.ingress import traefik_image
from tests.support.polling import eventually

POLL_SECONDS = 1.0
START_SECONDS = 240.0
# How long the pods must stay as they are before a change counts as over.
ROUTES_SECONDS = 6.0  # for routes, policies and DNS to follow
LIVENESS_SECONDS = 18.0  # for a new container to fail its liveness probe, and to end
STUCK_SECONDS = 25.0  # if the rollout is not complete
CHANGE_SECONDS_MAX = 120.0


@dataclass
class Site:
    folder: Path
    hosts: list[HostCluster]
    _numbers: Iterator[int] = field(default_factory=lambda: itertools.count(1))

    def knarr(self, *words: str, is_needless: Callable[[], bool] = lambda: False) -> Outcome:
        """The command is killed as soon as it is needless."""
        master = self.hosts[0]
        with started([*master.prefix, str(KNARR), *words], {"KUBECONFIG": str(master.kubeconfig)}) as command:
            while command.runs_on(POLL_SECONDS):
                if is_needless():
                    command.kill()
            return command.finish()

    def new_copy(self, application: str) -> RunningCopy:
        return RunningCopy(self, Copy(application, next(self._numbers)))


@contextmanager
def running_site(folder: Path, *, host_count: int = 3, has_traefik: bool = True) -> Iterator[Site]:
    with cluster_of(folder, build_images(folder), masters=1, nodes=host_count - 1) as hosts:
        if has_traefik:
            for host in hosts:
                import_images(f"unix://{host.socket}", traefik_image())
            done = hosts[0].knarr("ingress", "enable", "--no-gateway-api")
            assert done.code == 0, done.err
        yield Site(folder, hosts)


class RunningCopy:
    """For one thread at a time."""

    def __init__(self, site: Site, copy: Copy) -> None:
        self.site = site
        self.copy = copy
        self.clients = Clients(copy, [each.address for each in site.hosts])
        self._api = Api(site.hosts[0])
        self._pods_path = f"/api/v1/namespaces/{copy.name}/pods"

    def command(self, change: Change) -> tuple[str, ...]:
        """Writes the file that the command reads."""
        name = self.copy.name
        if change.documents is None:
            return (*change.words, f"-n{name}") if change.words[0] == "delete" else change.words
        (path := self.site.folder / name / "app.yaml").parent.mkdir(exist_ok=True)
        path.write_text("\n---\n".join(map(json.dumps, change.documents)))
        if self.copy.is_compose:
            return ("compose", "-f", str(path), "-p", name, "up", "--timeout=90")
        return (*change.words, f"-n{name}", "-f", str(path))

    def real_command(self, change: Change) -> tuple[str, ...]:
        """`compose up` would refuse a harmful change, or take it back. The plan is compared with the change itself."""
        forcing = ("--watch=0", "--rollback=never", "--accept=data,lasting,not-read")
        return (*self.command(change), *(forcing if change.words[0] == "compose" else ()))

    def deploy(self) -> None:
        """Bring the unchanged application up, or back."""
        done = self.site.knarr(*self.real_command(edit_of(self.copy, "", self.copy.documents())))
        assert done.code == 0, done.output
        eventually(lambda: self._is_complete(self.pods()), START_SECONDS, POLL_SECONDS)

        def works() -> bool:
            seen = self.clients.check()
            assert seen.is_harmless, seen
            return True

        eventually(works, step=POLL_SECONDS)

    def revert(self, change: Change) -> None:
        original = self.copy.documents()
        if change.documents == original:
            return
        if not self.copy.is_compose and (added := _names(change.documents or []) - _names(original)):
            done = self.site.knarr("delete", f"-n{self.copy.name}", "--ignore-not-found", *added)
            assert done.code == 0, done.output
        self.deploy()

    def remove(self) -> None:
        with closing(self._api):
            self._request("DELETE", f"/api/v1/namespaces/{self.copy.name}")

    def pods(self) -> dict[str, Object]:
        return self._list(self._pods_path)

    def events(self) -> list[str]:
        """Each begins with its time of day."""
        events = self._list(f"/api/v1/namespaces/{self.copy.name}/events").values()
        return sorted(
            f"{each['metadata']['creationTimestamp'][11:19]} {each['involvedObject']['name']}: {each.get('message')}"
            for each in events
        )

    def ports(self, before: dict[str, Object]) -> set[tuple[str, int]]:
        """`Observation.ports` of the pods that have started since."""
        old = {each["metadata"]["uid"] for each in before.values()}
        names = [name for name, pod in self.pods().items() if pod["metadata"]["uid"] not in old and _passes_probe(pod)]
        logs = {name: self._request("GET", f"{self._pods_path}/{name}/log") for name in names}
        return {(name.partition("-")[0], log["port"]) for name, log in logs.items() if log}

    def delete_pod(self, name: str) -> None:
        self._request("DELETE", f"{self._pods_path}/{name}")

    def await_rest(self, before: dict[str, Object], seen: Observation) -> bool:
        """Wait until nothing more happens. Returns whether all workloads are then complete."""
        began = changed = time.monotonic()
        first = last = _states(before)
        while True:
            pods = self.pods()
            seen.probed |= {each["status"]["podIP"] for each in pods.values() if _passes_probe(each)}
            now, states = time.monotonic(), _states(pods)
            if states != last:
                changed, last = now, states
            if now - began > CHANGE_SECONDS_MAX:
                return False
            new_specs = [pods[name]["spec"] for name in pods if states[name] != first.get(name)]
            quiet_seconds = LIVENESS_SECONDS if "livenessProbe" in json.dumps(new_specs) else ROUTES_SECONDS
            if now - changed > quiet_seconds and self._is_complete(pods):
                return True
            if now - changed > STUCK_SECONDS:
                return False
            time.sleep(POLL_SECONDS)

    def _request(self, method: str, path: str) -> Object | None:
        """The server closes a connection that was idle, so a first attempt may fail."""
        (response,) = eventually(lambda: [self._api.request(method, path)])
        return response

    def _list(self, path: str) -> dict[str, Object]:
        return {each["metadata"]["name"]: each for each in self._request("GET", path)["items"] or ()}

    def _is_complete(self, pods: dict[str, Object]) -> bool:
        if any(is_terminating(each) or not _is_ready(each) for each in pods.values()):
            return False
        paths = (f"/apis/apps/v1/namespaces/{self.copy.name}/{plural}" for plural in ("deployments", "statefulsets"))
        return all(_is_rolled_out(each) for path in paths for each in self._list(path).values())


def _names(documents: list[Object]) -> set[str]:
    return {f"{each['kind']}/{each['metadata']['name']}" for each in documents}


def _is_ready(pod: Object) -> bool:
    return any(each["type"] == "Ready" and each["status"] == "True" for each in pod["status"].get("conditions", ()))


def _passes_probe(pod: Object) -> bool:
    return _is_ready(pod) and all("readinessProbe" in each for each in pod["spec"]["containers"])


def _is_rolled_out(workload: Object) -> bool:
    status = workload.get("status", {})
    counts = {status.get(key, 0) for key in ("replicas", "updatedReplicas", "readyReplicas")}
    is_current = status.get("observedGeneration") == workload["metadata"]["generation"]
    return is_current and counts == {workload["spec"]["replicas"]}


def _states(pods: dict[str, Object]) -> dict[str, object]:
    return {
        name: (pod["metadata"]["uid"], pod["status"].get("phase"), _is_ready(pod), is_terminating(pod))
        for name, pod in pods.items()
    }
