"""emptyDir: a folder, tmpfs or hugetlbfs that lives as long as the pod. Source: pkg/volume/emptydir."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from knarr.kits.system.presence import is_dir
from knarr.kits.text.quantity import quantity, resource_amount, whole_value

from ..host import mounts
from ..pods.resources import page_size, pod_huge_pages, pod_limits
from .base import Budget, Context, Volume
from .errors import VolumeError
from .ownership import apply_fs_group


class EmptyDir(Volume):
    read_only, managed = False, True

    def __init__(self, name: str, spec: Mapping[str, Any], context: Context) -> None:
        self._spec, self._context = spec, context
        self.path: Path = context.directory("empty-dir", name)
        self._size_bytes = 0
        self._medium: str = spec.get("medium") or ""
        self._is_memory_backed = self._medium == "Memory"
        self._is_huge = self._medium.partition("-")[0] == "HugePages"
        self._page_sizes = set(pod_huge_pages(context.pod)) if self._is_huge else set()

    async def fetch(self, budget: Budget) -> None:
        self._size_bytes = self._tmpfs_size() if self._is_memory_backed else 0

    def setup(self) -> None:
        in_memory = (self._is_memory_backed or bool(self._page_sizes)) and self._context.mounts
        # For a volume in memory, check the mount: after a reboot or a failed mount, only the directory exists.
        exists = self.path.is_mount() if in_memory else is_dir(self.path)
        if exists and self._context.has_started():
            return
        if self._medium and not (self._is_memory_backed or self._is_huge):
            raise VolumeError(f'unknown storage medium "{self._medium}"')
        huge_page_size = self._huge_page_size() if self._is_huge else 0
        self.path.mkdir(parents=True, exist_ok=True)
        if in_memory and not exists and self._is_huge:
            mounts.mount("nodev", str(self.path), "hugetlbfs", data=f"pagesize={huge_page_size}")
        elif in_memory and not exists:
            mounts.mount_tmpfs(self.path, *([f"size={self._size_bytes}"] if self._size_bytes else []))
        # A tmpfs has the sticky bit from the start, and kubelet keeps it.
        self.path.chmod(0o1777 if in_memory and not self._is_huge else 0o777)
        apply_fs_group(self.path, self._context.fs_group, read_only=False)

    def _huge_page_size(self) -> int:
        """Return the medium's page size, or else the only page size of the pod. Raises VolumeError, ValueError."""
        medium = self._medium
        sizes = self._page_sizes & {page_size(medium)} if "-" in medium else self._page_sizes
        if len(sizes) > 1:
            raise VolumeError(f"medium: {medium} can't be used if container requests multiple huge page sizes")
        if not sizes:
            why = "hugePages storage requested, but there is no resource request for huge pages"
            raise VolumeError(f"medium {medium}: {why}")
        return min(sizes)

    def _tmpfs_size(self) -> int:
        """Return the smallest of sizeLimit, the pod's memory limit and the node's allocatable memory.

        0 selects the kernel's default.
        """
        limits = [whole_value(resource_amount(self._context.sources().allocatable, "memory"))]
        limits.append(pod_limits(self._context.pod).memory)
        if self._spec.get("sizeLimit"):
            limits.append(whole_value(quantity(self._spec["sizeLimit"])))
        return min((limit for limit in limits if limit > 0), default=0)

    def usage_limit(self) -> int | None:
        """Return the sizeLimit that eviction enforces. It is None for a tmpfs, which the kernel limits."""
        limit = self._spec.get("sizeLimit")
        return None if limit is None or self._is_memory_backed else whole_value(quantity(limit)) or None
