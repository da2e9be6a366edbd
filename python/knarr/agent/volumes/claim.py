"""persistentVolumeClaim: mounts the claim's PersistentVolume, which is a local path or device, CSI or NFS.

The directory of a `local-path` volume is created at its first use, and never again; see local_volumes.py.
"""

import math
import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from knarr.kits.system.presence import exists, is_dir
from knarr.volumes.disk import claim_metadata
from knarr.volumes.disk.local_volumes import LocalVolumes, Record

from ..pods.security import UID_MAX
from . import pod_paths
from .base import Budget, Context, Volume
from .csi.volume import CsiVolume
from .errors import VolumeError
from .host_path import HostPath
from .measure import FilesystemUsage
from .nfs import Nfs
from .ownership import apply_fs_group_once
from .source import VolumeSource

LOCAL_PLUGIN = "local-volume"
NON_SOURCE_FIELDS = ("capacity", "claimRef", "nodeAffinity")
"""Fields of a volume's spec that are maps but do not specify its type."""
OPTIONS_ANNOTATION = "volume.beta.kubernetes.io/mount-options"
GROUP_ANNOTATION = "pv.beta.kubernetes.io/gid"
PROVISIONED_BY = ("pv.kubernetes.io/provisioned-by", "knarr.dev/local-path")
CREATED_ANNOTATION = "knarr.dev/directory-created"
SUPPORTED_OPTIONS = {"ro", "rw", "defaults"}
PROTECTIVE_OPTIONS = {
    *("noexec", "nosuid", "nodev", "nosymfollow", "user", "users", "owner", "group"),
    *("sync", "dirsync", "context", "fscontext", "defcontext", "rootcontext"),
}
"""These options are rejected: a pod must not run without them, and runc may clear them on a bind mount. All others
are hints such as noatime, or options of a file system, which a bind mount ignores in Kubernetes too."""


def _has_run_real_container(status: Mapping[str, Any]) -> bool:
    """Whether the pod has had a container that was not hollow. If so, all of its claims have been mounted before."""
    for each in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        previous = (each.get("lastState") or {}).get("terminated") or {}
        container = each.get("containerID") or previous.get("containerID")
        if container and not container.startswith("hollow://"):
            return True
    return False


