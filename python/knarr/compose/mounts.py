"""The volumes of a service: claims, directories of the host, and memory."""

import os
import re
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Final

from knarr.compose.container import binary_quantity
from knarr.compose.files import Files, read_copy, text_of
from knarr.compose.keys import Keys
from knarr.compose.names import new_object, object_name, without_empty
from knarr.compose.service import Service
from knarr.compose.unsupported import DEVICE_WAY, OWN_CLAIM_WAY
from knarr.kits.objects import Object
from knarr.kits.system.presence import is_dir, is_file

#: The size that a claim requests, because Compose specifies none. A local volume may grow beyond this size.
CLAIM_SIZE: Final = "2Gi"
#: Every node has these paths, so a service that mounts them can run anywhere.
_SYSTEM_PATHS: Final = (
    *("/dev", "/proc", "/sys", "/run", "/var/run", "/var/log", "/lib/modules", "/usr/src", "/usr/share/zoneinfo"),
    *("/etc/localtime", "/etc/timezone", "/etc/passwd", "/etc/group", "/etc/machine-id", "/etc/os-release"),
    "/etc/ssl/certs",
)
#: An image's VOLUME at these paths holds nothing that a new container needs, so it is left to the runtime.
TEMPORARY_PATH: Final = re.compile(r"(/var)?/(tmp|run(/.*)?)")
_PROPAGATIONS: Final = {"rprivate": "", "private": "", "rslave": "HostToContainer", "rshared": "Bidirectional"}
_SIZE_SHIFTS: Final = {"": 0, "k": 10, "m": 20, "g": 30}


