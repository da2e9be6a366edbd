"""The volumes of one pod: sets them up, updates them, unmounts them.

Knows the pod's spec and the objects that it uses, as values. Does not know the API or the runtime. Each volume type
has a class. The pod's worker uses only `PodVolumes`.
"""

import asyncio
import math
from collections.abc import Collection, Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from knarr.conventions.pod_causes import share_message
from knarr.kits.system.presence import exists
from knarr.kits.tree import disk_usage, remove

from ..host import mounts
from ..pods.env import ConfigError, Sources, environment
from ..pods.podspec import every_container
from ..pods.podspec import subpath as wanted_subpath
from ..pools import Pools
from ..runtime import Device, Mount
from . import measure, nested, pod_paths, propagation, subpath
from .base import Budget, Context, File, Token, TokenSource, Volume
from .claim import Claim
from .csi.volume import CsiVolume
from .disk_queue import WRITE_THREADS, DiskQueue, in_disk_thread
from .empty_dir import EmptyDir
from .errors import AttachLimitExceeded, ImageMountError, VolumeError
from .files import PLUGINS, FilesVolume
from .first_files import fill_volumes
from .host_path import HostPath
from .image import ImageVolume, Pull
from .nfs import Nfs
from .source import VolumeSource

if TYPE_CHECKING:
    from ..pods import v1

__all__ = [
    "Context",
    "File",
    "PodVolumes",
    "Token",
    "TokenSource",
    "VolumeError",
    "disk_usage",
    "in_disk_thread",
    "teardown",
]

ACCOUNT_VOLUME_PREFIX, ACCOUNT_ENTRIES_MAX = "kube-api-access-", 100
"""The ServiceAccount's volume has a budget of its own, so that other volumes cannot block its token's renewal."""
SMALL_VOLUME_BYTES = 16 << 10
"""A volume up to this size does not count against its namespace's share, so that tokens are always renewed."""


class MountLost(ConfigError):
    """A volume's source has disappeared since its setup. The message becomes a FailedMount Event."""


def create_volume(volume: Mapping[str, Any], context: Context) -> Volume:
    """Create the object for a volume's type. Raises VolumeError if the type is unsupported."""
    name = volume["name"]
    for kind in PLUGINS:
        if kind in volume:
            return FilesVolume(kind, name, volume[kind] or {}, context)
    if "hostPath" in volume:
        return HostPath(volume["hostPath"])
    if "persistentVolumeClaim" in volume:
        source = volume["persistentVolumeClaim"]
        return Claim(source["claimName"], bool(source.get("readOnly")), context)
    if "ephemeral" in volume:
        return Claim(f"{context.pod['metadata']['name']}-{name}", False, context)
    # A hollow pod reads no files, so every volume counts as ready.
    if "emptyDir" in volume or len(volume) == 1 or not context.files:
        return EmptyDir(name, volume.get("emptyDir") or {}, context)
    if "csi" in volume:
        return CsiVolume.inline(name, volume["csi"], context)
    if "image" in volume:
        return ImageVolume(name, volume["image"], context)
    if "nfs" in volume:
        return Nfs(name, volume["nfs"], (), bool(volume["nfs"].get("readOnly")), context)
    raise VolumeError(f"no volume plugin matched: {', '.join(k for k in volume if k != 'name')}")


def unused_volumes(pod: v1.Pod) -> set[str]:
    """The volumes that no container mounts. Their sources need not exist.

    A claim never counts as unused, because the scheduler also requires every claim to exist.
    """
    mounted = {mount["name"] for container in every_container(pod) for mount in container.get("volumeMounts") or ()}
    volumes = pod["spec"].get("volumes") or ()
    return {each["name"] for each in volumes if not each.keys() & {"persistentVolumeClaim", "ephemeral"}} - mounted


