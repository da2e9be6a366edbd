"""Asks drivers to prepare a claim before its first pod starts, and to unprepare it after its last pod has stopped.

    checked --> saved with its pod --> NodePrepareResources --> saved with its devices --> containers run
    the last pod has stopped --> NodeUnprepareResources --> file removed --> the pod may end in the API

Drivers must accept a repeated call, so a new agent just repeats the step. Each claim has its own lock and its own
calls. So if a driver hangs, only the pods whose claims use that driver are delayed.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from knarr.client import ApiError
from knarr.client.protocol import Client
from knarr.client.resources import RESOURCE_CLAIMS
from knarr.conventions.resource_claims import PodClaim, pod_claims
from knarr.kits.tasks import Backoff, TaskSet

from ...volumes.disk_queue import in_disk_thread
from ..allocations import HEALTH_FIELD
from ..errors import ClaimError
from . import records
from .claims import Claim, ClaimUse, check_devices_are_free, check_unchanged, claim_for_pod, claim_uses
from .drivers import Drivers

if TYPE_CHECKING:
    from ...pods import v1

log = logging.getLogger(__name__)

RETRY_SECONDS_FIRST, RETRY_SECONDS_LAST = 0.5, 10.0


@dataclass
class _Held:
    """A claim and its in-memory state. That state is lost when the agent restarts."""

    claim: Claim
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    saved: bytes = b""
    # The drivers that have prepared the claim since this agent started. Earlier preparations do not count, because they
    # may have been undone, for example by a reboot.
    confirmed: set[str] = field(default_factory=set)
    leaving_pods: set[str] = field(default_factory=set)
    is_unpreparing: bool = False


class ClaimManager:
    """Prepares and unprepares the ResourceClaims of the node's pods.

    `wake` gets the uid of a pod whose status may have changed. `warn` gets a uid, and an Event's reason and text.
    """

    def __init__(
        self,
        client: Client,
        node_name: str,
        directory: Path,
        tasks: TaskSet,
        wake: Callable[[str], None],
        warn: Callable[[str, str, str], None],
    ) -> None:
        self.drivers = Drivers(client, node_name, tasks, self._wake_users)
        self._client = client
        self._directory = directory
        self._tasks = tasks
        self._wake = wake
        self._warn = warn
        self._held = {(claim.namespace, claim.name): _Held(claim) for claim in records.read_all(directory)}

    def holders(self) -> set[str]:
        """The uids of the pods for which something may be prepared."""
        return {uid for held in self._held.values() for uid in held.claim.pods}

    def _wake_users(self, driver: str) -> None:
        for held in self._held.values():
            if driver in held.claim.prepared:
                for uid in held.claim.pods:
                    self._wake(uid)

    # Preparing

    async def prepare_pod(self, pod: v1.Pod) -> None:
        """Prepare all claims of a pod, also those that no container uses. Raises ClaimError."""
        fetched = [await self._fetch(pod, reference) for reference in pod_claims(pod)]
        wanted = {(claim.namespace, claim.name): claim for claim in fetched}
        # Check all claims before holding any. If a check fails, the pod can then be deleted without calling a driver.
        for claim in wanted.values():
            self._check(claim)
        operations = []
        for key, claim in wanted.items():
            held = self._held.setdefault(key, _Held(claim))
            held.claim.pods.add(pod["metadata"]["uid"])
            operations.append(self._tasks.spawn(_problem_of(self._prepare, held), f"prepare/{claim.uid}"))
        # Shield the prepare calls from the pod's deletion. Otherwise an unprepare call could overtake a cancelled
        # prepare call in the driver.
        _raise_first([await asyncio.shield(operation) for operation in operations])

    async def _fetch(self, pod: v1.Pod, reference: PodClaim) -> Claim:
        namespace = pod["metadata"]["namespace"]
        if reference.name is None:
            raise ClaimError(f'pod "{namespace}/{pod["metadata"]["name"]}": ResourceClaim not created yet')
        try:
            return claim_for_pod(pod, reference, await self._client.get(RESOURCE_CLAIMS, reference.name, namespace))
        except ApiError as error:
            raise ClaimError(f"fetch ResourceClaim {reference.name}: {error}") from None

    def _check(self, claim: Claim) -> None:
        for driver in sorted(claim.drivers):
            self.drivers.get(driver)
        held = self._held.get((claim.namespace, claim.name))
        if held is None:
            check_devices_are_free(claim, (each.claim for each in self._held.values()))
        elif held.is_unpreparing and held.claim.uid == claim.uid:
            raise ClaimError(f"ResourceClaim {claim.name} is being unprepared")
        else:
            check_unchanged(claim, held.claim)

    async def _prepare(self, held: _Held) -> None:
        async def prepare(driver: str) -> None:
            held.claim.prepared[driver] = await self.drivers.get(driver).prepare(held.claim)
            held.confirmed.add(driver)

        async with held.lock:
            await self._save(held)
            await _call_all(prepare, held.claim.drivers - held.confirmed)
            await self._save(held)

    async def _save(self, held: _Held) -> None:
        if (content := records.encode(held.claim)) != held.saved:
            await in_disk_thread(partial(records.write, self._directory, held.claim.uid, content))
            held.saved = content

    # Unpreparing

    def release(self, uid: str) -> None:
        """Start to give up the claims of a pod whose containers have stopped for good. Retries until that succeeds."""
        for held in self._held.values():
            if uid in held.claim.pods and uid not in held.leaving_pods:
                held.leaving_pods.add(uid)
                self._tasks.supervise(
                    f"unprepare/{uid}", partial(self._release_with_retries, held, uid), critical=False
                )

    async def _release_with_retries(self, held: _Held, uid: str) -> None:
        backoff = Backoff(RETRY_SECONDS_FIRST, RETRY_SECONDS_LAST)
        logged = ""
        while problem := await _problem_of(self._release_claim, held, uid):
            if problem != logged:
                log.warning("could not unprepare a ResourceClaim", extra={"claim": held.claim.name, "error": problem})
                logged = problem
            self._warn(uid, "FailedUnprepareDynamicResources", f"Failed to unprepare dynamic resources: {problem}")
            await asyncio.sleep(backoff.next())
        held.leaving_pods.discard(uid)
        self._wake(uid)

    async def _release_claim(self, held: _Held, uid: str) -> None:
        claim = held.claim

        async def unprepare(driver: str) -> None:
            await self.drivers.get(driver).unprepare(claim)
            claim.allocated = [device for device in claim.allocated if device.driver != driver]

        async with held.lock:
            if claim.pods != {uid}:
                claim.pods.discard(uid)
                with suppress(OSError):  # If the save fails, the next agent releases the ended pod anyway.
                    await self._save(held)
                return
            held.is_unpreparing = True
            await _call_all(unprepare, claim.drivers)
            await in_disk_thread(partial(records.remove, self._directory, claim.uid))
            del self._held[claim.namespace, claim.name]

    # Containers

    async def cdi_devices(self, pod: v1.Pod, container: v1.Container) -> list[str]:
        """The CDI devices of a container that is about to start. Raises ClaimError."""
        if any(self._find(pod, use) is None for use in claim_uses(pod, container)):
            await self.prepare_pod(pod)  # The record of a claim was lost, so prepare the claims again.
        devices = (device for use, claim in self.of_container(pod, container) for device in claim.devices(use.request))
        return [name for device in devices for name in device.cdi_devices]

    def of_container(self, pod: v1.Pod, container: v1.Container) -> Iterator[tuple[ClaimUse, Claim]]:
        """Yield the container's claim references, each with its claim. Claims that are not prepared are skipped."""
        for use in claim_uses(pod, container):
            if claim := self._find(pod, use):
                yield use, claim

    def _find(self, pod: v1.Pod, use: ClaimUse) -> Claim | None:
        held = self._held.get((pod["metadata"]["namespace"], use.claim or ""))
        if held is None or pod["metadata"]["uid"] not in held.claim.pods:
            return None
        return held.claim if held.claim.drivers <= held.claim.prepared.keys() else None

    def add_health(self, pod: v1.Pod, status: v1.PodStatus) -> None:
        """Add the health of claims to a new status. A pod that has released its claims keeps the last report."""
        containers = {each["name"]: each for each in pod["spec"]["containers"]}
        before = {each["name"]: each.get(HEALTH_FIELD) for each in pod["status"].get("containerStatuses") or ()}
        for entry in status.get("containerStatuses") or ():
            current = self._container_health(pod, containers[entry["name"]])
            reports = (*(before.get(entry["name"]) or ()), *entry.get(HEALTH_FIELD, ()), *current)
            if newest := {each["name"]: each for each in reports}:
                entry[HEALTH_FIELD] = [newest[name] for name in sorted(newest)]

    def _container_health(self, pod: v1.Pod, container: v1.Container) -> Iterator[v1.ResourceStatus]:
        for use, claim in self.of_container(pod, container):
            resources: dict[str, v1.ResourceHealth] = {}
            for device in claim.devices(use.request):
                health = self.drivers.health(device)
                report: v1.ResourceHealth = {"resourceID": device.resource_id, "health": health.status}
                if health.message:
                    report["message"] = health.message
                resources.setdefault(device.resource_id, report)
            if resources and use.entry:
                name = f"claim:{use.entry}/{use.request}".removesuffix("/")
                yield {"name": name, "resources": list(resources.values())}


async def _problem_of(operation: Callable[..., Awaitable[None]], *arguments: object) -> str:
    """Run an operation. Returns why it has failed, or ""."""
    try:
        await operation(*arguments)
    except ClaimError as error:
        return str(error)
    except OSError as error:
        return f"checkpoint ResourceClaim state: {error}"
    return ""


async def _call_all(call: Callable[[str], Awaitable[None]], drivers: Iterable[str]) -> None:
    """Call the drivers concurrently. Raises the first ClaimError, after all calls have ended."""
    _raise_first(await asyncio.gather(*(_problem_of(call, driver) for driver in sorted(drivers))))


def _raise_first(problems: Iterable[str]) -> None:
    if problem := next(filter(None, problems), ""):
        raise ClaimError(problem)
