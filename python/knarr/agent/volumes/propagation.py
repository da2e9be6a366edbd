"""Puts volumes with mountPropagation on a shared mount. Only under systemd are mounts shared by default.

kubelet makes its whole directory a shared mount. Here only the volumes that need propagation get a shared mount. That
mount is in the pod's directory, so it is removed with the pod.
"""

from pathlib import Path
from typing import TYPE_CHECKING

from knarr.kits.system.presence import is_dir

from ..host import mounts
from ..pods.podspec import every_container

if TYPE_CHECKING:
    from ..pods import v1


def propagated_volumes(pod: v1.Pod) -> set[str]:
    """Return the names of the volumes that need mount propagation."""
    return {
        mount["name"]
        for container in every_container(pod)
        for mount in container.get("volumeMounts") or ()
        if mount.get("mountPropagation") in ("HostToContainer", "Bidirectional")
    }


def ensure_shared_mount(volume: Path, mount_point: Path) -> Path:
    """Return the volume's path on a shared mount, bind-mounting it at `mount_point` if needed. Raises OSError."""
    if not mounts.is_mount_point(mount_point):
        if not is_dir(volume) or mounts.is_shared(volume):
            return volume
        mount_point.mkdir(parents=True, exist_ok=True)
        mounts.mount(str(volume), str(mount_point), flags=mounts.MS_BIND)
    mounts.mount("none", str(mount_point), flags=mounts.MS_SHARED)
    return mount_point
