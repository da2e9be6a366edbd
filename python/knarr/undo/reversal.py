"""Takes one edit out of an object, and leaves later edits in it: a three-way merge. Pure, and needs no schema.

before the edit   after it    live        result
a                 a           anything    live: the edit did not touch it
a                 b           b           a
a                 b           a           a: it is undone already
a                 b           c           a conflict, unless the parts of a, b and c can be merged
"""

import json
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from knarr.client.built_in_groups import BUILT_IN_GROUPS
from knarr.client.protocol import Object
from knarr.conventions.release_gate import GATE, current_gate
from knarr.kits.objects import annotations_of, at

LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
#: The server or a controller increments these annotations.
COUNTERS: Final = ("deployment.kubernetes.io/revision", "deprecated.daemonset.template.generation")
_EDITABLE_METADATA: Final = ("labels", "annotations", "finalizers", "ownerReferences")
#: The fields that identify the items of a list, by the list's name. Other lists of objects are merged by `name`.
#: An empty tuple means that the list is a set.
_MERGE_KEYS: Final[dict[str, tuple[tuple[str, ...], ...]]] = {
    "finalizers": ((),),
    "hostAliases": (("ip",),),
    "ownerReferences": (("uid",),),
    "ports": (("containerPort", "protocol"), ("port", "protocol"), ("name",)),
    "subjects": (("name", "kind", "namespace"),),
    "taints": (("key", "effect"),),
    "tolerations": ((),),
    "topologySpreadConstraints": (("topologyKey", "whenUnsatisfiable"),),
    "volumeDevices": (("devicePath",),),
    "volumeMounts": (("mountPath",),),
}


class Item(NamedTuple):
    """A step of a path that selects an item of a list."""

    fields: tuple[str, ...]
    identity: str


Path = tuple[str | Item, ...]


class Reversal(NamedTuple):
    result: Object  # Where there is a conflict, the result has the value from before the edit.
    conflicts: list[Path]


def reverse(before: Object, after: Object, live: Object) -> Reversal:
    """`live` without the edit that turned `before` into `after`. The arguments are not changed."""
    conflicts: list[Path] = []
    merged = _merge((), editable(before), editable(after), editable(live), conflicts)
    metadata = {name: value for name, value in live["metadata"].items() if name not in _EDITABLE_METADATA}
    metadata |= merged.get("metadata") or {}
    annotations = {name: text for name, text in annotations_of(live).items() if name in COUNTERS}
    applied = _reverse_last_applied(*(annotations_of(each).get(LAST_APPLIED) for each in (before, after, live)))
    if applied is not None:
        annotations[LAST_APPLIED] = applied
    if gate := _gate_for(at(merged, "spec", "template"), before, live):
        annotations[GATE] = gate
    if annotations:
        metadata["annotations"] = (metadata.get("annotations") or {}) | annotations
    fixed = {name: live[name] for name in ("apiVersion", "kind", "status") if name in live}
    if live.get("apiVersion", "").rpartition("/")[0] not in BUILT_IN_GROUPS:
        # Merge the status too, because an edit can change it if the kind has no status subresource.
        fixed["status"] = _merge(("status",), before.get("status"), after.get("status"), live.get("status"), conflicts)
        fixed = {name: value for name, value in fixed.items() if value is not None}
    return Reversal(fixed | merged | {"metadata": metadata}, conflicts)


def editable(item: Object) -> Object:
    """The part of an object that is merged field by field."""
    metadata = {name: item["metadata"].get(name) for name in _EDITABLE_METADATA}
    left_out = (LAST_APPLIED, GATE, *COUNTERS)
    metadata["annotations"] = {name: text for name, text in annotations_of(item).items() if name not in left_out}
    content = {name: value for name, value in item.items() if name not in ("apiVersion", "kind", "status")}
    return content | {"metadata": {name: value for name, value in metadata.items() if value}}


def merge_patch(old: Object, new: Object) -> Object:
    """The JSON merge patch that turns one object into another."""
    patch: Object = dict.fromkeys(old.keys() - new.keys())
    for name, value in new.items():
        if isinstance(value, dict) and isinstance(old.get(name), dict):
            if inner := merge_patch(old[name], value):
                patch[name] = inner
        elif value != old.get(name):
            patch[name] = value
    return patch


def value_at(item: Any, path: Path) -> Any:
    """The value at a conflict's path, or None."""
    for step in path:
        if isinstance(step, Item):
            item = (_by_identity(item, step.fields) or {}).get(step.identity) if isinstance(item, list) else None
        else:
            item = item.get(step) if isinstance(item, dict) else None
    return item


