"""persistentVolumeClaim: mounts the PersistentVolume that the claim is bound to: a path on this node, or a CSI or
NFS volume.

A folder below the agent's own `volumes` is created at its first use; the class `local-path` keeps its volumes there.
"""

from __future__ import annotations

import math
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from knarr.kits import tree

from ..pods.security import UID_MAX
from .base import Budget, Context, VolumeError
from .csi.volume import CsiVolume
from .host_path import HostPath
from .measure import FilesystemUsage
from .nfs import Nfs
from .ownership import own_persistent

NO_SOURCES = ("capacity", "claimRef", "nodeAffinity")
"""Fields of a volume's spec that are maps but do not specify its type."""
OPTIONS_ANNOTATION = "volume.beta.kubernetes.io/mount-options"
GROUP_ANNOTATION = "pv.beta.kubernetes.io/gid"
SUPPORTED_OPTIONS = {"ro", "rw", "defaults"}
PROTECTIVE_OPTIONS = {
    *("noexec", "nosuid", "nodev", "nosymfollow", "user", "users", "owner", "group"),
    *("sync", "dirsync", "context", "fscontext", "defcontext", "rootcontext"),
}
"""A pod must not run without these, and runc may clear them when it mounts the directory in a container. All others
are hints such as noatime, or options of a file system, which a bind mount ignores in Kubernetes too."""


class Claim:
    """name: the name of the claim, in the pod's namespace."""

    def __init__(self, name: str, read_only: bool, context: Context) -> None:
        self._name, self._context = name, context
        self._volume: Mapping[str, Any] = {}
        self._remote: CsiVolume | Nfs | None = None
        self._ready = self._in_use = False
        self._usage = FilesystemUsage()
        self.path, self.read_only, self.managed = Path("/"), read_only, False

    async def fetch(self, budget: Budget) -> None:
        if not self._ready:
            self._volume = await self._context.volume_of(self._name)
            self._ready = not self._context.files  # a hollow pod reads no files
            if self._context.files and self._volume["spec"].keys() & {"hostPath", "local"}:
                self._apply_mount_options()
            self._in_use = self._context.is_in_use(self._name)
            self._remote = self._make_remote() if self._context.files else None
        if self._remote is not None:
            await self._remote.fetch(budget)

    def setup(self) -> None:
        if self._ready:
            return
        spec: Mapping[str, Any] = self._volume["spec"]
        if self.is_block and "csi" not in spec:
            raise VolumeError(f'claim "{self._name}": block volumes need a CSI driver')
        if self._remote is not None:
            self._remote.setup()
            self.path, self.managed = self._remote.path, self._remote.managed
        elif "hostPath" in spec:
            source = HostPath(spec["hostPath"])
            source.setup()
            self.path = source.path
        elif "local" in spec:
            self.path, self.managed = Path(spec["local"]["path"]), not self.read_only
            self._setup_local()
        else:
            kinds = [key for key, value in spec.items() if isinstance(value, dict) and key not in NO_SOURCES]
            raise VolumeError(f"no volume plugin matched: {', '.join(kinds)}")
        self._ready = True

    @property
    def is_block(self) -> bool:
        return bool(self._volume.get("spec", {}).get("volumeMode") == "Block")

    @property
    def source(self) -> Mapping[str, Any]:
        """The spec of its PersistentVolume; empty until that is known."""
        spec: Mapping[str, Any] = self._volume.get("spec", {})
        return spec

    async def statistics(self) -> dict[str, Any]:
        """Its entry in the stats summary, without name and time; empty if there is nothing to measure."""
        if isinstance(self._remote, CsiVolume):
            measured = await self._remote.statistics()
        else:
            measured = await self._usage.measure(self.path) if self._ready and self._context.files else {}
        reference = {"name": self._name, "namespace": self._context.pod["metadata"]["namespace"]}
        return {**measured, "pvcRef": reference} if measured else {}

    def group(self) -> int | None:
        """The group that the PersistentVolume gives to the processes of its pods."""
        text = (self._volume.get("metadata", {}).get("annotations") or {}).get(GROUP_ANNOTATION, "")
        return int(text) if re.fullmatch(r"[0-9]{1,10}", text) and int(text) <= UID_MAX else None

    def _make_remote(self) -> CsiVolume | Nfs | None:
        name, spec = self._volume["metadata"]["name"], self._volume["spec"]
        # A pod may name a claim twice, but it is mounted once.
        uses = (volume.get("persistentVolumeClaim") or {} for volume in self._context.pod["spec"]["volumes"])
        read_only = self.read_only and all(use.get("readOnly") for use in uses if use.get("claimName") == self._name)
        if "csi" in spec:
            return CsiVolume(name, spec, self._name, read_only, self._context)
        return Nfs(name, spec["nfs"], self._mount_options(), read_only, self._context) if "nfs" in spec else None

    def _mount_options(self) -> list[str]:
        annotated = (self._volume["metadata"].get("annotations") or {}).get(OPTIONS_ANNOTATION)
        listed = annotated or ",".join(self._volume["spec"].get("mountOptions") or ())
        return [option.strip() for option in listed.split(",") if option.strip()]

    def _apply_mount_options(self) -> None:
        metadata, options = self._volume["metadata"], set(self._mount_options())
        unsupported = ", ".join(sorted(each for each in options if each.partition("=")[0] in PROTECTIVE_OPTIONS))
        if unsupported and not self._context.has_started():
            raise VolumeError(
                f'unsupported mount options: {unsupported}; remove them from PersistentVolume "{metadata["name"]}"'
            )
        if ignored := ", ".join(sorted(options - SUPPORTED_OPTIONS)):
            text = f'the mount options {ignored} of PersistentVolume "{metadata["name"]}" have no effect'
            self._context.warn("MountOptionsIgnored", text)
        self.read_only = self.read_only or "ro" in options

    def _setup_local(self) -> None:
        context = self._context
        if self.path.parent == context.volumes_dir and not self.path.exists():
            context.volumes_dir.mkdir(parents=True, exist_ok=True)
            # Writable, whatever user the pod runs as, also after a power cut.
            with tree.directory(context.volumes_dir, [self.path.name], 0o777) as created:
                os.fsync(created)
        if not self.path.is_dir():
            raise VolumeError(f'local volume "{self._volume["metadata"]["name"]}": path "{self.path}" does not exist')
        if self.read_only or self._in_use:
            return  # a reader or a second pod, such as a backup, must not change the files of a running database
        own_persistent(self.path.resolve(), context)

    def renew_at(self) -> float:
        return math.inf if self._remote is None else self._remote.renew_at()

    def usage_limit(self) -> int | None:
        return None
