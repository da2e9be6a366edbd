"""The mount paths of CSI volumes, and the records that let the agent unmount them even after a crash.

The layout is kubelet's. Below the root, which drivers know as /var/lib/kubelet:

    pods/UID/volumes/kubernetes.io~csi/VOLUME/vol_data.json      the record
    pods/UID/volumes/kubernetes.io~csi/VOLUME/mount              a published file system
    plugins/kubernetes.io/csi/DRIVER/DIGEST/globalmount          a staged one
    plugins/kubernetes.io/csi/volumeDevices/publish/VOLUME/UID   a published block device
    plugins/kubernetes.io/csi/volumeDevices/staging/VOLUME       a staged one

Nothing here removes a non-empty directory, because it may hold a volume's data. All functions block.
"""

import json
import logging
import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from knarr.conventions.csi_names import digest
from knarr.kits.system.paths import write_atomic
from knarr.kits.system.presence import glob, is_dir

from ...host import mounts

log = logging.getLogger(__name__)

PLUGIN = Path("plugins/kubernetes.io/csi")
VOLUMES = Path("volumes/kubernetes.io~csi")
FILE = "vol_data.json"
DIRECTORY_MODE = 0o750


@dataclass(frozen=True)
class Record:
    """One CSI volume of one pod. If the directory `staging` exists, the driver may have staged the volume."""

    pod_uid: str
    name: str  # the name of the PersistentVolume or of the inline volume
    driver: str
    handle: str
    target: Path
    staging: Path | None = None
    attached: bool = False  # The volume is used through a VolumeAttachment.
    published: bool = False  # The driver may have published the volume.

    @property
    def key(self) -> tuple[str, str]:
        return self.pod_uid, self.name

    @property
    def volume(self) -> tuple[str, str]:
        return self.driver, self.handle


def target_path(root: Path, pod_uid: str, name: str, block: bool) -> Path:
    if block:
        return root / PLUGIN / "volumeDevices" / "publish" / name / pod_uid
    return root / "pods" / pod_uid / VOLUMES / name / "mount"


def staging_path(root: Path, driver: str, handle: str, name: str, block: bool) -> Path:
    if block:
        return root / PLUGIN / "volumeDevices" / "staging" / name
    return root / PLUGIN / driver / digest(handle) / "globalmount"


def write(pods_dir: Path, record: Record) -> None:
    """Write a volume's record. The first four keys match kubelet's, because some drivers read them."""
    fields = {
        "specVolID": record.name,
        "driverName": record.driver,
        "volumeHandle": record.handle,
        "volumeLifecycleMode": "Persistent" if record.staging else "Ephemeral",
        "targetPath": str(record.target),
        "stagingPath": str(record.staging or ""),
        "attached": str(record.attached).lower(),
        "published": str(record.published).lower(),
    }
    directory = pods_dir / record.pod_uid / VOLUMES / record.name
    directory.mkdir(DIRECTORY_MODE, parents=True, exist_ok=True)
    write_atomic(directory / FILE, json.dumps(fields).encode(), 0o600)


def read_all(pods_dir: Path) -> list[Record]:
    found = []
    for path in glob(pods_dir, f"*/{VOLUMES}/*/{FILE}"):
        try:
            fields = json.loads(path.read_bytes())
            found.append(
                Record(
                    pod_uid=path.relative_to(pods_dir).parts[0],
                    name=path.parent.name,
                    driver=fields["driverName"],
                    handle=fields["volumeHandle"],
                    target=Path(fields["targetPath"]),
                    staging=Path(fields["stagingPath"]) if fields["stagingPath"] else None,
                    attached=fields["attached"] == "true",
                    published=fields["published"] == "true",
                )
            )
        except (OSError, ValueError, KeyError) as error:
            log.warning("could not read the record of a CSI volume", extra={"path": path, "error": repr(error)})
    return found


def remove(pods_dir: Path, record: Record) -> None:
    (pods_dir / record.pod_uid / VOLUMES / record.name / FILE).unlink(missing_ok=True)


def exists(path: Path) -> bool:
    """Check a path without touching its file system, whose server may be gone."""
    return is_dir(path.parent) and path.name in os.listdir(path.parent)


def remove_mount_point(path: Path) -> None:
    """Remove what a driver has left at a target or staging path. Raises OSError if that is a directory with files."""
    if mounts.is_mounted(path):
        mounts.unmount_below(path)
    with suppress(FileNotFoundError):
        try:
            path.rmdir()
        except NotADirectoryError:
            path.unlink()  # A block device is published as a file.
    with suppress(OSError):
        path.parent.rmdir()


def unmount_all(root: Path) -> None:
    """Unmount staged volumes and published block devices, after the drivers have exited. Raises OSError."""
    top = root / PLUGIN
    mounts.unmount_below(top)
    for place in glob(top / "volumeDevices" / "publish", "*/*"):
        if not is_dir(place):
            place.unlink()
    for directory in (*(Path(each) for each, _, _ in os.walk(top, topdown=False)), top.parent):
        with suppress(OSError):
            directory.rmdir()
