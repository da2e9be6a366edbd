"""The names that identify a volume to nodes, controllers and CSI attachers. Source: kubernetes `pkg/volume/csi`."""

from hashlib import sha256
from typing import Final

UNIQUE_PREFIX: Final = "kubernetes.io/csi/"


def digest(*parts: str) -> str:
    return sha256("".join(parts).encode()).hexdigest()


def unique_volume_name(driver: str, handle: str) -> str:
    """The name of a volume in a Node's `volumesInUse` and `volumesAttached`."""
    return f"{UNIQUE_PREFIX}{driver}^{handle}"


def attachment_name(driver: str, handle: str, node: str) -> str:
    """The name of the VolumeAttachment for a volume on a node."""
    return f"csi-{digest(handle, driver, node)}"
