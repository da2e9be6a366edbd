"""Exposes a claim's volume in its pod's directory, where backup tools such as Velero look for it.

    volumes/kubernetes.io~local-volume/VOLUME    a bind mount of a `local` directory
    volumeDevices/kubernetes.io~PLUGIN/VOLUME    a link to a block device

Containers get the volume's own path. Remove a pod's directory only with `tree.remove`, which stops at a mount point.
All functions block, and raise OSError.
"""

from contextlib import suppress
from pathlib import Path

from knarr.kits.system.presence import is_symlink

from ..host import mounts
from ..host.kubelet_directories import KUBELET

DIRECTORY_MODE = 0o750


def bind_directory(source: Path, target: Path, staging: Path, read_only: bool) -> None:
    """Mount `source` at `target`, unless it is there already.

    The target itself is always read-only, so that `rm -r` on the data directory cannot delete the volume's files.
    The mount propagates to /var/lib/kubelet and into pods. `read_only` decides whether those copies are read-only too,
    because a restore has to write through them.
    """
    unbind(staging)
    if not _shows(target, source):
        unbind(target)
        _bind_privately(source, target, staging, read_only)
    mounts.make_read_only(target)


def protect_kubelet_copy(target: Path, pods_dir: Path) -> None:
    """Make the target's copy in /var/lib/kubelet read-only, if there is one."""
    copy = KUBELET / "pods" / target.relative_to(pods_dir)
    if _shows(copy, target) and mounts.is_mount_point(copy) and mounts.mount_id(copy) != mounts.mount_id(target):
        mounts.make_read_only(copy)


def _shows(target: Path, source: Path) -> bool:
    try:
        return target.samefile(source)
    except OSError:  # The target is missing, or its disk has failed.
        return False


def _bind_privately(source: Path, target: Path, staging: Path, read_only: bool) -> None:
    """Bind-mount `source` at `target`, outside the source's peer group.

    If source and target were peers, unmounting the pod's volume would also unmount the host's mounts inside it. The
    flags are set at `staging` first, because a change at `target` would not reach the already propagated copies.
    """
    staging.mkdir(DIRECTORY_MODE, parents=True, exist_ok=True)
    mounts.mount(str(source), str(staging), flags=mounts.MS_BIND)
    try:
        mounts.mount("none", str(staging), flags=mounts.MS_PRIVATE)
        if read_only:
            mounts.make_read_only(staging)
        target.mkdir(DIRECTORY_MODE, parents=True, exist_ok=True)
        mounts.mount(str(staging), str(target), flags=mounts.MS_BIND)
    finally:
        unbind(staging)


def unbind(target: Path) -> None:
    """Unmount a directory and remove it, so that no backup mistakes it for an empty volume."""
    while mounts.is_mount_point(target):
        mounts.unmount(str(target))
    with suppress(OSError):  # The directory is missing, or somebody wrote into it while nothing was mounted.
        target.rmdir()


def link_device(device: Path, link: Path) -> None:
    if is_symlink(link) and link.readlink() == device:
        return
    link.parent.mkdir(DIRECTORY_MODE, parents=True, exist_ok=True)
    link.unlink(missing_ok=True)
    link.symlink_to(device)
