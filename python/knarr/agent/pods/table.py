"""The pods that are bound to this node. The pod manager writes this table, and other parts read it."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from knarr.client.protocol import Object

from .admission import PodRequirements
from .observed import Rejection
from .podspec import NodeFacts, cgroup
from .resize import DeferredResize, check_in_turn
from .worker import PodWorker

if TYPE_CHECKING:
    from . import v1


@dataclass(frozen=True, slots=True)
class ParkedPod:
    """A placeholder for a pod. The agent does not keep the full pod, because the namespace's memory share is full."""

    name: str
    memory_bytes: int
    resource_version: str
    is_deleting: bool


class PodTable:
    """The node's pods, by uid."""

    def __init__(self) -> None:
        self.workers: dict[str, PodWorker] = {}
        self.parked: dict[str, ParkedPod] = {}
        self.retrying: dict[str, v1.Pod] = {}  # Pods whose admission or update has raised an exception.

    def __contains__(self, uid: str) -> bool:
        return uid in self.workers or uid in self.parked or uid in self.retrying

    def all_workers(self) -> list[PodWorker]:
        return list(self.workers.values())

    def active_pods(self) -> list[v1.Pod]:
        return [worker.pod for worker in self.workers.values() if not worker.ended]

    def running_pods(self) -> list[v1.Pod]:
        return [worker.pod for worker in self.workers.values() if worker.is_running()]

    def demands_except(self, uid: str) -> list[PodRequirements]:
        return [worker.demands for worker in self.workers.values() if worker.uid != uid and not worker.ended]

    def check_resize(self, request: DeferredResize, node: Object) -> Rejection | None:
        active = [worker for worker in self.workers.values() if not worker.ended]
        deferred = filter(None, (worker.deferred_resize for worker in active))
        return check_in_turn(request, node, {worker.uid: worker.demands for worker in active}, deferred)

    def host_ports(self) -> Iterator[tuple[str, str, int]]:
        return (port for worker in self.workers.values() if not worker.ended for port in worker.demands.ports)

    def cgroups(self, facts: NodeFacts) -> dict[str, str]:
        """Map pod cgroups to Kubernetes namespaces, for all pods that may have processes."""
        return {cgroup(w.pod, facts): w.namespace for w in self.workers.values() if not w.is_finished_and_idle}

    def annotations(self, uid: str) -> Mapping[str, str] | None:
        worker = self.workers.get(uid)
        return None if worker is None else worker.pod["metadata"].get("annotations") or {}

    def objects_changed(self, uid: str) -> None:
        if (worker := self.workers.get(uid)) is not None:
            worker.objects_changed()
