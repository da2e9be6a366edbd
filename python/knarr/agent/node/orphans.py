"""Removes the sandboxes, directories and cgroups of pods that have no worker to do so."""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from knarr.kits.tasks import TaskSet

from ..host.cgroups import QOS_CLASSES, Cgroups, pod_cgroup_path
from ..log_store.collector import LogCollector
from ..pods.podspec import AGENT_LABEL, POD_UID, NodeFacts
from ..pods.table import PodTable
from ..runtime import Runtime, RuntimeCallError
from ..volumes import in_disk_thread, teardown
from ..volumes.csi.manager import CsiManager
from .status import NodeStatus
from .teardown import remove_sandboxes

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class OrphanRemover:
    runtime: Runtime
    logs: LogCollector
    csi: CsiManager
    cgroups: Cgroups | None
    facts: Callable[[], NodeFacts]
    node: NodeStatus
    table: PodTable
    tasks: TaskSet
    pod_stopped: Callable[[str], None]
    _removing: set[str] = field(default_factory=set)

    def is_orphan(self, uid: str) -> bool:
        # During a shutdown, no new workers start. So a pod without a worker is not an orphan then.
        return uid not in self.table and uid not in self._removing and not self.node.shutting_down

    def remove_if_unknown(self, uid: str) -> None:
        if self.is_orphan(uid):
            self._removing.add(uid)
            self.tasks.spawn(self.remove(uid), f"orphan/{uid}")

    async def remove(self, uid: str) -> None:
        labels = {AGENT_LABEL: self.facts().instance, POD_UID: uid}
        try:
            await remove_sandboxes(self.runtime, labels, partial(self.logs.finish_pod, uid))
            self.pod_stopped(uid)
            await self.remove_files(uid)
        except RuntimeCallError as error:
            log.warning("could not remove an orphaned pod", extra={"uid": uid, "error": error})
        finally:
            self._removing.discard(uid)

    async def remove_files(self, uid: str) -> None:
        await self.logs.remove_pod(uid)
        if self.csi.has_volumes(uid):  # Retry in the background: the CSI driver may not have started yet.
            release = partial(self._release_volumes, uid)
            self.tasks.supervise(f"orphan/{uid}/volumes", release, critical=False, health=self.node.health)
            return
        facts = self.facts()
        try:
            await in_disk_thread(partial(teardown, facts.pods_dir / uid, facts.real))
        except OSError as error:
            log.warning("could not remove a pod's directory", extra={"uid": uid, "error": error})
        await self._remove_cgroup(uid)

    async def sweep_cgroups(self) -> None:
        """Remove the cgroups of deleted pods. Such a cgroup can reappear if the runtime continues a cancelled start."""
        if self.cgroups is None:
            return
        facts = self.facts()
        for uid in await asyncio.to_thread(self.cgroups.pod_uids, facts.instance, facts.cgroup_driver):
            if self.is_orphan(uid):
                await self._remove_cgroup(uid)

    async def _remove_cgroup(self, uid: str) -> None:
        if self.cgroups is None:
            return
        facts = self.facts()
        paths = [pod_cgroup_path(facts.instance, qos, uid, facts.cgroup_driver) for qos in QOS_CLASSES]
        try:
            for path in paths:
                await asyncio.to_thread(self.cgroups.remove, path, True)
        except OSError as error:
            log.warning("could not remove a pod's cgroup", extra={"uid": uid, "error": error})

    async def _release_volumes(self, uid: str) -> None:
        await self.csi.release(uid)
        await self.remove_files(uid)
