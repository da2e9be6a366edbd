"""Computes patches between objects, exactly as kubectl does, so that the server receives the same request.

Strategic and JSON merge patches both come in two forms. A two-way patch turns one object into another. A three-way
patch, for `apply`, updates the live object and deletes only what the user has deleted from the configuration:

    applied  {a: 1, b: 1}     what was applied last
    wanted   {a: 2}           what is to be applied now
    live     {a: 1, b: 1, c: 1}
    patch    {a: 2, b: null}  c was set by somebody else, and stays

Lists that are merged by a key need directives. With `a` deleted from the list, and `b` changed:

    {"$setElementOrder/list": [{"name": "b"}], "list": [{"name": "b", "x": 2}, {"name": "a", "$patch": "delete"}]}

Sources: apimachinery `strategicpatch/patch.go` and `jsonmergepatch/patch.go`; evanphx/json-patch `merge.go`.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from knarr.kits.objects import Object
from knarr.kubectl.apply.patch_schema import MergeRule, Schema, UnknownField
from knarr.kubectl.errors import CommandError
from knarr.values import merged

_ORDER: Final = "$setElementOrder/"
_DELETE: Final = "$deleteFromPrimitiveList/"
_RETAIN: Final = "$retainKeys"
_DIRECTIVE: Final = "$patch"


class _DiffOptions(NamedTuple):
    """Which differences a patch includes."""

    changes: bool = True  # includes additions
    deletions: bool = True


# ---- strategic merge patches ----


def two_way_strategic_patch(schema: Schema, old: Object, new: Object) -> Object:
    """The patch from `old` to `new`. Raises CommandError if the objects do not fit the schema."""
    return _diff_object(schema, old, new, _DiffOptions())


def three_way_strategic_patch(schema: Schema, applied: Object, wanted: Object, live: Object) -> Object:
    """The patch for a live object. Raises CommandError if the objects do not fit the schema."""
    changes = _diff_object(schema, live, wanted, _DiffOptions(deletions=False))
    deletions = _diff_object(schema, applied, wanted, _DiffOptions(changes=False))
    return _merge_patches(schema, deletions, changes)


def _diff_object(schema: Schema, old: Object, new: Object, scope: _DiffOptions, *, retain: bool = False) -> Object:
    patch: Object = {}
    for name, value in new.items():
        before: Any = old.get(name)
        if name not in old or type(before) is not type(value) or not isinstance(value, (dict, list)):
            if scope.changes and not (name in old and json_equal(before, value)):
                patch[name] = value
        else:
            patch |= _diff_field(schema, name, before, value, scope)
    if scope.deletions:
        patch |= {name: None for name in old if name not in new}
    kept = sorted(name for name, value in new.items() if value is not None) if retain else []
    if kept and (patch or any(value is not None and name not in new for name, value in old.items())):
        patch[_RETAIN] = kept
    return patch


def _diff_field(schema: Schema, name: str, old: Any, new: Any, scope: _DiffOptions) -> Object:
    """The patch for a field whose old and new values are both objects or both lists."""
    try:
        inner, rule = schema.field(name)
    except UnknownField:  # a field that the schema does not have is fine as long as nobody changes it
        if json_equal(old, new):
            return {}
        raise
    if isinstance(new, list):
        return _diff_list(inner, rule, name, old, new, scope)
    if rule.strategy == "replace":
        return {name: new} if scope.changes else {}
    patch = _diff_object(inner, old, new, scope, retain=rule.retain)
    return {name: patch} if patch else {}


def _diff_list(
    inner: Schema, rule: MergeRule, name: str, old: list[Any], new: list[Any], scope: _DiffOptions
) -> Object:
    if rule.strategy != "merge":
        return {name: new} if scope.changes and not json_equal(old, new) else {}
    if not old:
        return {name: new} if scope.changes and new else {}
    kinds = {type(item) for item in [*old, *new]}
    if len(kinds) > 1:
        raise CommandError(f"list element types are not identical: {_format_go_value([old, new])}")
    parts = _diff_object_list(inner, rule, old, new, scope) if dict in kinds else _diff_scalar_list(old, new, scope)
    return {prefix + name: items for prefix, items in zip(("", _DELETE, _ORDER), parts, strict=True) if items}


ListDiff = tuple[list[Any], list[Any], list[Any]]
"""For one list: items to merge, scalars to delete, and the order of the result."""


def _diff_object_list(
    schema: Schema, rule: MergeRule, old: list[Object], new: list[Object], scope: _DiffOptions
) -> ListDiff:
    changed: list[Object] = []
    deleted: list[Object] = []
    for before, after in _pair_by_key(old, new, _identity(rule.key)):
        if before is None:
            changed += [after] if scope.changes else []
        elif after is None:
            deleted += [{rule.key: before[rule.key], _DIRECTIVE: "delete"}] if scope.deletions else []
        elif patch := _diff_object(schema, before, after, scope, retain=rule.retain):
            changed.append(patch | {rule.key: after[rule.key]})
    patches = _sort_like(changed, new, _identity(rule.key)) + deleted
    keys = [item[rule.key] for item in new]
    moved = scope.changes and [item[rule.key] for item in old] != keys
    return patches, [], [{rule.key: key} for key in keys] if patches or moved else []


def _diff_scalar_list(old: list[Any], new: list[Any], scope: _DiffOptions) -> ListDiff:
    pairs = _pair_by_key(old, new, _format_go_value)
    added = [after for before, after in pairs if before is None] if scope.changes else []
    deleted = [before for before, after in pairs if after is None] if scope.deletions else []
    # kubectl sorts the old values before it compares them, so even some unchanged lists get a $setElementOrder
    moved = scope.changes and sorted(old, key=_format_go_value) != new
    return _sort_like(added, new, _format_go_value), list(dict.fromkeys(deleted)), new if deleted or moved else []


def _pair_by_key(old: list[Any], new: list[Any], key: Callable[[Any], str]) -> list[tuple[Any, Any]]:
    """Pair the items of both lists by a key, with None for a missing partner. If a key occurs twice, such as port 53
    for TCP and UDP, the last items are paired first, as in kubectl."""
    before, after = (deque(sorted(reversed(items), key=key)) for items in (old, new))
    pairs: list[tuple[Any, Any]] = []
    while before and after:
        left, right = key(before[0]), key(after[0])
        pairs.append((before.popleft() if left <= right else None, after.popleft() if right <= left else None))
    return pairs + [(item, None) for item in before] + [(None, item) for item in after]


def _merge_patches(schema: Schema, deletions: Object, changes: Object) -> Object:
    patch = dict(deletions)
    for name, value in changes.items():
        earlier = patch.get(name)
        if isinstance(earlier, dict) and isinstance(value, dict):
            patch[name] = _merge_patches(schema.field(name)[0], earlier, value)
        elif isinstance(earlier, list) and isinstance(value, list) and not name.startswith("$"):
            inner, rule = schema.field(name)
            order = changes.get(_ORDER + name) or deletions.get(_ORDER + name) or value
            patch[name] = _merge_patch_items(inner, rule.key, earlier, value, order)
        else:
            patch[name] = value
    return patch


def _merge_patch_items(
    schema: Schema, key: str, deletions: list[Object], changes: list[Object], order: list[Any]
) -> list[Object]:
    deleted = [item for item in deletions if _DIRECTIVE in item]
    patches = [item for item in deletions if _DIRECTIVE not in item]
    identity = _identity(key)
    positions = _first_positions(patches, identity)
    for item in changes:
        at = positions.setdefault(identity(item), len(patches))
        if at == len(patches):
            patches.append(item)
        else:
            patches[at] = _merge_patches(schema, patches[at], item)
    return _sort_like(patches, order, identity) + deleted


def _sort_like(items: list[Any], order: Sequence[Any], identity: Callable[[Any], str]) -> list[Any]:
    positions = _first_positions(order, identity)
    return sorted(items, key=lambda item: positions[identity(item)])


def _first_positions(items: Sequence[Any], identity: Callable[[Any], str]) -> dict[str, int]:
    return {identity(items[at]): at for at in reversed(range(len(items)))}


def _identity(key: str) -> Callable[[Object], str]:
    """The function that tells the items of a list apart by their merge key."""
    return lambda item: _format_go_value(_merge_key_value(item, key))


def _merge_key_value(item: Object, key: str) -> Any:
    if key not in item:
        raise CommandError(f"map: {_format_go_value(item)} does not contain declared merge key: {key}")
    return item[key]


def _format_go_value(value: Any) -> str:
    """Format a value like Go's %v."""
    match value:
        case None:
            return "<nil>"
        case bool():
            return str(value).lower()
        case dict():
            return f"map[{' '.join(f'{key}:{_format_go_value(value[key])}' for key in sorted(value))}]"
        case list():
            return f"[{' '.join(map(_format_go_value, value))}]"
    return str(value)


