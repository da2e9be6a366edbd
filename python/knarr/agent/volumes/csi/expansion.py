"""Grows a mounted volume's file system after the driver's resizer has grown the volume, and updates the claim.

    allocatedResourceStatuses: NodeResizePending --> NodeResizeInProgress --> none, and the new capacity
                                                                          '-> NodeResizeInfeasible

Older resizers set no such status; then only the capacities differ. Source:
pkg/volume/util/operationexecutor/node_expander.go.
"""

import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.kits.text.quantity import resource_amount, whole_value

from ...pods.observed import timestamp
from ..base import Context
from ..errors import DriverError, VolumeError
from .manager import CsiManager

NOT_REQUIRED = "volume.kubernetes.io/node-expansion-not-required"
_CONDITIONS = ("Resizing", "FileSystemResizePending", "ControllerResizeError", "NodeResizeError")
_INFEASIBLE = ("InvalidArgument", "OutOfRange", "NotFound")


class Expansion:
    """Expands one volume on this node. `claim` and `volume` are the names of the PVC and the PV."""

    def __init__(self, manager: CsiManager, claim: str, volume: str, read_only: bool, context: Context) -> None:
        self._manager, self._context = manager, context
        self._claim, self._volume, self._read_only = claim, volume, read_only
        self._size_bytes = 0  # the size on this node
        self._online_expansion_rejected = False

    async def run(self, expand: Callable[[int], Awaitable[None]]) -> None:
        """Call `expand(bytes)` if the claim has grown, and update its status. Raises ApiError, VolumeError."""
        client = self._manager.client
        claim = await client.get(PERSISTENT_VOLUME_CLAIMS, self._claim, self._context.pod["metadata"]["namespace"])
        status = claim["status"]
        reported = whole_value(resource_amount(status.get("capacity"), "storage"))
        self._size_bytes = self._size_bytes or reported
        size = (
            status.get("allocatedResources") or (await client.get(PERSISTENT_VOLUMES, self._volume))["spec"]["capacity"]
        )
        size_bytes = whole_value(resource_amount(size, "storage"))
        if (
            size_bytes <= self._size_bytes
            or self._online_expansion_rejected
            or not _needs_node_expansion(claim, size_bytes)
        ):
            return
        subject = f'for volume "{self._volume}"'
        if self._read_only:
            text = f"MountVolume.NodeExpandVolume failed {subject} requested read-only file system"
            self._context.warn("FileSystemResizeFailed", text)
            return
        if _resize_status(claim) == "NodeResizePending":
            claim = await self._patch_claim_status(claim, allocatedResourceStatuses={"storage": "NodeResizeInProgress"})
        try:
            await expand(size_bytes)
        except DriverError as error:
            await self._report_failure(claim, size_bytes, error)
            return
        if reported < size_bytes:
            done = {"capacity": {"storage": size["storage"]}, "allocatedResourceStatuses": {"storage": None}}
            await self._patch_claim_status(claim, conditions=_conditions_except(claim, *_CONDITIONS) or None, **done)
        self._size_bytes = size_bytes
        text = f"MountVolume.NodeExpandVolume succeeded {subject} {self._manager.node_name}"
        self._context.inform("FileSystemResizeSuccessful", text)

    async def _report_failure(self, claim: Mapping[str, Any], size_bytes: int, error: DriverError) -> None:
        if error.is_final and _resize_status(claim):
            condition = {
                "type": "NodeResizeError",
                "status": "True",
                "lastTransitionTime": timestamp(time.time_ns()),
                "message": f"failed to expand pvc with {error}",
            }
            # If the requested size has changed, mark this attempt infeasible, so that the resizer uses the new size.
            requested = whole_value(resource_amount(claim["spec"]["resources"].get("requests"), "storage"))
            has_failed = any(each["type"] == "NodeResizeError" for each in claim["status"].get("conditions") or ())
            is_superseded = has_failed and requested != size_bytes
            stage = "NodeResizeInfeasible" if error.code in _INFEASIBLE or is_superseded else _resize_status(claim)
            conditions = [*_conditions_except(claim, "NodeResizeError"), condition]
            await self._patch_claim_status(claim, conditions=conditions, allocatedResourceStatuses={"storage": stage})
        if error.code != "FailedPrecondition":
            raise VolumeError(f"NodeExpandVolume failed: {error}")
        self._online_expansion_rejected = True  # the driver cannot expand a volume in use; the next pod tries again
        self._context.warn("VolumeResizeFailed", f'NodeExpandVolume failed for volume "{self._volume}" : {error}')

    async def _patch_claim_status(self, claim: Mapping[str, Any], **status: Any) -> dict[str, Any]:
        metadata = claim["metadata"]
        body = {"metadata": {"resourceVersion": metadata["resourceVersion"]}, "status": status}
        return await self._manager.client.patch(
            PERSISTENT_VOLUME_CLAIMS, self._claim, body, metadata["namespace"], subresource="status"
        )


def _resize_status(claim: Mapping[str, Any]) -> str:
    return str((claim["status"].get("allocatedResourceStatuses") or {}).get("storage", ""))


def _needs_node_expansion(claim: Mapping[str, Any], size_bytes: int) -> bool:
    status = claim["status"]
    if _resize_status(claim):
        return _resize_status(claim) in ("NodeResizePending", "NodeResizeInProgress")
    if whole_value(resource_amount(status.get("capacity"), "storage")) < size_bytes:
        return not status.get("allocatedResources")
    # Another node has already finished the expansion, but a shared volume must be expanded on each of its nodes.
    annotations = claim["metadata"].get("annotations") or {}
    return "ReadWriteMany" in claim["spec"]["accessModes"] and NOT_REQUIRED not in annotations


def _conditions_except(claim: Mapping[str, Any], *types: str) -> list[dict[str, Any]]:
    return [condition for condition in claim["status"].get("conditions") or () if condition["type"] not in types]