class Claim(Volume):
    """A persistentVolumeClaim volume. name: the claim's name in the pod's namespace."""

    def __init__(self, name: str, read_only: bool, context: Context) -> None:
        self._name, self._context = name, context
        self._volume: Mapping[str, Any] = {}
        self._remote: CsiVolume | Nfs | None = None
        self._ready = self._in_use = False
        self._usage = FilesystemUsage()
        self.path, self.read_only, self.managed = Path("/"), read_only, False
        self._may_be_restored = (context.pod.get("status") or {}).get("phase", "Pending") == "Pending"

    async def fetch(self, budget: Budget) -> None:
        if not self._ready:
            self._volume = await self._context.volume_of(self._name)
            self._ready = not self._context.files  # a hollow pod reads no files
            if self._context.files and self._volume["spec"].keys() & {"hostPath", "local"}:
                self._apply_mount_options()
            self._in_use = self._context.is_in_use(self._name)
            self._remote = self._create_remote_volume() if self._context.files else None
        if self._remote is not None:
            await self._remote.fetch(budget)

    def setup(self) -> None:
        if self._ready:
            return
        spec: Mapping[str, Any] = self._volume["spec"]
        if self.is_block and not spec.keys() & {"csi", "local"}:
            raise VolumeError(f'claim "{self._name}": a block volume must be a `local` or a CSI volume')
        if self._remote is not None:
            self._remote.setup()
            self.path, self.managed = self._remote.path, self._remote.managed
        elif "hostPath" in spec:
            source = HostPath(spec["hostPath"])
            source.setup()
            self.path = source.path
        elif self.is_block:
            self._find_device()
        elif "local" in spec:
            self.managed = not self.read_only
            self._setup_local()
        else:
            kinds = [key for key, value in spec.items() if isinstance(value, dict) and key not in NON_SOURCE_FIELDS]
            raise VolumeError(f"no volume plugin matched: {', '.join(kinds)}")
        self._show_in_pod_directory()
        self._ready = True

    @property
    def volume_name(self) -> str:
        return str(self._volume["metadata"]["name"])

    @property
    def is_block(self) -> bool:
        return bool(self._volume.get("spec", {}).get("volumeMode") == "Block")

    @property
    def source(self) -> Mapping[str, Any]:
        """The spec of the claim's PersistentVolume; empty until that is known."""
        spec: Mapping[str, Any] = self._volume.get("spec", {})
        return spec

    def describe(self) -> VolumeSource:
        local, annotations = self._context.local, self._volume["metadata"].get("annotations") or {}
        is_watched = PROVISIONED_BY in annotations.items() or (local is not None and local.owns(self.path))
        is_remote = self._remote is not None
        return VolumeSource(self._name, None if is_remote or is_watched else self.path, has_own_space=is_remote)

    async def statistics(self) -> dict[str, Any]:
        """The claim's entry in the stats summary, without name and time; empty if there is nothing to measure."""
        if isinstance(self._remote, CsiVolume):
            measured = await self._remote.statistics()
        else:
            has_files = self._ready and self._context.files and not self.is_block
            measured = await self._usage.measure(self.path) if has_files else {}
        reference = {"name": self._name, "namespace": self._context.pod["metadata"]["namespace"]}
        return {**measured, "pvcRef": reference} if measured else {}

    def group(self) -> int | None:
        """Return the supplemental group in the PersistentVolume's annotation, or None."""
        text = (self._volume.get("metadata", {}).get("annotations") or {}).get(GROUP_ANNOTATION, "")
        return int(text) if re.fullmatch(r"[0-9]{1,10}", text) and int(text) <= UID_MAX else None

    def _create_remote_volume(self) -> CsiVolume | Nfs | None:
        name, spec = self._volume["metadata"]["name"], self._volume["spec"]
        read_only = self._are_all_uses_read_only()
        if "csi" in spec:
            return CsiVolume(name, spec, self._name, read_only, self._context)
        return Nfs(name, spec["nfs"], self._mount_options(), read_only, self._context) if "nfs" in spec else None

    def _are_all_uses_read_only(self) -> bool:
        """Whether all of the pod's references to this claim are read-only. A claim listed twice is mounted once."""
        uses = (volume.get("persistentVolumeClaim") or {} for volume in self._context.pod["spec"]["volumes"])
        return self.read_only and all(use.get("readOnly") for use in uses if use.get("claimName") == self._name)

    def _show_in_pod_directory(self) -> None:
        context, name = self._context, self.volume_name
        if self.is_block:
            plugin = "csi" if "csi" in self.source else LOCAL_PLUGIN
            pod_paths.link_device(self.path, context.pod_dir / "volumeDevices" / f"kubernetes.io~{plugin}" / name)
        elif "local" in self.source and context.mounts:
            read_only = self._are_all_uses_read_only() or "ro" in self._mount_options()
            target, staging = context.directory(LOCAL_PLUGIN, name), context.pod_dir / "volume-staging" / name
            pod_paths.bind_directory(self.path, target, staging, read_only)
            if not self._may_be_restored:
                pod_paths.protect_kubelet_copy(target, context.pod_dir.parent)

    def end_restore(self) -> None:
        """Make a local volume's mount in /var/lib/kubelet read-only, to protect the volume from `rm -r`. A restore
        writes there only while the pod waits for an init container. Blocks. Raises OSError."""
        self._may_be_restored, context = False, self._context
        if self._ready and "local" in self.source and context.mounts:
            pod_paths.protect_kubelet_copy(context.directory(LOCAL_PLUGIN, self.volume_name), context.pod_dir.parent)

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

    def verify(self) -> None:
        """Before each container starts, check that the source still exists. Otherwise the runtime would silently create
        a missing directory. Blocks. Raises VolumeError, OSError."""
        if "local" in self.source and self.is_block:
            self._find_device()
        elif "local" in self.source:
            self._resolve_local_path(was_created=True)
        elif "hostPath" in self.source:
            HostPath(self.source["hostPath"]).verify()
        self._show_in_pod_directory()

    def _find_device(self) -> None:
        """Resolve the block device anew, because a link in /dev/disk/by-id may point to another name by now."""
        path = Path(self.source["local"]["path"])
        if not path.is_block_device():
            raise self._path_error(path, "is not a block device" if exists(path) else "does not exist")
        self.path = path.resolve()

    def _path_error(self, path: Path, problem: str) -> VolumeError:
        return VolumeError(f'local volume "{self._volume["metadata"]["name"]}": path "{path}" {problem}')

    def _resolve_local_path(self, was_created: bool) -> None:
        try:
            self.path = self._find_directory(was_created)
        except VolumeError, OSError:
            if self._context.mounts:  # Free the disk, because somebody may have unmounted it for a repair.
                pod_paths.unbind(self._context.directory(LOCAL_PLUGIN, self.volume_name))
            raise

    def _find_directory(self, was_created: bool) -> Path:
        context, path, metadata = self._context, Path(self.source["local"]["path"]), self._volume["metadata"]
        annotations = metadata.get("annotations") or {}
        local = context.local
        if local is None and context.volumes_dir is not None:
            local = LocalVolumes(context.volumes_dir.parent, default_name=context.volumes_dir.name)
        is_provisioned = PROVISIONED_BY in annotations.items() and path.name == metadata["name"]
        if local is not None and (is_provisioned or local.owns(path)):
            record = Record.of(self.source).used_by(context.pod)
            record = replace(record, metadata=self._volume.get(claim_metadata.VOLUME_KEY, ""))
            path = local.open(path, record, was_created or CREATED_ANNOTATION in annotations)
        elif path.is_block_device():
            raise self._path_error(path, "is a block device: mount it and name the directory, or use volumeMode Block")
        elif not is_dir(path):
            raise self._path_error(path, "is not a directory" if exists(path) else "does not exist")
        return path

    def _setup_local(self) -> None:
        context = self._context
        # Earlier releases did not record a volume's creation. But if the pod has run, its volumes must have existed.
        self._resolve_local_path(was_created=_has_run_real_container(context.pod.get("status") or {}))
        if self.read_only or self._in_use:
            return  # Skip fsGroup: a reader or second pod, such as a backup, must not change a live database's files.
        apply_fs_group_once(self.path.resolve(), context)

    def renew_at(self) -> float:
        return math.inf if self._remote is None else self._remote.renew_at()
