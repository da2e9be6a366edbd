"""The fields in which two versions of an object differ. Pure, and needs no schema, so it works for any kind."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from knarr.conventions.release_gate import GATE
from knarr.kits.objects import Object

_NOISY_METADATA: Final = frozenset({"managedFields", "resourceVersion", "generation", "uid", "creationTimestamp"})
LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
#: The merge keys of Kubernetes' lists. The first key that tells all items of a list apart is used.
_MERGE_KEYS: Final = ("mountPath", "devicePath", "containerPort", "name", "port", "type", "ip", "topologyKey", "key")
_PLAIN_KEY: Final = re.compile(r"[\w-]+", re.ASCII)


@dataclass(frozen=True, slots=True)
class FieldChange:
    """One field's old and new value. None means that the field is absent."""

    path: str  # such as `spec.containers[web].image`, `spec.ports[port=80]` or `data["app.conf"]`
    old: Any
    new: Any


def field_changes(before: Object | None, after: Object | None, *, status: bool = False) -> list[FieldChange]:
    """What differs, without the fields that the server keeps for itself. `status` includes the status.

    If the items of a list change places, the list is reported too, with the items' keys as its values.
    """
    return list(_compare("", without_noise(before or {}, status=status), without_noise(after or {}, status=status)))


def without_noise(item: Object, *, status: bool = False) -> Object:
    """A shallow copy of `item` without bookkeeping fields, which would only clutter a diff."""
    left_out = ("apiVersion", "kind") if status else ("apiVersion", "kind", "status")
    kept = {name: value for name, value in item.items() if name not in left_out}
    metadata = {name: value for name, value in item.get("metadata", {}).items() if name not in _NOISY_METADATA}
    annotations = dict(metadata.pop("annotations", None) or {})
    annotations.pop(LAST_APPLIED, None)
    annotations.pop(GATE, None)
    if annotations:
        metadata["annotations"] = annotations
    kept["metadata"] = metadata
    return kept


def _compare(path: str, old: Any, new: Any) -> Iterator[FieldChange]:
    if old == new and _same(old, new):  # `==` is much faster, and this is asked again at each level.
        return
    if (old or new) and isinstance(old, dict | None) and isinstance(new, dict | None):
        yield from _compare_objects(path, old or {}, new or {})
    elif (old or new) and isinstance(old, list | None) and isinstance(new, list | None):
        yield from _compare_lists(path, old, new)
    else:
        yield FieldChange(path, old, new)


def _same(old: Any, new: Any) -> bool:
    """Equality as in JSON, where `true` is not 1."""
    if isinstance(old, dict) and isinstance(new, dict):
        return old.keys() == new.keys() and all(_same(value, new[name]) for name, value in old.items())
    if isinstance(old, list) and isinstance(new, list):
        return len(old) == len(new) and all(map(_same, old, new, strict=True))
    return bool(old == new) and isinstance(old, bool) == isinstance(new, bool)


def _compare_objects(path: str, old: Object, new: Object) -> Iterator[FieldChange]:
    for name in old | new:
        step = f".{name}" if _PLAIN_KEY.fullmatch(name) else f"[{json.dumps(name, ensure_ascii=False)}]"
        yield from _compare((path + step).removeprefix("."), old.get(name), new.get(name))


def _compare_lists(path: str, old: list[Any] | None, new: list[Any] | None) -> Iterator[FieldChange]:
    old_items = old or []
    new_items = new or []
    if not all(isinstance(item, dict) for item in old_items + new_items):
        yield FieldChange(path, old, new)
    elif key := next((key for key in _MERGE_KEYS if _identifies(key, old_items) and _identifies(key, new_items)), ""):
        yield from _compare_by_key(path, key, old_items, new_items)
    else:
        yield from _compare_by_position(path, old_items, new_items)


def _identifies(key: str, items: list[Object]) -> bool:
    return len({str(item[key]) for item in items if isinstance(item.get(key), str | int)}) == len(items)


def _compare_by_key(path: str, key: str, old: list[Object], new: list[Object]) -> Iterator[FieldChange]:
    old_items = {str(item[key]): item for item in old}
    new_items = {str(item[key]): item for item in new}
    for name in old_items | new_items:
        item_path = f"{path}[{name}]" if key == "name" else f"{path}[{key}={name}]"
        if name in old_items and name in new_items:
            yield from _compare(item_path, old_items[name], new_items[name])
        else:
            yield FieldChange(item_path, old_items.get(name), new_items.get(name))
    if [name for name in old_items if name in new_items] != [name for name in new_items if name in old_items]:
        yield FieldChange(path, list(old_items), list(new_items))


def _compare_by_position(path: str, old: list[Object], new: list[Object]) -> Iterator[FieldChange]:
    """Compare two lists item by item.

    Equal items at the end are set aside first, so that one insertion does not shift all items after it.
    """
    old_count = len(old)
    new_count = len(new)
    while old_count and new_count and _same(old[old_count - 1], new[new_count - 1]):
        old_count -= 1
        new_count -= 1
    for index in range(max(old_count, new_count)):
        if index >= old_count:
            yield FieldChange(f"{path}[{index}]", None, new[index])
        elif index >= new_count:
            yield FieldChange(f"{path}[{index}]", old[index], None)
        else:
            yield from _compare(f"{path}[{index}]", old[index], new[index])
