"""Applies patches without a server, for `patch --local` and `patch --dry-run=client`.

Sources: RFC 6902 and RFC 7396; apimachinery `strategicpatch/patch.go`. The server's own implementation is in the core.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from knarr.kubectl.apply.create_patch import same
from knarr.kubectl.apply.patch_schema import Rule, Schema
from knarr.kubectl.errors import CommandError

Object = dict[str, Any]

_ORDER: Final = "$setElementOrder/"
_DELETE: Final = "$deleteFromPrimitiveList/"


def merged(item: Any, patch: Any) -> Any:
    """With a JSON merge patch."""
    if not isinstance(patch, dict):
        return patch
    result = dict(item) if isinstance(item, dict) else {}
    for name, value in patch.items():
        if value is None:
            result.pop(name, None)
        else:
            result[name] = merged(result.get(name), value)
    return result


# ---- JSON patches ----


def edited(item: Any, operations: list[Object]) -> Any:
    """With a JSON patch. Raises CommandError."""
    whole = {"": item}
    for operation in operations:
        how, path = operation.get("op"), operation.get("path", "")
        match how:
            case "add" | "replace" | "remove" | "test":
                value = operation.get("value")
            case "move" | "copy":
                value = _at(whole, operation["from"], lambda parent, key: parent[key])
                if how == "move":
                    whole = _changed(whole, operation["from"], "remove", None)
                how = "add"
            case _:
                raise CommandError(f"Unexpected kind: {how}")
        whole = _changed(whole, path, how, value)
    return whole[""]


def _at(whole: Any, path: str, read: Callable[[Any, Any], Any]) -> Any:
    """Call `read` with the parent and the key of a path such as /spec/ports/0."""
    *names, last = [name.replace("~1", "/").replace("~0", "~") for name in path.split("/")]
    parent = whole
    try:
        for name in names:
            parent = parent[int(name) if isinstance(parent, list) else name]
        return read(parent, (len(parent) if last == "-" else int(last)) if isinstance(parent, list) else last)
    except (KeyError, IndexError, ValueError, TypeError):
        raise CommandError(f"Object to be patched is missing field ({path})") from None


def _changed(whole: Any, path: str, how: str, value: Any) -> Any:
    def change(parent: Any, key: Any) -> None:
        if how == "test":
            if not same(parent.get(key) if isinstance(parent, dict) else parent[key], value):
                raise CommandError(f"testing path {path} failed")
        elif how == "remove":
            del parent[key]
        elif how == "add" and isinstance(parent, list):
            parent.insert(key, value)
        else:
            if how == "replace":
                parent[key]  # it must exist
            parent[key] = value

    whole = _copy(whole)
    _at(whole, path, change)
    return whole


def _copy(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _copy(each) for name, each in value.items()}
    return [_copy(each) for each in value] if isinstance(value, list) else value


# ---- strategic merge patches ----


def strategically(schema: Schema, item: Object, patch: Object) -> Object:
    """With a strategic merge patch. Raises CommandError."""
    if "$patch" in patch:
        return (
            {name: value for name, value in patch.items() if name != "$patch"} if patch["$patch"] == "replace" else {}
        )
    kept = patch.get("$retainKeys")
    result = {name: value for name, value in item.items() if kept is None or name in kept}
    for name in dict.fromkeys(name.removeprefix(_ORDER).removeprefix(_DELETE) for name in patch):
        value, have = patch.get(name), result.get(name)
        if name == "$retainKeys":
            continue
        if name in patch and value is None:
            result.pop(name, None)
        elif isinstance(value, dict) and isinstance(have, dict):
            inner, rule = schema.field(name)
            result[name] = value if rule.strategy == "replace" else strategically(inner, have, value)
        elif isinstance(have, list) and (value is None or isinstance(value, list)):
            inner, rule = schema.field(name)
            gone = patch.get(_DELETE + name) or []
            have = [each for each in have if each not in gone]
            if value is None or rule.strategy == "merge":
                result[name] = _list(inner, rule, have, value or [], patch.get(_ORDER + name))
            else:
                result[name] = value
        elif name in patch:
            result[name] = _plain(value)
    return result


def _list(schema: Schema, rule: Rule, have: list[Any], patch: list[Any], order: list[Any] | None) -> list[Any]:
    """Merge a list. The items of the patch are in its order; each of the others stays before those that followed it."""
    key = rule.key

    def identity(item: Any) -> Any:
        if key and key not in item:
            raise CommandError(f"map: {item} does not contain declared merge key: {key}")
        return item[key] if key else item

    if any(isinstance(item, dict) and item.get("$patch") == "replace" for item in patch):
        return [item for item in patch if not (isinstance(item, dict) and "$patch" in item)]
    deleted = [identity(item) for item in patch if isinstance(item, dict) and item.get("$patch") == "delete"]
    known = {identity(item): item for item in have if identity(item) not in deleted}
    for item in patch:
        name = identity(item)
        if name not in deleted:
            known[name] = strategically(schema, known[name], item) if key and name in known else item
    places = [identity(item) for item in have]
    wanted = [name for name in map(identity, patch if order is None else order) if name in known]
    others = [name for name in known if name not in wanted]
    result = []
    while wanted or others:
        first = bool(others) and (
            not wanted or (wanted[0] in places and places.index(others[0]) < places.index(wanted[0]))
        )
        result.append(known[(others if first else wanted).pop(0)])
    return result


def _plain(value: Any) -> Any:
    """A new value, without nulls and without items that are only directives."""
    if isinstance(value, dict):
        return {name: _plain(each) for name, each in value.items() if each is not None}
    if isinstance(value, list):
        return [_plain(each) for each in value if not (isinstance(each, dict) and "$patch" in each)]
    return value