class PodVolumes:
    """All volumes of a pod. Every change to the pod's directory goes through the queue `disk`."""

    def __init__(self, context: Context, pools: Pools | None = None) -> None:
        self._context, self._pools = context, pools or Pools()
        self._propagated = propagation.propagated_volumes(context.pod)
        self._volumes: dict[str, Volume] = {}
        self._ready: set[str] = set()
        self.disk = DiskQueue()

    def update(self, context: Context) -> None:
        """Set a new revision of the same pod. The next setup checks the volumes again."""
        self._context, self._propagated = context, propagation.propagated_volumes(context.pod)
        for volume in context.pod["spec"].get("volumes") or ():
            if isinstance(self._volumes.get(volume["name"]), FilesVolume):
                self._volumes[volume["name"]] = create_volume(volume, context)

    async def setup(self, skip: Collection[str] = ()) -> dict[str, str]:
        """Create or refresh the volumes concurrently, except those named in `skip`. Returns error messages by volume
        name; empty if all are ready."""
        spec = [volume for volume in self._context.pod["spec"].get("volumes") or () if volume["name"] not in skip]
        budget, account_budget = Budget(self._pools), Budget(self._pools, entries_max=ACCOUNT_ENTRIES_MAX)
        async with budget.computing():
            reserved = nested.nested_mount_directories(self._context.pod)

        async def set_up(volume: Mapping[str, Any]) -> str | None:
            name = volume["name"]
            try:
                with measure.time_operation("volume_mount", lambda: [self._plugin_name(volume)]):
                    if name not in self._volumes:
                        self._volumes[name] = create_volume(volume, self._context)
                    made = self._volumes[name]
                    if isinstance(made, FilesVolume):
                        is_account = name.startswith(ACCOUNT_VOLUME_PREFIX)
                        await self._write(name, made, reserved.get(name, ()), account_budget if is_account else budget)
                    else:
                        await made.fetch(budget)
                        if self._context.files:
                            await self.disk.run(made.setup)
            except AttachLimitExceeded as error:
                volumes = f"unmounted volumes=[{name}], unattached volumes=[{name}], failed to process volumes=[]"
                message = f"Node has reached its volume attachment limit, rejecting pod. {volumes}: {error}"
                self._context.reject("VolumeAttachmentLimitExceeded", message)
                return str(error)
            except (VolumeError, ConfigError, OSError, ValueError) as error:  # ValueError: a null byte in a path
                if isinstance(failed := self._volumes.get(name), FilesVolume) and failed.has_files():
                    self._ready.add(name)  # Keep the files that an earlier agent wrote under other limits.
                return str(error)
            self._ready.add(name)
            return None

        results = await asyncio.gather(*(set_up(volume) for volume in spec))
        return {v["name"]: error for v, error in zip(spec, results, strict=True) if error is not None}

    async def _write(self, name: str, volume: FilesVolume, reserved: Collection[nested.Parts], budget: Budget) -> None:
        files = await volume.files(budget)
        size, pool = sum(len(file.data) + Budget.BYTES_PER_FILE for file in files.values()), self._pools.file_bytes
        if reserved:
            budget.count(sum(map(len, reserved)))
        if not pool.request(*self._quota_key(name), size if size > SMALL_VOLUME_BYTES else 0):
            share = f"at most {pool.share >> 20} MiB"
            raise VolumeError(share_message(f"files from API objects ({share})"))
        if self._context.files:
            await self.disk.run(partial(volume.write, files, reserved), WRITE_THREADS)

    def _quota_key(self, name: str) -> tuple[str, tuple[Path, str]]:
        return self._context.pod["metadata"].get("namespace", ""), (self._context.pod_dir, name)

    def release(self) -> None:
        """Give the bytes of the pod's files back to the namespace's share, and stop updating the files."""
        for source in (self._context.trust_bundles, self._context.certificates):
            if source is not None:
                source.forget(self._context.pod["metadata"]["uid"])
        for name in self._volumes:
            self._pools.file_bytes.set(*self._quota_key(name), 0)

    async def teardown(self) -> None:
        """Wait for pending disk work, then unmount and remove the pod's directory. Raises OSError."""
        with measure.time_operation("volume_unmount", lambda: [plugin for plugin, ready in self.states() if ready]):
            await self._teardown()

    async def _teardown(self) -> None:
        context = self._context
        if context.csi is not None and context.csi.has_volumes(uid := context.pod["metadata"]["uid"]):
            await self.disk.run(lambda: None)  # Wait for the queued work.
            try:
                await context.csi.release(uid)
            except (VolumeError, OSError) as error:
                context.warn("FailedUnmount", f"UnmountVolume.TearDown failed: {error}")
                raise OSError(str(error)) from None
        await self.disk.run(lambda: teardown(context.pod_dir, context.mounts))

    async def statistics(self) -> list[dict[str, Any]]:
        """The entries of the stats summary for claims and CSI volumes, without their time."""
        measurable = {name: each for name, each in self._volumes.items() if isinstance(each, Claim | CsiVolume)}
        results = await asyncio.gather(*(volume.statistics() for volume in measurable.values()))
        return [{"name": name, **result} for name, result in zip(measurable, results, strict=True) if result]

    def states(self) -> list[tuple[str, bool]]:
        """For each volume whose setup has begun: its plugin, and whether it is ready."""
        begun = (each for each in self._context.pod["spec"].get("volumes") or () if each["name"] in self._volumes)
        return [(self._plugin_name(volume), volume["name"] in self._ready) for volume in begun]

    def _plugin_name(self, volume: Mapping[str, Any]) -> str:
        made, csi = self._volumes.get(volume["name"]), self._context.csi
        source = made.source if isinstance(made, Claim) else volume
        return measure.plugin_name(source, lambda driver: csi is not None and csi.registered(driver) is not None)

    def is_ready(self, name: str) -> bool:
        return name in self._ready

    def has_set_up(self, persistent_volume: str) -> bool:
        """Whether one of the pod's claims has been set up with this PersistentVolume."""
        ready = (self._volumes[name] for name in self._ready if self._context.files)
        return any(isinstance(each, Claim) and each.volume_name == persistent_volume for each in ready)

    def writable_host_directories(self) -> list[Path]:
        """The paths of the `hostPath` and `local` volumes that a container may write to."""
        paths = {}
        for name in self._ready:
            volume = self._volumes[name]
            is_local = isinstance(volume, Claim) and not volume.source.keys().isdisjoint(("hostPath", "local"))
            if (is_local or isinstance(volume, HostPath)) and not volume.read_only:
                paths[name] = volume.path
        containers = every_container(self._context.pod) if paths else ()
        mounts = (mount for container in containers for mount in container.get("volumeMounts") or ())
        return [paths[each["name"]] for each in mounts if each["name"] in paths and not each.get("readOnly")]

    def sources(self) -> dict[str, VolumeSource]:
        """The source of each volume that can fail while a container runs, by volume name."""
        found = {}
        for spec in self._context.pod["spec"].get("volumes") or ():
            name = spec["name"]
            volume = self._volumes[name] if name in self._ready and self._context.files else None
            if isinstance(volume, Claim):
                found[name] = volume.describe()
            elif isinstance(volume, HostPath):
                found[name] = VolumeSource(host_path=volume.path)
            elif isinstance(volume, CsiVolume | Nfs) or (spec.get("emptyDir") or {}).get("medium") == "Memory":
                found[name] = VolumeSource(has_own_space=True)
        return found

    def path_of(self, name: str) -> Path | None:
        """The volume's directory on the host, or None if it is not ready."""
        return self._volumes[name].path if name in self._ready else None

    def renew_at(self) -> float:
        return min((v.renew_at() for v in self._volumes.values()), default=math.inf)

    def over_limit(self) -> tuple[str, str] | None:
        """Find an emptyDir that exceeds its sizeLimit. Returns its name and limit. Slow: this scans directories."""
        for volume in self._context.pod["spec"].get("volumes") or ():
            made = self._volumes.get(volume["name"])
            limit = made.usage_limit() if made is not None else None
            if made is not None and limit is not None and disk_usage(made.path) > limit:
                return volume["name"], volume["emptyDir"]["sizeLimit"]
        return None

    def limited(self) -> bool:
        return any(v.usage_limit() is not None for v in self._volumes.values())

    def groups(self) -> list[int]:
        """The supplemental groups that the pod's PersistentVolumes ask for."""
        groups = (volume.group() for volume in self._volumes.values() if isinstance(volume, Claim))
        return sorted(group for group in groups if group is not None)

    async def mount_images(self, container: v1.Container, pull: Pull) -> None:
        """Pull and mount a container's image volumes. Raises ImageError, ImageMountError."""
        for name in dict.fromkeys(mount["name"] for mount in container.get("volumeMounts") or ()):
            if isinstance(volume := self._volumes.get(name), ImageVolume):
                await volume.mount(pull, self.disk)

    async def fill_from_image(self, container: v1.Container, image_id: str) -> None:
        """Copy the image's files into the container's empty volumes, if the pod asks for that. Raises ConfigError."""
        ready = {name: self._volumes[name] for name in self._ready}
        await fill_volumes(self._context, ready, container, image_id, self.disk)

    def image_ids(self) -> list[str]:
        return [each.image_id for each in self._volumes.values() if isinstance(each, ImageVolume) and each.image_id]

    def container_mounts(
        self, container: v1.Container, sources: Sources, others: Sequence[Mount] = ()
    ) -> tuple[Mount, ...]:
        """Prepare the volume mounts of a container, and append `others` to them. Blocks. Raises ConfigError,
        ImageMountError."""
        made = []
        variables = cache(lambda: environment(self._context.pod, container, sources))
        root_of = cache(self._mount_source)
        for index, mount in enumerate(container.get("volumeMounts") or ()):
            if mount["name"] not in self._ready:
                raise ConfigError(f'cannot find volume "{mount["name"]}" to mount into container "{container["name"]}"')
            volume = self._volumes[mount["name"]]
            if isinstance(volume, Claim) and volume.is_block:
                raise ConfigError(f"volume {mount['name']} has volumeMode Block, but is specified in volumeMounts")
            self._verify_source(mount["name"])
            host = root = root_of(mount["name"])
            part = wanted_subpath(mount, variables)
            if part:
                name = volume.volume_name if isinstance(volume, Claim) else mount["name"]
                mount_point = self._context.pod_dir / "volume-subpaths" / name / container["name"] / str(index)
                is_image = isinstance(volume, ImageVolume)
                try:
                    host = (
                        subpath.bind(root, part, mount_point, create=not is_image)
                        if self._context.mounts
                        else root / part
                    )
                    if self._context.mounts:
                        pod_paths.protect_kubelet_copy(mount_point, self._context.pod_dir.parent)
                except (VolumeError, OSError) as error:
                    # An OSError's file name is a part of the expanded path.
                    reason = (error.strerror if isinstance(error, OSError) else "") or error
                    cause = f"{mount.get('subPathExpr') or part!r}: {reason}"
                    if is_image:
                        raise ImageMountError(mount["name"], cause) from None
                    where = f'volumeMount "{mount["name"]}" of container "{container["name"]}"'
                    raise ConfigError(f"failed to prepare subPath for {where}: {cause}") from None
            path = mount["mountPath"]
            made.append(
                Mount(
                    container_path=path if path.startswith("/") else str(Path("/", path)),
                    host_path=str(host),
                    readonly=bool(mount.get("readOnly")) or volume.read_only,
                    propagation=mount.get("mountPropagation") or "None",
                    selinux_relabel=volume.managed,
                )
            )
        made += others
        if self._context.files:
            self._create_mount_points(container, made)
            if any(each["name"] == container["name"] for each in self._context.pod["spec"].get("containers") or ()):
                self._end_restores()
        return tuple(made)

    def _end_restores(self) -> None:
        for name, volume in list(self._volumes.items()):
            if isinstance(volume, Claim):
                try:
                    volume.end_restore()
                except OSError as error:
                    raise ConfigError(f'cannot protect volume "{name}": {error}') from None

    def container_devices(self, container: v1.Container) -> tuple[Device, ...]:
        """The block volumes of a container. Raises ConfigError."""
        made = []
        for device in (container.get("volumeDevices") or ()) if self._context.files else ():
            name = device["name"]
            volume = self._volumes.get(name)
            if name not in self._ready or not isinstance(volume, Claim):
                raise ConfigError(f'cannot find volume "{name}" to pass into container "{container["name"]}"')
            if not volume.is_block:
                raise ConfigError(f"volume {name} has volumeMode Filesystem, but is specified in volumeDevices")
            self._verify_source(name)
            made.append(Device(device["devicePath"], str(volume.path), "r" if volume.read_only else "mrw"))
        return tuple(made)

    def _verify_source(self, name: str) -> None:
        volume = self._volumes[name]
        if self._context.files and isinstance(volume, Claim | HostPath):
            try:
                volume.verify()
            except (VolumeError, OSError) as error:
                message = f'MountVolume.SetUp failed for volume "{name}" : {error}'
                raise MountLost(message) from None

    def _mount_source(self, name: str) -> Path:
        """Return the host path to mount. A volume that needs propagation gets a shared mount, except for a hostPath."""
        context, volume = self._context, self._volumes[name]
        if not context.mounts or isinstance(volume, HostPath) or name not in self._propagated:
            return volume.path
        try:
            return propagation.ensure_shared_mount(volume.path, context.pod_dir / "volume-shared" / name)
        except OSError as error:
            raise ConfigError(f'cannot prepare mount propagation for volume "{name}": {error}') from None

    def _create_mount_points(self, container: v1.Container, made: Sequence[Mount]) -> None:
        inside = nested.mount_points(made)
        for mount, outer in zip(container.get("volumeMounts") or (), made, strict=False):
            if isinstance(self._volumes[mount["name"]], FilesVolume):
                try:
                    for relative, source in inside.get(outer.container_path, ()):
                        nested.create_mount_point(outer, relative, source)
                except (VolumeError, OSError) as error:
                    raise ConfigError(f'cannot create a mount point in volume "{mount["name"]}": {error}') from None


def teardown(pod_dir: Path, may_mount: bool = True) -> None:
    """Unmount and remove a pod's folder. Raises OSError if something stays mounted."""
    if not exists(pod_dir):
        return
    if may_mount:
        mounts.unmount_below(pod_dir)
    remove(pod_dir)
