"""The files that a service gets as copies: its secrets, its configs and small bind mounts."""

import re
import stat
from pathlib import Path
from typing import Final, NamedTuple

from knarr.compose.keys import Keys
from knarr.compose.names import without_empty
from knarr.compose.service import Service
from knarr.compose.variables import encode
from knarr.kits.objects import Object
from knarr.kits.system.bounded_read import TooLargeError, read_file

#: A ConfigMap or Secret holds 1 MiB.
COPIES_BYTES_MAX: Final = 1_000_000
_READABLE: Final = 0o444
_EXECUTABLE: Final = 0o111
_ROOT: Final = frozenset({"0", "root"})
_SECRETS: Final = "secrets"
_CONFIGS: Final = "configs"


class Copy(NamedTuple):
    target: str
    data: bytes
    mode: int
    is_private: bool


def read_copy(path: Path, target: str) -> Copy:
    """Read a file that is to be copied to `target` in the container. Raises OSError."""
    status = path.stat()
    data = read_file(path, 1 << 20)
    mode = stat.S_IMODE(status.st_mode) & 0o777
    is_private = not mode & stat.S_IROTH or ".env" in path.name or b"PRIVATE KEY" in data
    # The copy is owned by root. Make it readable by all users, so that the original's owner can still use it.
    if status.st_uid != 0:
        mode |= _READABLE | (_EXECUTABLE if mode & stat.S_IXUSR else 0)
    return Copy(target, data, mode, is_private)


def text_of(data: bytes) -> str | None:
    try:
        return None if b"\0" in data else data.decode()
    except UnicodeDecodeError:
        return None


def _may_read(keys: Keys, mode: int) -> bool:
    """Whether the service's `user` can read a root-owned file. A numeric user without a group is in the group root."""
    user, _, group = str(keys.values.get("user") or "root").partition(":")
    groups = {group or ("0" if user.isdecimal() else user), *map(str, keys.values.get("group_add") or ())}
    if user in _ROOT:
        return True
    return bool(mode & (stat.S_IRGRP if groups & _ROOT else stat.S_IROTH))


class Files:
    """One ConfigMap and one Secret, and a mount for each of their keys."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._copies: dict[str, Copy] = {}
        self._bytes = 0
        for section in (_SECRETS, _CONFIGS):
            for use in service.keys.items(section, "source"):
                self._add_declared(section, use)

    def has_room_for(self, copy: Copy) -> bool:
        return self._bytes + len(copy.data) <= COPIES_BYTES_MAX

    def add(self, copy: Copy) -> None:
        key = re.sub(r"[^-._a-zA-Z0-9]|^\.(?=\.)", "_", Path(copy.target).name)[:200]
        while key in self._copies:
            key = f"{len(self._copies)}-{key}"
        self._copies[key] = copy
        self._bytes += len(copy.data)

    def _add_declared(self, section: str, use: Keys) -> None:
        name = use.get("source")
        directory = "/run/secrets" if section == _SECRETS else "/"
        source = self._service.context.top.section(section).section(name)
        copy = self._read_source(source, str(Path(directory, use.get("target", name))))
        if copy is None:
            use.skip_rest()
            return
        mode = use.get("mode", copy.mode)
        mode = (int(mode, 8) if isinstance(mode, str) else mode) & 0o777
        # Keep the file's own read and execute bits, because Docker mounts the original file with its permissions.
        if source.get("file"):
            mode |= copy.mode & (_READABLE | _EXECUTABLE)
        for key in ("uid", "gid"):
            if use.get(key, "0") != "0":
                use.warn(key, "has no effect; the file belongs to root, and all users of the container can read it")
                mode |= _READABLE
        if not _may_read(self._service.keys, mode):
            problem = f"belongs to root and has the mode {mode:04o}, so the service's user cannot read it"
            use.warn("", f"{problem}; set `mode: 0444`")
        if not self.has_room_for(copy):
            use.refuse("", "the service's secrets and configs are larger than 1 MB", "use a bind mount")
        self.add(copy._replace(mode=mode, is_private=copy.is_private or section == _SECRETS))

    def _read_source(self, source: Keys, target: str) -> Copy | None:
        project = self._service.context.project
        source.get("name")  # Only mark the key as read, because the name matters only to other projects.
        if file := source.get("file"):
            try:
                return read_copy(Path(file), target)
            except OSError as error:
                hint = "use a bind mount" if isinstance(error, TooLargeError) else "name a file that you can read"
                source.refuse("file", f"{file}: {error.strerror}", hint)
                return None
        if variable := source.get("environment"):
            source.get("content")  # Some releases of Compose repeat the value here.
            if (value := (project.variables or {}).get(variable)) is None:
                source.refuse("environment", f"{variable} is not set", "set it in .env; sudo drops your variables")
                return None
            return Copy(target, value.encode(), _READABLE, is_private=True)
        content = source.get("content", "")
        return Copy(target, content.encode(), _READABLE, is_private=content not in project.written_configs)

    def _group(self, is_private: bool) -> dict[str, Copy]:
        return {key: copy for key, copy in self._copies.items() if copy.is_private == is_private}

    def objects(self) -> list[Object]:
        objects = []
        for is_private, kind, suffix in ((False, "ConfigMap", _CONFIGS), (True, "Secret", _SECRETS)):
            copies = self._group(is_private)
            texts = {key: text for key, copy in copies.items() if (text := text_of(copy.data)) is not None}
            binaries = {key: encode(copy.data) for key, copy in copies.items() if key not in texts}
            fields = ("stringData", "data") if is_private else ("data", "binaryData")
            if content := without_empty(**dict(zip(fields, (texts, binaries), strict=True))):
                objects.append(self._service.new_object(kind, suffix, **content))
        return objects

    def volumes(self) -> list[Object]:
        def items(is_private: bool) -> list[Object]:
            return [{"key": key, "path": key, "mode": copy.mode} for key, copy in self._group(is_private).items()]

        name = self._service.name
        volumes: list[Object] = []
        if configs := items(is_private=False):
            volumes.append({"name": _CONFIGS, "configMap": {"name": f"{name}-{_CONFIGS}", "items": configs}})
        if secrets := items(is_private=True):
            volumes.append({"name": _SECRETS, "secret": {"secretName": f"{name}-{_SECRETS}", "items": secrets}})
        return volumes

    def mounts(self) -> list[Object]:
        return [
            {"name": _SECRETS if copy.is_private else _CONFIGS, "mountPath": copy.target, "subPath": key}
            | {"readOnly": True}
            for key, copy in self._copies.items()
        ]
