"""Finds the files and mounts that a container loses. diagnosis/data_losses.py checks the paths with persistent data."""

import posixpath
from collections.abc import Callable, Collection, Iterator
from typing import Final

from knarr.client.protocol import Object
from knarr.diagnosis.data_losses import is_bound_to_host
from knarr.diagnosis.data_table import DataRow, mounts_of
from knarr.diagnosis.sub_paths import sub_path
from knarr.kits.objects import at

_FILE_SOURCES: Final = {"configMap": "ConfigMap", "secret": "Secret", "downwardAPI": ""}
_MOUNT_OPTIONS: Final = ("mountPropagation", "recursiveReadOnly")

KeysOf = Callable[[str, str], Collection[str]]
"""The keys of a ConfigMap or Secret, by its kind and name."""


def lost_files(
    old: Object, former: Object, new: Object, container: Object, keys: tuple[KeysOf, KeysOf]
) -> Iterator[str]:
    """The projected files that are gone or have another mode. old, new: the pod specs before and after."""
    present = _files(new, container, keys[1])
    for path, mode in sorted(_files(old, former, keys[0]).items()):
        if path not in present:
            yield f"no longer has the file {path}"
        elif present[path] != mode:
            yield f"has the file {path} with another mode"


def _volumes(spec: Object) -> dict[str, Object]:
    return {each["name"]: each for each in spec.get("volumes") or ()}


def _files(spec: Object, container: Object, keys_of: KeysOf) -> dict[str, int | None]:
    """The modes of a container's mounted files, by path. An inner mount hides the files of an outer mount."""
    volumes = _volumes(spec)
    found: dict[str, int | None] = {}
    for point, mount in sorted(mounts_of(container).items()):
        found = {path: mode for path, mode in found.items() if not _is_within(path, point)}
        part = posixpath.normpath(posixpath.join("/", sub_path(container, mount)))
        for name, mode in _files_of_volume(volumes.get(mount["name"], {}), keys_of):
            if _is_within(path := posixpath.normpath(f"/{name}"), part):
                found[posixpath.normpath(posixpath.join(point, posixpath.relpath(path, part)))] = mode
    return found


def _is_within(path: str, directory: str) -> bool:
    return path == directory or path.startswith(directory.rstrip("/") + "/")


def _files_of_volume(volume: Object, keys_of: KeysOf) -> Iterator[tuple[str, int | None]]:
    for holder in (volume, *(at(volume, "projected", "sources") or ())):
        for field, source in holder.items():
            if field not in _FILE_SOURCES:
                # The source is a token or a bundle of certificates.
                if isinstance(source, dict) and holder is not volume:
                    yield source.get("path", field), None
                continue
            mode = source.get("defaultMode", at(volume, "projected", "defaultMode"))
            kind, name = _FILE_SOURCES[field], source.get("secretName") or source.get("name", "")
            items = source.get("items") or ()
            keys = keys_of(kind, name) if kind and (source.get("optional") or not items) else None
            for item in items or ({"key": key, "path": key} for key in keys or ()):
                if keys is None or item["key"] in keys:
                    yield item["path"], item.get("mode", mode)


def changed_mounts(old: Object, former: Object, new: Object, container: Object) -> Iterator[str]:
    """The paths whose mount is gone or has changed.

    For persistent volumes and projected files, only the mount options are compared here.
    """
    earlier, volumes, mounts = _volumes(old), _volumes(new), mounts_of(container)
    for path, mount in mounts_of(former).items():
        volume = earlier.get(mount["name"])
        present = mounts.get(path)
        if present and any((mount.get(each) or "None") != (present.get(each) or "None") for each in _MOUNT_OPTIONS):
            yield path
        elif _is_lasting(volume) or (volume or {}).keys() & {*_FILE_SOURCES, "projected"}:
            continue
        elif present is None or (present.get("readOnly") and not mount.get("readOnly")):
            yield path
        elif "emptyDir" in (volume or {}) and _is_lasting(volumes.get(present["name"])):
            continue
        elif _source(volume, former, mount) != _source(volumes.get(present["name"]), container, present):
            yield path


def _is_lasting(volume: Object | None) -> bool:
    """Whether a volume outlasts its pod. None stands for a claim from a StatefulSet's volumeClaimTemplates."""
    if volume is None or "persistentVolumeClaim" in volume:
        return True
    directory = at(volume, "hostPath", "path")
    return bool(directory) and is_bound_to_host(DataRow(source="host", directory=directory))


def _source(volume: Object | None, container: Object, mount: Object) -> tuple[Object, str]:
    fields = {key: value for key, value in (volume or {}).items() if key != "name"}
    if "emptyDir" in fields:  # Ignore its sizeLimit, which unprobed.py checks along with the other limits.
        fields["emptyDir"] = at(fields, "emptyDir", "medium") or ""
    return fields, sub_path(container, mount)
