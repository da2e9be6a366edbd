"""Sends each pod's newest status to the API as a small patch, one request at a time."""

import asyncio
import logging
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from knarr.client import ApiError, Conflict, NotFound
from knarr.client.protocol import Client, Preconditions
from knarr.client.resources import PODS
from knarr.kits.objects import condition_status, resource_version_of
from knarr.kits.tasks import Backoff, Latch

from .observed import as_pod
from .status import OWNED_CONDITIONS, STATUS_LISTS, claim_fields, is_node_owned

if TYPE_CHECKING:
    from . import v1

log = logging.getLogger(__name__)

INTERVAL_SECONDS = 0.1
"""Minimum time between two writes of a pod's status."""
PROGRESS_DELAY_SECONDS = 0.5
"""A status that is not urgent is delayed this long, because a newer status probably follows."""
_MERGE_KEYS = {"conditions": "type", "podIPs": "ip", "hostIPs": "ip"}
_TOTALS: Final = ("resources", "allocatedResources")
TOTALS_RETRY_SECONDS = 300.0
"""Masters drop the totals during an upgrade. They then go with the next patch, or alone after this long."""


def status_patch(old: v1.PodStatus, new: v1.PodStatus) -> dict[str, Any]:
    """The strategic merge patch from one PodStatus to another, {} if they are equal.

    Lists with a merge key contain only the changed entries (removed ones with $patch: delete); other lists are
    replaced.
    """
    patch: dict[str, Any] = {}
    for name in (old.keys() | new.keys()) - {*claim_fields(old), *claim_fields(new)}:
        before, after = old.get(name), new.get(name)
        if before == after:
            continue
        if name in _MERGE_KEYS:
            if name == "conditions":
                # Skip the conditions that other controllers own, such as readiness gates.
                before, after = ([c for c in each.get("conditions") or () if is_node_owned(c)] for each in (old, new))
            entries = _keyed_list_patch(_MERGE_KEYS[name], before or (), after or ())
            if entries and name != "conditions":
                # List all addresses, so that IPv4 stays first. Otherwise the merge would put a new address first.
                entries = [*_keyed_list_patch("ip", (), after or ()), *(each for each in entries if "$patch" in each)]
            if entries:
                patch[name] = entries
        else:
            patch[name] = after
    return patch


def _keyed_list_patch(key: str, before: Any, after: Any) -> list[dict[str, Any]]:
    had = {entry[key]: entry for entry in before}
    entries = []
    for entry in after:
        previous = had.pop(entry[key], None)
        if previous is None:
            entries.append(dict(entry))
        elif previous != entry:
            changes = {k: entry.get(k) for k in previous.keys() | entry.keys() if previous.get(k) != entry.get(k)}
            entries.append({key: entry[key], **changes})
    return [*entries, *({key: gone, "$patch": "delete"} for gone in had)]


def owned_fields(status: v1.PodStatus) -> dict[str, Any]:
    """The status fields that only this node may change: phase, address, the status of the conditions, and the id and
    readiness of each container. The server stores these fields without normalizing them."""
    conditions = {c["type"]: c.get("status") for c in status.get("conditions") or () if c["type"] in OWNED_CONDITIONS}
    containers = [
        (
            c.get("name"),
            c.get("containerID") or "",
            c.get("ready"),
            c.get("restartCount"),
            *sorted(c.get("state") or {}),
        )
        for name in STATUS_LISTS
        for c in status.get(name) or ()
    ]
    return {"phase": status.get("phase"), "ip": status.get("podIP") or "", "is": conditions, "containers": containers}


def is_urgent(old: v1.PodStatus, new: v1.PodStatus) -> bool:
    """Whether the change affects the pod's phase or readiness. Somebody may be waiting for such a change."""

    def ready(status: v1.PodStatus) -> bool:
        return condition_status(status.get("conditions"), "Ready") == "True"

    return old.get("phase", "Pending") != new.get("phase") or ready(old) != ready(new)


