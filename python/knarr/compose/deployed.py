"""The services that `up` has left in the cluster, for the commands that need no conversion, such as `ps` and `stop`."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final

from knarr.cluster.refusal import Refusal
from knarr.compose.names import object_name
from knarr.compose.proxies import resolves_once
from knarr.compose.reader import Project
from knarr.compose.stored import ONE_OFF, WORKLOADS, Stored, service_of
from knarr.kits.objects import Object, annotations_of, at, has_ended, is_terminating, labels_of, name_of

#: A workload's annotation that names its dependencies, so that the start order is known without the Compose file.
DEPENDS_ON: Final = "knarr.dev/depends-on"
#: A workload's annotation: the time from a container's start until Docker would call it unhealthy.
HEALTH_SECONDS: Final = "knarr.dev/health-seconds"


def dependencies_of(workload: Object) -> list[str]:
    return annotations_of(workload).get(DEPENDS_ON, "").split()


def _is_proxy_of(workload: Object, name: str) -> bool:
    return name in dependencies_of(workload) and resolves_once(workload) and at(workload, "spec", "replicas") != 0


def dependents_first(workloads: Sequence[Object]) -> Iterator[list[Object]]:
    """The workloads in groups, dependents first. No workload depends on a workload of an earlier group."""
    left = list(workloads)
    while left:
        needed = {name for each in left for name in dependencies_of(each)}
        # After a failed `up`, the dependencies of two versions can form a circle.
        free = [each for each in left if name_of(each) not in needed] or left
        yield free
        left = [each for each in left if each not in free]


def container_status(pod: Object) -> Object:
    statuses: list[Object] = (pod.get("status") or {}).get("containerStatuses") or [{}]
    return statuses[0]


def is_running(pod: Object) -> bool:
    return not has_ended(pod) and "running" in (container_status(pod).get("state") or {})


class Deployed:
    """A project's services as they are in the cluster. All methods raise ApiError."""

    def __init__(self, stored: Stored, project: Project | None) -> None:
        """project: None if the user has given only the project's name."""
        self.stored = stored
        self._services: Mapping[str, Any] = (project.config.get("services") or {}) if project else {}
        self._inactive = set(map(object_name, project.inactive if project else ()))
        titles = (*self._services, *(project.inactive if project else ()))
        self._titles: dict[str, str] = {object_name(each): each for each in titles}
        self.workloads = {name_of(each): each for each in stored.own(*WORKLOADS) if not is_terminating(each)}

    def title(self, name: str) -> str:
        """The name in the Compose file of the service whose workload is called `name`."""
        return self._titles.get(name, name)

    def select(self, titles: Sequence[str], *, may_be_absent: bool = False) -> list[Object]:
        """The workloads of these services, or else of all services of the active profiles. Raises Refusal."""
        if not titles:
            return [each for name, each in sorted(self.workloads.items()) if name not in self._inactive]
        for title in titles:
            name = object_name(title)
            if name not in self.workloads and name not in self._titles:
                known = ", ".join(sorted(map(self.title, {*self.workloads, *self._titles}))) or "no services"
                raise Refusal(f"no such service: {title}", f"the project has {known}")
            if name not in self.workloads and not may_be_absent:
                problem = f"{title} does not exist in the namespace {self.stored.namespace}"
                raise Refusal(problem, "create it with `knarr compose up`")
        return [self.workloads[name] for name in dict.fromkeys(map(object_name, titles)) if name in self.workloads]

    def with_dependencies(self, workloads: Sequence[Object]) -> list[Object]:
        names = [name_of(each) for each in workloads]
        for name in names:  # The list grows during the loop.
            names += [each for each in dependencies_of(self.workloads[name]) if each in self.workloads.keys() - names]
        return [self.workloads[name] for name in names]

    def with_restarting_dependents(self, workloads: Sequence[Object]) -> list[Object]:
        """Add the dependents that must restart too: those with `restart: true`, and proxies that resolve names only
        once.
        """
        names = [name_of(each) for each in workloads]
        for name in names:  # The list grows during the loop.
            following = [other for other, terms in self.terms_of_dependents(name).items() if terms.get("restart")]
            following += [other for other, each in self.workloads.items() if _is_proxy_of(each, name)]
            names += [each for each in dict.fromkeys(following) if each in self.workloads.keys() - names]
        return [self.workloads[name] for name in names]

    def terms_of_dependents(self, name: str) -> dict[str, Mapping[str, Any]]:
        """Each dependent's `depends_on` entry for this service, by the dependent's name."""
        entries = {object_name(title): keys.get("depends_on") or {} for title, keys in self._services.items()}
        return {other: each[self.title(name)] for other, each in entries.items() if self.title(name) in each}

    def pods(self, names: Collection[str]) -> list[Object]:
        """The pods of these services, the oldest first. The pods of `compose run` are left out."""
        pods = [each for each in self.stored.pods() if service_of(each) in names and ONE_OFF not in labels_of(each)]
        return sorted(pods, key=lambda each: (each["metadata"]["creationTimestamp"], name_of(each)))
