"""Why a pod cannot get its devices."""

from ..runtime import RuntimeCallError


class DeviceError(RuntimeCallError):
    """The pod must wait, for example for a plugin, or for another pod to stop."""


class AllocationFailed(DeviceError):
    """An allocation error that waiting is unlikely to fix. If the pod has never run, it fails so that its owner
    replaces it."""


class ClaimError(DeviceError):
    """A ResourceClaim cannot be prepared or unprepared now."""