class Mounts:
    def __init__(self, service: Service, replicas: int) -> None:
        self._service = service
        self._replicas = replicas
        self.files = Files(service)
        self._volumes: dict[str, Object] = {}
        self._mounts: dict[str, Object] = {}  # by their path in the container
        self.filled: list[str] = []  # the volumes that start with the image's files
        self.claims: list[str] = []
        self.inodes: list[str] = []  # the inodes of the mounted files of this machine
        self.needs_this_machine = False
        self.has_writable_data = False
        self._kept_paths: list[str] = []  # the image's VOLUMEs that have got a claim
        owners = list(_owners_of(service))
        for owner, is_read_only in owners:
            for volume in owner.keys.items("volumes", "target"):
                self._add(owner, volume, is_read_only)
        self._add_memory()
        self._add_devices()
        self._has_own_data = self.has_writable_data
        for owner, is_read_only in owners:
            self._add_image_volumes(owner, is_read_only)

    def warn_of_downtime(self, *, stops_first: bool) -> None:
        """Warn that an update interrupts the service.

        Warns only if the image's VOLUME causes the downtime, because the Compose file does not show that cause.
        stops_first: whether the service has ports, and stops before its successor starts.
        """
        keys = self._service.keys
        is_chosen = (keys.values.get("deploy") or {}).get("update_config", {}).get("order")
        if stops_first and self._kept_paths and not self._has_own_data and not is_chosen:
            keys.warn(
                "",
                f"its image has the VOLUME {', '.join(self._kept_paths)}, so it stays on one node, and stops before"
                " its new version starts. List that under `volumes` to confirm it. If two versions can share those"
                " files, which no database can, set `deploy.update_config.order: start-first`",
            )

    def volumes(self) -> list[Object]:
        return [*({"name": name} | source for name, source in self._volumes.items()), *self.files.volumes()]

    def mounts(self) -> list[Object]:
        """The container's mounts.

        Outer directories come first. A secret or config replaces a volume at the same path.
        """
        mounts = self._mounts | {each["mountPath"]: each for each in self.files.mounts()}
        return [mounts[path] for path in sorted(mounts, key=PurePosixPath)]

    def _mount(self, name: str, source: Object, target: str, **options: object) -> str:
        """Mount `source` at `target`. Returns the volume's name, which differs from `name` if `name` is taken."""
        name = object_name(name)
        while name in ("configs", "secrets") or self._volumes.setdefault(name, source) != source:
            name = object_name(f"{len(self._volumes)}-{name}")
        target = str(PurePosixPath("/", target))
        self._mounts[target] = {"name": name, "mountPath": target} | without_empty(**options)
        return name

    def _add(self, owner: Service, volume: Keys, is_read_only: bool) -> None:
        target = volume.get("target")
        is_read_only |= volume.get("read_only", False)
        match volume.get("type"):
            case "volume":
                self._add_volume(owner, volume, target, is_read_only)
            case "bind":
                self._add_bind(volume, target, is_read_only)
            case "tmpfs":
                options = volume.section("tmpfs")
                if options.get("mode", 0o1777) != 0o1777:
                    options.warn("mode", "has no effect; all users of the container can write there")
                self._add_tmpfs(target, options.get("size", 0), is_read_only)
            case other:
                volume.refuse("type", f"{other} is not supported", "use a named volume or a bind mount")
                volume.skip_rest()

    def _add_volume(self, owner: Service, volume: Keys, target: str, is_read_only: bool) -> None:
        options = volume.section("volume")
        volume.section("bind").get("selinux")  # `:z` needs no action: a claim gets the pod's SELinux label.
        part = options.get("subpath")
        named = volume.get("source")
        if not named and self._replicas > 1:
            volume.warn("", "each replica has a directory of its own, which is deleted with its pod")
            name = target
            source: Object = {"emptyDir": {}}
        else:
            # As with Docker Compose, an anonymous volume outlasts the replacement of its container.
            name = self._named_claim(named) if named else self._claim(f"{owner.title}{target}", volume)
            source = {"persistentVolumeClaim": {"claimName": name}}
            self.claims.append(name)
            self.has_writable_data |= not is_read_only
        name = self._mount(name, source, target, readOnly=is_read_only, subPath=part)
        if not options.get("nocopy") and not part and name not in self.filled:
            self.filled.append(name)

    def _add_image_volumes(self, owner: Service, is_read_only: bool) -> None:
        """Add the image's volumes.

        As with Docker, only a mount at the very same path replaces such a volume. A mount above or below it does not.
        """
        known = owner.context.target.images.get(owner.title)
        taken = {each["mountPath"] for each in self.mounts()}
        if owner.title != self._service.title:  # `volumes_from` does not pass on a tmpfs.
            taken |= {each.partition(":")[0] for each in owner.keys.get("tmpfs", ())}
        for path in known.config.volumes if known and known.config else ():
            if path in taken or TEMPORARY_PATH.fullmatch(path):
                continue
            if self._replicas > 1 and owner.title == self._service.title:
                text = f"each replica has a directory of its own for its image's VOLUME {path}, deleted with its pod"
                owner.keys.warn("", text)
                self.filled.append(self._mount(path, {"emptyDir": {}}, path))
                continue
            claim = self._claim(self._image_claim_title(owner, path), owner.keys)
            self.claims.append(claim)
            self.has_writable_data |= not is_read_only
            self._kept_paths.append(path)
            source = {"persistentVolumeClaim": {"claimName": claim}}
            self.filled.append(self._mount(claim, source, path, readOnly=is_read_only))

    def _image_claim_title(self, owner: Service, path: str) -> str:
        """The title of the claim for an image's volume.

        An anonymous volume at this path gets the same title, so adding the path to `volumes` changes nothing. If a
        named volume already has that title, `-image` is appended.
        """
        context = owner.context
        declared = context.top.section("volumes").values
        names = (str((each or {}).get("name", key)) for key, each in declared.items())
        taken = {object_name(name.removeprefix(f"{context.project.name}_")) for name in names}
        title = f"{owner.title}{path}"
        return f"{title}-image" if object_name(title) in taken else title

    def _named_claim(self, key: str) -> str:
        context = self._service.context
        declared = context.top.section("volumes").section(key)
        name = declared.get("name", key)
        if declared.get("external"):
            declared.skip_rest()
            context.external_claims.add(object_name(name))
            return object_name(name)
        if declared.get("driver", "local") != "local":
            declared.refuse("driver", "only `local` is supported", OWN_CLAIM_WAY)
        if declared.get("labels"):
            declared.warn("labels", "has no effect")
        return self._claim(name.removeprefix(f"{context.project.name}_"), declared)

    def _claim(self, title: str, keys: Keys) -> str:
        context = self._service.context
        name = object_name(title)
        if (other := context.claim_sources.setdefault(name, title)) != title:
            keys.refuse("", f"its claim would have the same name as that of {other}: {name}", "rename one of them")
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": CLAIM_SIZE}}}
        context.claims[name] = new_object("PersistentVolumeClaim", name, context.labels, spec=spec)
        return name

    def _add_bind(self, volume: Keys, target: str, is_read_only: bool) -> None:
        path = Path(os.path.normpath(volume.get("source")))
        options = volume.section("bind")
        may_create = "bind" in volume.values and options.get("create_host_path", True)
        propagation = _PROPAGATIONS.get(options.get("propagation", "rprivate"))
        if propagation is None or (propagation == "Bidirectional" and not self._service.keys.get("privileged")):
            options.refuse("propagation", "is not supported", "use rslave, or rshared with `privileged: true`")
        if path.name in ("docker.sock", "podman.sock"):
            way = "remove the service or the mount. `x-knarr` replaces a proxy that reads labels"
            volume.refuse("", f"{path} would not show this project's containers, which Docker does not run", way)
            options.skip_rest()
            return
        is_system = any(path.is_relative_to(each) for each in _SYSTEM_PATHS)
        if not is_system and self._copy_file(volume, path, target, is_read_only):
            options.get("selinux")  # No action is needed: a copy gets the pod's SELinux label.
            return
        if options.get("selinux"):
            options.warn("selinux", "has no effect; on a host with SELinux, label the directory yourself")
        source = {"path": str(path)}
        if not is_system:
            source |= self._host_path_type(volume, path, may_create)
            if source.get("type") == "File" and self._service.context.target.node:
                self.inodes.append(str(path.stat().st_ino))
            self.needs_this_machine = True
            self.has_writable_data |= not is_read_only
        name = path.name or "root"
        self._mount(name, {"hostPath": source}, target, readOnly=is_read_only, mountPropagation=propagation)

    def _copy_file(self, volume: Keys, path: Path, target: str, is_read_only: bool) -> bool:
        """Replace the bind mount of a small file with a copy of the file. Returns whether it was copied.

        A writable mount is copied only if the file is text and this machine is not a node.
        """
        if not is_read_only and self._service.context.target.node:
            return False
        try:
            copy = read_copy(path, target) if is_file(path) else None
        except OSError:
            return False
        if copy is None or not self.files.has_room_for(copy) or not (is_read_only or text_of(copy.data)):
            return False
        if not is_read_only:
            volume.warn("", "becomes a read-only copy. Add `:ro` to confirm that")
        self.files.add(copy)
        return True

    def _host_path_type(self, volume: Keys, path: Path, may_create: bool) -> dict[str, str]:
        target = self._service.context.target
        if not target.is_known:
            volume.warn("", f"{path} must exist on the node that runs the pod; add a nodeSelector, or use a volume")
        elif not target.node:
            way = "run the command on a node, use a named volume, or copy the files into the image"
            volume.refuse("", f"{path} is on this machine, which is not among the nodes that you can list", way)
        if os.path.exists(path):
            return {"type": "Directory"} if is_dir(path) else {"type": "File"} if is_file(path) else {}
        if not may_create and target.is_known:
            volume.refuse("", f"{path} does not exist", "create it")
        elif target.is_known:
            volume.warn("", f"{path} does not exist, so it is created as an empty directory")
        return {"type": "DirectoryOrCreate" if may_create else "Directory"}

    def _add_tmpfs(self, target: str, size: str | int, is_read_only: bool = False) -> None:
        source = without_empty(medium="Memory", sizeLimit=int(size) > 0 and binary_quantity(size))
        self._mount(f"tmpfs{target}", {"emptyDir": source}, target, readOnly=is_read_only)

    def _add_memory(self) -> None:
        keys = self._service.keys
        for each in keys.get("tmpfs", ()):
            target, _, text = each.partition(":")
            options = text.split(",")
            size = 0
            for option in options:
                if given := re.fullmatch(r"size=([0-9]+)([kmg]?)b?", option.lower()):
                    size = int(given[1]) << _SIZE_SHIFTS[given[2]]
                elif option not in ("", "ro", "rw", "exec", "mode=1777"):
                    keys.warn("tmpfs", f"{option} has no effect; all users can write and run files in {target}")
            self._add_tmpfs(target, size, "ro" in options)
        if size := keys.get("shm_size"):
            self._add_tmpfs("/dev/shm", size)

    def _add_devices(self) -> None:
        """Add the service's devices.

        A privileged container has all devices of its node, and any other container has none.
        """
        keys = self._service.keys
        for device in keys.get("devices", ()):
            source, target = device.split(":")[:2] if isinstance(device, str) else (device["source"], device["target"])
            if not keys.get("privileged") or not source.startswith("/"):
                keys.refuse("devices", f"{source} needs a device plugin", f"set `privileged: true`, or {DEVICE_WAY}")
            self._mount(source, {"hostPath": {"path": source}}, target)


def _owners_of(service: Service, is_read_only: bool = False) -> Iterator[tuple[Service, bool]]:
    """The services whose volumes `service` gets, ending with `service` itself.

    Each comes with a flag: whether `volumes_from` makes its volumes read-only.
    """
    for each in service.keys.get("volumes_from", ()):
        title, _, mode = each.partition(":")
        if title in service.context.top.section("services").values:
            yield from _owners_of(Service(service.context, title), is_read_only or mode == "ro")
        else:
            service.keys.refuse("volumes_from", f"{each} is not a service of this project", "mount a named volume")
    yield service, is_read_only