class Reporter:
    """Sends one pod's status, and reverts changes that others make to its `owned_fields`.

    A new status is compared with the last one sent. The server normalizes its copy, so comparing with that copy would
    cause endless patches.
    """

    def __init__(self, client: Client, pod: v1.Pod) -> None:
        metadata = pod["metadata"]
        self._client = client
        self._namespace, self._name, self._uid = metadata["namespace"], metadata["name"], metadata["uid"]
        self._sent: v1.PodStatus = pod.get("status") or {}
        self._wanted: v1.PodStatus = self._sent
        self._pending_patch: dict[str, Any] = {}
        self._latch = Latch()
        self._idle = asyncio.Event()
        self._idle.set()
        self._pod_is_gone = False
        self._flushing = False
        self._offered_at = self._written_at = float("-inf")
        self._revision = 0
        self._compare_after_write = False
        self._totals_were_dropped = False

    @property
    def is_idle(self) -> bool:
        return self._idle.is_set()

    def on_update(self, pod: v1.Pod) -> None:
        """Compare a revision from the watch with the status that was sent."""
        if not self._idle.is_set():
            self._compare_after_write = True
        elif resource_version_of(pod) > self._revision:
            self._revert_foreign_changes(pod)

    def _revert_foreign_changes(self, pod: v1.Pod) -> None:
        stored = pod.get("status") or {}
        if stored.get("phase") in ("Succeeded", "Failed") or owned_fields(stored) == owned_fields(self._sent):
            # Never revert a final phase, even if another client has set it.
            return
        self._sent = stored
        self._update_patch()

    def offer(self, status: v1.PodStatus) -> None:
        if status != self._wanted:  # most checks of a pod find no change
            self._wanted = status
            self._update_patch()

    def _update_patch(self) -> None:
        self._pending_patch = status_patch(self._sent, self._wanted)
        if self._pending_patch and not self._pod_is_gone:
            if self._idle.is_set():
                self._offered_at = time.monotonic()
            self._idle.clear()
            self._latch.set()

    async def flush(self) -> None:
        """Send the pending status now, and wait until the server has it."""
        if not self._idle.is_set():
            self._flushing = True
            self._latch.set()
        await self._idle.wait()

    def _delay_seconds(self) -> float:
        """Return the seconds until the next write. A non-urgent status waits longer, in case a newer one follows."""
        if self._flushing:
            return 0.0
        until = self._written_at + INTERVAL_SECONDS
        if not is_urgent(self._sent, self._wanted):
            until = max(until, self._offered_at + PROGRESS_DELAY_SECONDS)
        return until - time.monotonic()

    async def run(self) -> None:
        backoff = Backoff(0.1, 10.0)
        if self._pending_patch:  # An earlier call of `run` failed before it had sent the patch.
            self._latch.set()
        while not self._pod_is_gone:
            is_retry = not await self._latch.wait(TOTALS_RETRY_SECONDS if self._totals_were_dropped else None)
            while (pause := self._delay_seconds()) > 0:
                await self._latch.wait(pause)  # a more urgent status may be offered meanwhile
            wanted, patch = self._wanted, self._pending_patch
            if patch or is_retry:
                response: v1.Pod = {}
                try:
                    response = await self._patch(patch)
                except NotFound, Conflict:  # A conflict means that another pod has this name now.
                    self._pod_is_gone = True
                except ApiError as error:
                    log.warning(
                        "could not update a pod's status",
                        extra={"pod": f"{self._namespace}/{self._name}", "error": error},
                    )
                    await asyncio.sleep(backoff.next())
                    self._latch.set()
                    continue
                backoff.reset()
                self._written_at = time.monotonic()
                self._sent = wanted
                self._pending_patch = {} if wanted is self._wanted else status_patch(wanted, self._wanted)
                self._revision = max(self._revision, resource_version_of(response))
                if self._compare_after_write and response:
                    self._compare_after_write = False
                    self._revert_foreign_changes(response)
            if self._pod_is_gone or not self._pending_patch:
                self._idle.set()
                self._flushing = False
            else:
                self._latch.set()

    async def _patch(self, patch: Mapping[str, Any]) -> v1.Pod:
        if self._totals_were_dropped:
            patch = {**{name: self._wanted[name] for name in _TOTALS if name in self._wanted}, **patch}
        body = {"metadata": {"uid": self._uid}, "status": patch}
        pod = await self._client.patch(PODS, self._name, body, self._namespace, type="strategic", subresource="status")
        self._totals_were_dropped = bool(self._wanted.get("resources")) and "resources" not in (pod.get("status") or {})
        return as_pod(pod)

    async def delete(self) -> None:
        """Delete the Pod object if it still has this uid. Retries until the server responds."""
        backoff = Backoff(0.1, 10.0)
        while True:
            try:
                await self._client.delete(
                    PODS, self._name, self._namespace, grace_period=0, preconditions=Preconditions(uid=self._uid)
                )
                return
            except NotFound, Conflict:
                return
            except ApiError as error:
                log.warning("could not delete a pod", extra={"pod": f"{self._namespace}/{self._name}", "error": error})
                await asyncio.sleep(backoff.next())
