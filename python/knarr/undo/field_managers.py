"""Gives fields back to the managers that owned them before an entry. Pure.

Whoever changes a field becomes its owner, so the next server-side apply would conflict with the undo. Therefore a
second write, which changes no field, replaces `managedFields`. If an object still lists the undo's manager, the second
write is still due. A creation needs no second write, because the server keeps the managers that the request lists.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from knarr.client.protocol import Object
from knarr.kits.objects import at

MANAGER: Final = "knarr-undo"
_OWNERS: Final = ("f:metadata", "f:ownerReferences")

_Field = tuple[str, ...]
_Identity = tuple[str, ...]


def manager_names(item: Object | None) -> set[str]:
    return {entry.get("manager", "") for entry in at(item, "metadata", "managedFields") or ()}


def managers_at_creation(before: Object, body: Object, new_uids: Mapping[str, str]) -> list[Object]:
    """The managedFields with which a deleted object comes back.

    new_uids: maps old uids to new uids, for the owners that the object is created with.
    """
    subresources = ("", "scale", "status") if "status" in body else ("", "scale")
    entries = []
    for entry in at(before, "metadata", "managedFields") or ():
        if entry.get("manager") == MANAGER or entry.get("subresource", "") not in subresources:
            continue
        if at(entry, "fieldsV1", *_OWNERS) is None:
            entries.append(entry)
        elif fields := [new for field in _fields(entry) if (new := _with_new_owner(field, new_uids))]:
            entries.append(entry | {"fieldsV1": _tree(fields)})
    return entries


def _with_new_owner(field: _Field, new_uids: Mapping[str, str]) -> _Field | None:
    """Update the uid in the path of a managed field, if the field is part of an owner reference.

    managedFields identifies an owner reference by its uid. Returns None for a reference that the object does not have.
    """
    if field[:2] != _OWNERS:
        return field
    if len(field) == len(_OWNERS):
        return field if new_uids else None
    return next(((*_OWNERS, _owner_key(new), *field[3:]) for old, new in new_uids.items() if old in field[2]), None)


def _owner_key(uid: str) -> str:
    return "k:" + json.dumps({"uid": uid}, separators=(",", ":"))


def former_managers(before: Object, after: Object, written: Object) -> list[Object]:
    """The managedFields for an object that the undo has just written. For a newly created object, `after` is
    `before`.
    """
    old, new, current = map(_by_identity, (before, after, written))
    taken = {field for entry in current.values() if entry["manager"] == MANAGER for field in _fields(entry)}
    entries = []
    for identity, entry in (old | current).items():
        had, got, has = (_fields(each.get(identity)) for each in (old, new, current))
        if entry.get("subresource") != "status":
            has = (has - (got - had)) | (had - got) | (taken & had)
        if has and entry["manager"] != MANAGER:
            entries.append(entry | {"fieldsV1": _tree(has)})
    return entries


def _by_identity(item: Object) -> dict[_Identity, Object]:
    entries = at(item, "metadata", "managedFields") or ()
    return {_identity(entry): {"manager": ""} | entry for entry in entries}


def _identity(entry: Object) -> _Identity:
    version = entry.get("apiVersion", "") if entry.get("operation") == "Update" else ""
    return entry.get("manager", ""), entry.get("operation", ""), entry.get("subresource", ""), version


def _fields(entry: Object | None) -> set[_Field]:
    return set(_members(at(entry, "fieldsV1") or {}, ()))


def _members(tree: Object, path: _Field) -> Iterator[_Field]:
    """The members of a field set.

    In FieldsV1, {} marks a member. A field with children is a member only if it has the key `.`.
    """
    for name, children in tree.items():
        if children:
            yield from _members(children, (*path, name))
        else:
            yield path if name == "." else (*path, name)


def _tree(fields: Iterable[_Field]) -> Object:
    root: Object = {}
    members: set[_Field] = set()
    for field in sorted(fields):  # A parent sorts before its children.
        node = root
        for depth, name in enumerate(field):
            if field[:depth] in members:
                node["."] = {}
            node = node.setdefault(name, {})
        members.add(field)
    return root