def path_text(path: Path) -> str:
    """A path as text, such as `spec.containers[web].image`."""
    parts = []
    for step in path:
        if isinstance(step, Item):
            parts.append(f"[{step.identity}]")
        else:
            parts.append(f".{step}" if step.replace("-", "_").isidentifier() else f"[{json.dumps(step)}]")
    return "".join(parts).removeprefix(".")


def _gate_for(template: Object | None, before: Object, live: Object) -> str | None:
    """The release gate annotation that belongs to a pod template, if any.

    A gate is valid for only one template, and a controller removes the gate after the rollout. So the annotation is not
    merged like an edit, and never conflicts.
    """
    if template == at(live, "spec", "template"):
        return annotations_of(live).get(GATE)
    return current_gate(annotations_of(before), template)


def _reverse_last_applied(before: str | None, after: str | None, live: str | None) -> str | None:
    """Take the edit out of the last applied configuration too, because the next client-side apply compares with it.

    If a later apply conflicts, the annotation stays as that apply wrote it.
    """
    if live == after:
        return before
    if before in (after, live) or before is None or after is None or live is None:
        return live
    conflicts: list[Path] = []
    try:
        merged = _merge((), json.loads(before), json.loads(after), json.loads(live), conflicts)
    except ValueError:
        return live
    if conflicts or merged == json.loads(live):
        return live
    return json.dumps(merged, sort_keys=True, separators=(",", ":")) + "\n"


def _merge(path: Path, before: Any, after: Any, live: Any, conflicts: list[Path]) -> Any:
    """Reverse an edit of one value. None stands for an absent value."""
    if before in (after, live):
        return live
    if live == after:
        return before
    present = [each for each in (before, after, live) if each is not None]
    merged: Any = None
    if all(isinstance(each, dict) for each in present) and _has_separate_fields(path, before, after, live):
        merged = _merge_objects(path, before or {}, after or {}, live or {}, conflicts)
    elif all(isinstance(each, list) for each in present):
        merged = _merge_lists(path, before or [], after or [], live or [], conflicts)
    if merged is None:
        conflicts.append(path)
        return before
    return merged if merged or before is not None else None


def _has_separate_fields(path: Path, before: Object | None, after: Object | None, live: Object | None) -> bool:
    """Whether an object may be merged field by field. If so, a missing version of the object counts as empty.

    Such a merge is fine for labels. For a probe or a container, a partial merge is worse than a conflict.
    """
    if None not in (before, after, live):
        return True
    if path and isinstance(path[-1], Item):
        return False
    values = [value for each in (before, after, live) for value in (each or {}).values()]
    return before is None or all(isinstance(value, str) for value in values)


def _merge_objects(path: Path, before: Object, after: Object, live: Object, conflicts: list[Path]) -> Object:
    merged = dict(live)
    for name in before | after:
        value = _merge((*path, name), before.get(name), after.get(name), live.get(name), conflicts)
        if value is not None:
            merged[name] = value
        elif live.get(name) is not None:
            del merged[name]
    return merged


def _merge_lists(
    path: Path, before: list[Any], after: list[Any], live: list[Any], conflicts: list[Path]
) -> list[Any] | None:
    """Merge lists item by item.

    Returns None if the items have no identity, or if both the edit and a later change reordered them.
    """
    for fields in _MERGE_KEYS.get(str(path[-1]) if path else "", (("name",),)):
        old, new, current = (_by_identity(each, fields) for each in (before, after, live))
        if old is None or new is None or current is None:
            continue
        if (order := _merge_order(list(old), list(new), list(current))) is None:
            return None
        items = (
            _merge((*path, Item(fields, name)), old.get(name), new.get(name), current.get(name), conflicts)
            for name in order
        )
        return [item for item in items if item is not None]
    return None


def _by_identity(items: Sequence[Any], fields: tuple[str, ...]) -> dict[str, Any] | None:
    """The items by their identity; None unless the fields tell all items apart."""
    if not fields:
        found = {json.dumps(item, sort_keys=True): item for item in items}
    elif all(isinstance(item, dict) and fields[0] in item for item in items):
        found = {"/".join(str(item[name]) for name in fields if name in item): item for item in items}
    else:
        return None
    return found if len(found) == len(items) else None


def _merge_order(before: list[str], after: list[str], live: list[str]) -> list[str] | None:
    """The order of all items. A restored item is placed after its former predecessor."""
    common = set(before) & set(after) & set(live)
    old, new, current = ([name for name in each if name in common] for each in (before, after, live))
    order = list(live)
    if old not in (new, current):
        if current != new:
            return None
        former = iter(old)
        order = [next(former) if name in common else name for name in live]
    for index, name in enumerate(before):
        if name not in order:
            order.insert(order.index(before[index - 1]) + 1 if index else 0, name)
    return order
