"""Lists a node's local volumes and its bin for `GET /volumes`, which `knarr volume` reads."""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from knarr.agent.volumes import in_disk_thread
from knarr.kits.system.presence import exists
from knarr.volumes.conventions.bin_space import Disk
from knarr.volumes.disk.bin import BinEntry
from knarr.volumes.disk.local_volumes import Lineage, LocalVolumes, Record
from knarr.volumes.disk.sizes import VolumeSizes
from knarr.volumes.node.bin_reclaimer import measure_disk
lazy from knarr.volumes.node.jobs.messages import Directory, Disks, Entry


class VolumeInventory:
    def __init__(
        self,
        volumes: LocalVolumes,
        sizes: VolumeSizes,
        retention_seconds: float,
        measure: Callable[[Path], Disk] = measure_disk,
    ) -> None:
        self._measure = measure
        self._volumes, self._sizes, self._retention = volumes, sizes, retention_seconds

    async def read(self, with_sizes: bool) -> Disks:
        """The volumes and the entries of the bin. `used` is in bytes, and None if it is unknown. For a directory
        with many files it is the last periodic measurement. Raises OSError."""
        disks = await in_disk_thread(self._list)
        if with_sizes:
            items = [*disks["volumes"], *disks["bin"]]
            sizes = await in_disk_thread(lambda: self._sizes.measure_quickly(Path(item["path"]) for item in items))
            for item, size in zip(items, sizes, strict=True):
                item["used"] = None if size is None else size.bytes
                if size is not None:
                    item["files"] = size.files
        return disks

    def _list(self) -> Disks:
        local = self._volumes
        names = sorted({*local.names(), *(path.name for path in local.unrecorded())})
        entries = [entry for entry in local.bin.entries() if entry.reason != "purging"]
        disks: dict[str, Disk] = {}

        def disk_of(directory: Path) -> str:
            if (device := str(directory.stat().st_dev)) not in disks:
                disks[device] = self._measure(directory)
            return device

        report: Disks = {
            "volumes": list(map(self._describe_volume, names)),
            "bin": list(map(self._describe_entry, entries)),
            "disks": disks,
            "has_bin": self._retention > 0,
        }
        for item in (*report["volumes"], *report["bin"]):
            with suppress(OSError):  # The item's disk is not mounted.
                item["disk"] = disk_of(Path(item["path"]).parent)
        with suppress(OSError):
            # The default directory does not exist before the first volume. Until then, use its parent.
            if not local.is_disk_absent():
                report["new_disk"] = disk_of(local.directory if exists(local.directory) else local.directory.parent)
        return report

    def _describe_volume(self, name: str) -> Directory:
        path = next(iter(self._volumes.copies(name)), self._volumes.expected(name))
        return _describe(name, path, self._volumes.record(name) or Record())

    def _describe_entry(self, entry: BinEntry) -> Entry:
        return {
            **_describe(entry.id, entry.path, Record.parse(entry.record)),
            "claim": entry.claim,
            "volume": entry.record.get("volume", ""),
            "reason": entry.reason,
            "time": entry.time,
            "expires": entry.time + self._retention,
        }


def _describe(name: str, path: Path, record: Record) -> Directory:
    try:
        lineage = Lineage.of(path, record)
    except OSError:
        lineage = None
    return {
        "name": name,
        "path": str(path.resolve()),
        "is_present": lineage is not None,
        "used": None,
        "claim": record.claim,
        "size": record.size,
        "policy": record.policy,
        "storage_class": record.storage_class,
        "access_modes": record.access_modes,
        "origin": lineage.origin if lineage else "",
        "series": lineage.series if lineage else "",
        "pod_uid": record.pod_uid,
        "pod_claims": record.pod_claims,
        "metadata": record.metadata,
    }