# ---- JSON merge patches ----


def two_way_merge_patch(old: Object, new: Object) -> Object:
    """The JSON merge patch from `old` to `new`."""
    patch: Object = {name: None for name in old if name not in new}
    for name, value in new.items():
        before: Any = old.get(name)
        if name in old and isinstance(before, dict) and isinstance(value, dict):
            inner = two_way_merge_patch(before, value)
            patch |= {name: inner} if inner else {}
        elif name not in old or not json_equal(before, value):
            patch[name] = value
    return patch


def three_way_merge_patch(applied: Object, wanted: Object, live: Object) -> Object:
    """The patch that gives `live` the wanted values, and deletes the fields that only `applied` has."""
    return dict(
        merged(_only_deletions(two_way_merge_patch(applied, wanted)), _without_nulls(two_way_merge_patch(live, wanted)))
    )


def _only_deletions(patch: Object) -> Object:
    inner = {name: _only_deletions(value) if isinstance(value, dict) else value for name, value in patch.items()}
    return {name: value for name, value in inner.items() if value is None or (isinstance(value, dict) and value)}


def _without_nulls(patch: Object) -> Object:
    """The patch without its deletions. Empty objects stay, unless they held only deletions."""
    kept: Object = {}
    for name, value in patch.items():
        if isinstance(value, dict) and value:
            inner = _without_nulls(value)
            kept |= {name: inner} if inner else {}
        elif value is not None:
            kept[name] = value
    return kept


