"""Volumes with atomically updated files from API objects: configMap, secret, downwardAPI and projected."""

import math
import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from knarr.kits.system.presence import is_dir

from ..host import mounts
from . import atomic, config_map, downward_api, nested, projected
from .base import Budget, Context, File, Volume
from .ownership import apply_fs_group

PLUGINS = {"configMap": "configmap", "secret": "secret", "downwardAPI": "downward-api", "projected": "projected"}
MODE = 0o644


class FilesVolume(Volume):
    """A volume with files from API objects. `kind` is a key of PLUGINS, and `spec` is the source of that kind."""

    read_only, managed = True, True

    def __init__(self, kind: str, name: str, spec: Mapping[str, Any], context: Context) -> None:
        self._kind, self._spec, self._context = kind, spec, context
        self.path: Path = context.directory(PLUGINS[kind], name)
        self._renew_at = math.inf

    async def files(self, budget: Budget) -> dict[str, File]:
        """Compute the volume's files, without caching them. Raises VolumeError, ConfigError."""
        mode = self._spec.get("defaultMode")
        files, self._renew_at = await self._payload(MODE if mode is None else int(mode), budget)
        async with budget.computing():
            budget.count(sum(path.count("/") for path in files))
            atomic.check_paths(files)
        return files

    def write(self, files: Mapping[str, File], reserved: Iterable[nested.Parts]) -> None:
        """Write the files, and the `reserved` directories for nested mounts. Blocks. Raises VolumeError, OSError."""
        self._ensure_directory()
        nested.reserve_directories(self.path, reserved)
        atomic.write(self.path, files, lambda version: apply_fs_group(version, self._context.fs_group, read_only=True))

    def has_files(self) -> bool:
        return os.path.lexists(self.path / atomic.DATA)

    def _ensure_directory(self) -> None:
        # Secrets are never written to a disk.
        in_memory = self._kind in ("secret", "projected") and self._context.mounts
        # For a volume in memory, check the mount: after a reboot or a failed mount, only the directory exists.
        exists = self.path.is_mount() if in_memory else is_dir(self.path)
        if exists and self.has_files():
            return
        self.path.mkdir(parents=True, exist_ok=True)
        if in_memory and not exists:
            mounts.mount_tmpfs(self.path, "mode=0755")
        # Set the sticky bit except for ConfigMaps, to match kubelet, which puts the other kinds on a tmpfs.
        self.path.chmod(0o777 if self._kind == "configMap" else 0o1777)
        apply_fs_group(self.path, self._context.fs_group, read_only=True)

    async def _payload(self, mode: int, budget: Budget) -> tuple[dict[str, File], float]:
        if self._kind == "projected":
            return await projected.payload(self._spec, self.path, self._context, mode, budget)
        async with budget.computing():
            sources = self._context.sources()
            if self._kind == "configMap":
                return config_map.payload(self._spec, sources, mode, budget), math.inf
            if self._kind == "secret":
                return config_map.secret_payload(self._spec, sources, mode, budget), math.inf
            return downward_api.payload(self._spec, self._context.pod, sources, mode, budget), math.inf

    def renew_at(self) -> float:
        return self._renew_at
