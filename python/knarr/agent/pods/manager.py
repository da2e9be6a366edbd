"""Admits the pods that are bound to this node, and runs a worker for each.

A tenant can bind any number of pods to a node, so the cached Pods count against the tenant's share of the agent's
memory. A pod that does not fit is parked: only its name is kept, and the Pod is read from the API again when needed.

    new ----fits----> worker ----finished, and beyond the share for finished pods----> parked
     +----> parked and waiting ----fits now, or is being deleted----> worker
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from knarr.client import NotFound
from knarr.client.protocol import Object
from knarr.client.resources import PODS
from knarr.conventions.pod_causes import share_message
from knarr.kits.objects import has_ended, is_terminating
from knarr.kits.shares import TENANT
from knarr.kits.system.presence import exists
from knarr.kits.tasks import Latch, TaskSet, describe_error

from ..config import AgentConfig
from ..node.orphans import OrphanRemover
from ..node.status import NodeStatus
from ..node.teardown import pods_on_disk
from . import limits
from .admission import Handler, admit
from .observed import Rejection, as_pod
from .pleg import PodRecords
from .shared import WorkerContext
from .table import ParkedPod, PodTable
from .worker import PodWorker

if TYPE_CHECKING:
    from . import v1

log = logging.getLogger(__name__)

POLL_SECONDS = 1.0
RECHECKED_REASONS = ("NodeAffinity", "TaintToleration")
"""Before rejecting a pod for these reasons, read the Node again: the scheduler may have seen newer labels or taints."""


class PodManager:
    def __init__(
        self,
        config: AgentConfig,
        shared: WorkerContext,
        table: PodTable,
        node: NodeStatus,
        admit_handlers: Sequence[Handler],
        orphans: OrphanRemover,
        tasks: TaskSet,
        pods_changed: Callable[[], None],
    ) -> None:
        self._config, self._shared, self._table, self._node = config, shared, table, node
        self._admit_handlers, self._orphans, self._tasks = admit_handlers, orphans, tasks
        self._pods_changed, self._pools = pods_changed, shared.pools
        self._supervise = partial(tasks.supervise, critical=False, health=node.health)
        self._uids: dict[tuple[str, str], str] = {}  # by namespace and name
        self._worker_tasks: dict[str, asyncio.Task[None]] = {}
        self._waiting: dict[str, dict[str, None]] = {}  # Each namespace has a queue of parked pods' uids.
        self._finishing: dict[str, ParkedPod] = {}
        self._pod_finished = Latch()
        self._parked_with_leftovers: set[str] = set()  # These parked pods have dead containers or logs.
        self.unclaimed_records: dict[str, PodRecords] = {}

    async def read_runtime(self) -> None:
        """Find the sandboxes and containers that were there before the agent started."""
        self.unclaimed_records = await self._shared.pleg.snapshot()
        records = self.unclaimed_records.values()
        if self._shared.devices is not None:
            await self._shared.devices.restore([container for each in records for container in each.containers])
        if self._shared.user_namespaces is not None:
            self._shared.user_namespaces.restore(sandbox for each in records for sandbox in each.sandboxes)

    async def remove_orphans(self) -> None:
        """Remove what is left of the pods that were deleted while no agent ran."""
        in_runtime = set(self.unclaimed_records)
        for uid in in_runtime - self._table.retrying.keys():
            del self.unclaimed_records[uid]
            self._orphans.remove_if_unknown(uid)
        for uid in sorted({*pods_on_disk(self._config), *self._shared.claim_holders()}):
            if uid in self._table.parked:
                self._parked_with_leftovers.add(uid)
            elif self._orphans.is_orphan(uid):
                if uid not in in_runtime:
                    self._shared.pod_stopped(uid)
                await self._orphans.remove_files(uid)

    async def remove_dead(self) -> None:
        """Free disk space by removing the containers and logs of finished pods."""
        for worker in self._table.all_workers():
            await worker.remove_dead()
        while self._parked_with_leftovers:
            await self._orphans.remove(self._parked_with_leftovers.pop())

    def on_change(self, key: tuple[str, str], pod: Object | None) -> None:
        self._pods_changed()
        if pod is None:
            self._on_deleted(key[0], self._uids.pop(key))
            return
        self._on_revision(key, as_pod(pod))

    def _on_revision(self, key: tuple[str, str], pod: v1.Pod) -> None:
        uid = self._uids[key] = pod["metadata"]["uid"]
        if uid in self._table.retrying:
            self._table.retrying[uid] = pod
            return
        try:
            self._dispatch(pod)
        except BaseException as error:  # One bad pod must not stop the watch, even by a panic in the core.
            log.exception("could not admit or update a pod", extra={"uid": uid})
            self._shared.recorder.pod(pod, "Warning", "FailedSync", f"error syncing pod: {describe_error(error)}")
            self._table.retrying[uid] = pod
            self._supervise(f"pod/{'/'.join(key)}/admission", partial(self._retry_dispatch, uid))

    async def _retry_dispatch(self, uid: str) -> None:
        if uid in self._table.retrying:
            self._dispatch(self._table.retrying[uid])
            del self._table.retrying[uid]

    def _on_deleted(self, namespace: str, uid: str) -> None:
        self._table.retrying.pop(uid, None)
        self._finishing.pop(uid, None)
        has_leftovers = uid in self._parked_with_leftovers
        self._unpark(namespace, uid)
        if uid in self._table.workers:
            self._table.workers[uid].on_deleted()
        elif has_leftovers:
            self._orphans.remove_if_unknown(uid)

    def _dispatch(self, pod: v1.Pod, force: bool = False) -> None:
        """Pass a revision of a pod to its worker, start a worker, or park the pod. `force` ignores the share."""
        metadata, workers = pod["metadata"], self._table.workers
        namespace, uid = metadata["namespace"], metadata["uid"]
        metadata.pop("managedFields", None)
        entry = ParkedPod(metadata["name"], limits.memory_bytes(pod), metadata["resourceVersion"], is_terminating(pod))
        if uid in workers:
            workers[uid].update(pod)
        elif self._node.shutting_down:
            return
        elif force or self._was_started_by_earlier_agent(pod) or self._fits_memory_share(pod, entry.memory_bytes):
            self._start_worker(pod)
        else:
            self._park(pod, entry)
            return
        self._pools.pod_bytes.set(namespace, uid, entry.memory_bytes)
        if has_ended(pod):
            self._finishing[uid] = entry
            self._pod_finished.set()

    def _was_started_by_earlier_agent(self, pod: v1.Pod) -> bool:
        """Whether an earlier run of the agent started the pod and did not clean it up."""
        uid = pod["metadata"]["uid"]
        sandboxes = self.unclaimed_records.get(uid, PodRecords()).sandboxes
        if not has_ended(pod) and (sandboxes or (pod.get("status") or {}).get("startTime")):
            return True
        if uid in self._shared.claim_holders():
            return True
        return any(sandbox.ready for sandbox in sandboxes) or exists(self._config.pods_dir / uid)

    def _fits_memory_share(self, pod: v1.Pod, size: int) -> bool:
        """Whether the pod fits its namespace's share. Always False for a parked pod: only `_resume` starts it."""
        metadata = pod["metadata"]
        return metadata["uid"] not in self._table.parked and self._pools.pod_bytes.fits(metadata["namespace"], size)

    def _start_worker(self, pod: v1.Pod) -> None:
        uid = pod["metadata"]["uid"]
        records = self.unclaimed_records.get(uid, PodRecords())
        worker = PodWorker(self._shared, pod, tuple(records.sandboxes), tuple(records.containers))
        rejection = None if worker.has_started() or worker.ended else self._admit(worker)
        recheck = rejection is not None and rejection.reason in RECHECKED_REASONS
        if rejection is not None and not recheck:
            self._reject(worker, rejection)
        self._table.workers[uid] = worker
        self.unclaimed_records.pop(uid, None)
        self._unpark(worker.namespace, uid)
        self._worker_tasks[uid] = self._tasks.spawn(self._run_worker(worker, recheck), f"pod/{worker.name}")

    def _admit(self, worker: PodWorker) -> Rejection | None:
        return admit(worker.pod, self._node.node, self._table.demands_except(worker.uid), self._admit_handlers)

    def _reject(self, worker: PodWorker, rejection: Rejection) -> None:
        self._shared.recorder.pod(worker.pod, "Warning", rejection.reason, rejection.message)
        worker.reject(Rejection(rejection.reason, f"Pod was rejected: {rejection.message}"))

    async def _run_worker(self, worker: PodWorker, recheck: bool) -> None:
        try:
            if recheck:
                await self._node.read()
                if (rejection := self._admit(worker)) is not None:
                    self._reject(worker, rejection)
            await worker.run()
        finally:
            self._remove_worker(worker)

    def _remove_worker(self, worker: PodWorker) -> None:
        if self._table.workers.get(worker.uid) is worker:
            del self._table.workers[worker.uid], self._worker_tasks[worker.uid]
            self._finishing.pop(worker.uid, None)
            for pool in (self._pools.pod_bytes, self._pools.finished_pod_bytes):
                pool.set(worker.namespace, worker.uid, 0)

    async def retire_finished(self) -> None:
        """Move finished pods to a separate memory share, so that they never keep new pods from starting."""
        while True:
            for uid in [uid for uid in self._finishing if self._table.workers[uid].is_finished_and_idle]:
                self._move_to_finished_share(self._table.workers[uid], self._finishing.pop(uid))
            await (asyncio.sleep(POLL_SECONDS) if self._finishing else self._pod_finished.wait())

    def _move_to_finished_share(self, worker: PodWorker, entry: ParkedPod) -> None:
        self._pools.pod_bytes.set(worker.namespace, worker.uid, 0)
        if not self._pools.finished_pod_bytes.request(worker.namespace, worker.uid, entry.memory_bytes):
            self._worker_tasks[worker.uid].cancel()
            self._remove_worker(worker)
            self._table.parked[worker.uid] = entry
            self._parked_with_leftovers.add(worker.uid)

    def _park(self, pod: v1.Pod, entry: ParkedPod) -> None:
        namespace, uid = pod["metadata"]["namespace"], pod["metadata"]["uid"]
        if uid not in self._table.parked and not has_ended(pod):
            share = f"memory for pod objects (at most {self._pools.pod_bytes.share >> 20} MiB)"
            text = f"No container can start: {share_message(share)}"
            self._shared.recorder.pod(pod, "Warning", limits.REASON, text)
        self._table.parked[uid] = entry
        if entry.is_deleting or not has_ended(pod):
            if namespace not in self._waiting:
                self._supervise(f"waiting-pods/{namespace}", partial(self._resume_waiting, namespace))
            self._waiting.setdefault(namespace, {})[uid] = None

    def _unpark(self, namespace: str, uid: str) -> None:
        self._table.parked.pop(uid, None)
        self._waiting.get(namespace, {}).pop(uid, None)
        self._parked_with_leftovers.discard(uid)

    async def _resume_waiting(self, namespace: str) -> None:
        TENANT.set(namespace)
        while self._waiting[namespace]:
            async with self._pools.loop_seconds.computing():
                due = [uid for uid in self._waiting[namespace] if self._can_resume(namespace, uid)]
            for uid in due:
                if self._can_resume(namespace, uid):
                    await self._resume(namespace, uid)
            await asyncio.sleep(POLL_SECONDS)
        del self._waiting[namespace]

    def _can_resume(self, namespace: str, uid: str) -> bool:
        entry = self._table.parked.get(uid)
        return entry is not None and (entry.is_deleting or self._pools.pod_bytes.fits(namespace, entry.memory_bytes))

    async def _resume(self, namespace: str, uid: str) -> None:
        pod, records = await self._read_pod_and_records(namespace, self._table.parked[uid].name, uid)
        entry = self._table.parked.get(uid)
        if pod is None or entry is None or entry.resource_version != pod["metadata"]["resourceVersion"]:
            return  # Wait until the watch has caught up, because a worker must get revisions in order.
        self.unclaimed_records[uid] = records
        self._dispatch(pod, force=True)
        # A terminating pod may exceed the share. Wait for its worker to end, so that such pods resume one at a time.
        if entry.is_deleting and uid in self._worker_tasks:
            await asyncio.wait((self._worker_tasks[uid],))

    async def load_parked(self, namespace: str, name: str) -> PodWorker | None:
        """Load a parked pod into an inactive worker, to serve its logs. Raises ApiError, RuntimeCallError."""
        if (uid := self._uids.get((namespace, name), "")) not in self._table.parked:
            return None
        pod, records = await self._read_pod_and_records(namespace, name, uid)
        return None if pod is None else PodWorker(self._shared, pod, (), tuple(records.containers))

    async def _read_pod_and_records(self, namespace: str, name: str, uid: str) -> tuple[v1.Pod | None, PodRecords]:
        async with self._pools.pod_reads.hold(namespace):
            records = (await self._shared.pleg.snapshot(uid)).get(uid, PodRecords())
            try:
                return as_pod(await self._shared.client.get(PODS, name, namespace)), records
            except NotFound:
                return None, records