# ---- both patch types ----


def conflicting_fields(schema: Schema | None, left: Object, right: Object, path: str = "") -> Iterator[str]:
    """Yield the fields that two patches change in different ways. Without a schema, lists are compared whole."""
    if left.get(_DIRECTIVE) != right.get(_DIRECTIVE):
        yield path
        return
    for name in sorted(name for name in left.keys() & right.keys() if not name.startswith("$")):
        ours, theirs = left[name], right[name]
        try:
            inner, rule = schema.field(name) if schema else (None, MergeRule())
        except UnknownField:
            inner, rule = None, MergeRule()
        if isinstance(ours, dict) and isinstance(theirs, dict):
            yield from conflicting_fields(inner, ours, theirs, f"{path}.{name}")
        elif isinstance(ours, list) and isinstance(theirs, list) and rule.strategy == "merge":
            for item, other in _namesakes(ours, theirs, _identity(rule.key)) if rule.key else ():
                yield from conflicting_fields(inner, item, other, f"{path}.{name}[{rule.key}={item[rule.key]}]")
        elif not json_equal(ours, theirs):
            yield f"{path}.{name}"


def _namesakes(
    left: list[Object], right: list[Object], identity: Callable[[Object], str]
) -> Iterator[tuple[Object, Object]]:
    """Each pair of items from the two lists that have the same identity."""
    by_identity = defaultdict[str, list[Object]](list)
    for other in right:
        by_identity[identity(other)].append(other)
    return ((item, other) for item in left for other in by_identity[identity(item)])


def json_equal(left: Any, right: Any) -> bool:
    """Whether two JSON values are equal. Unlike in Python, True differs from 1."""
    if isinstance(left, dict) and isinstance(right, dict):
        return left.keys() == right.keys() and all(json_equal(value, right[name]) for name, value in left.items())
    if isinstance(left, list) and isinstance(right, list):
        return len(left) == len(right) and all(map(json_equal, left, right, strict=True))
    return isinstance(left, bool) is isinstance(right, bool) and bool(left == right)
