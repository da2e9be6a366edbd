"""emptyDir: a folder (or tmpfs) that lives as long as the pod. Source: pkg/volume/emptydir/empty_dir.go."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from knarr.kits.text.quantity import quantity, resource_amount, whole_value

from ..host import mounts
from ..pods.resources import pod_limits
from .base import Budget, Context, Volume
from .errors import VolumeError
from .ownership import apply_fs_group


class EmptyDir(Volume):
    read_only, managed = False, True

    def __init__(self, name: str, spec: Mapping[str, Any], context: Context) -> None:
        self._spec, self._context = spec, context
        self.path: Path = context.directory("empty-dir", name)
        self._size_bytes = 0
        self._is_memory_backed = spec.get("medium") == "Memory"

    async def fetch(self, budget: Budget) -> None:
        self._size_bytes = self._tmpfs_size() if self._is_memory_backed else 0

    def setup(self) -> None:
        in_memory = self._is_memory_backed and self._context.mounts
        # After a reboot or a failed mount, only the directory exists.
        exists = self.path.is_mount() if in_memory else self.path.is_dir()
        if exists and self._context.has_started():
            return
        if self._spec.get("medium") and not self._is_memory_backed:
            raise VolumeError(f'emptyDir medium "{self._spec["medium"]}" is not supported; use Memory or none')
        self.path.mkdir(parents=True, exist_ok=True)
        if in_memory and not exists:
            mounts.mount_tmpfs(self.path, *([f"size={self._size_bytes}"] if self._size_bytes else []))
        # A tmpfs has the sticky bit from the start, and kubelet keeps it.
        self.path.chmod(0o1777 if in_memory else 0o777)
        apply_fs_group(self.path, self._context.fs_group, read_only=False)

    def _tmpfs_size(self) -> int:
        """Return the least of the sizeLimit and the pod's and the node's memory. 0 leaves the kernel's default."""
        limits = [whole_value(resource_amount(self._context.sources().allocatable, "memory"))]
        limits.append(pod_limits(self._context.pod).memory)
        if self._spec.get("sizeLimit"):
            limits.append(whole_value(quantity(self._spec["sizeLimit"])))
        return min((limit for limit in limits if limit > 0), default=0)

    def usage_limit(self) -> int | None:
        """Return the sizeLimit that eviction enforces. It is None for a tmpfs, which the kernel limits."""
        limit = self._spec.get("sizeLimit")
        return None if limit is None or self._is_memory_backed else whole_value(quantity(limit)) or None
