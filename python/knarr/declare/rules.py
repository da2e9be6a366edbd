"""Validation rules. Each function returns one node; docs/maintainers/kinds.md describes them and their messages.

Error texts may contain `{value}`, `{field}` and `{kind}`.

A rule is applied to one place in the object. `at` selects a child, and `when` selects rules by a condition. `apply`
runs a type's rules, which it finds by name. In those rules, `$` is the value under validation, and `$$` is the
caller's `$`. Errors are reported in the order of the rules, which is Kubernetes' order.
"""

from collections.abc import Sequence
from typing import Any

from knarr.declare.json import Node, Nodes, node


def at(path: str, *rules: Node, report: str | None = None) -> Node:
    """Apply rules to children: `spec.ports[*].name` (each item), `data{*}` (each value), `data{key}` (each key),
    `labels[example.com/a]` (the value of one key). `report`: the name that errors show for the path's last field.
    """
    return node("rule", "at", path=path, rules=list(rules), report=report)


def apply(group: str) -> Node:
    """Apply the rules of a type, by the name in its `TypeRules`."""
    return node("rule", "apply", group=group)


def when(condition: Node, *then: Node, otherwise: Nodes = ()) -> Node:
    """Apply some rules if the condition holds, and others if not."""
    return {**node("rule", "when", then=list(then), else_=list(otherwise)), "if": condition}


def first(*rules: Node) -> Node:
    """Apply rules in order until one reports an error."""
    return node("rule", "first", rules=list(rules))


def required(detail: str = "", *, pointer: bool = False, number: bool = False) -> Node:
    """Report `Required value` for null, "", [] and {}. With `pointer`, only for null; with `number`, also for 0."""
    return node("rule", "required", detail=detail, pointer=pointer, number=number)


def one_of(*values: str, optional: bool = False, required: bool = False, invalid: str | None = None) -> Node:
    """Report `Unsupported value` unless the value is in `values`. The error lists `values` in the given order.
    A missing value counts as "" unless `optional` or `required` is set."""
    return node("rule", "enum", values=list(values), optional=optional, required=required, invalid=invalid)


def one_of_pointer(*values: str) -> Node:
    """Like `one_of`, but a missing field is allowed, while "" is still checked."""
    return when(is_set(pointer=True), one_of(*values))


def text_pointer(format_: str) -> Node:
    """Like `text`, but "" is checked too. Only a missing field is skipped."""
    return when(is_set(pointer=True), text(format_, empty=True))


def between(low: int | None = None, high: int | None = None, *, zero: bool = False, detail: str | None = None) -> Node:
    """Require a number from `low` to `high`. A missing value is skipped, or counts as 0 if `zero` is set."""
    out = dict(node("rule", "range", zero=zero, detail=detail))
    if low is not None:
        out["min"] = low
    if high is not None:
        out["max"] = high
    return out


def at_most(count: int, *, invalid: str | None = None) -> Node:
    """Limit the number of bytes (`Too long`) or entries (`Too many`)."""
    return {**node("rule", "length", invalid=invalid), "max": count}


def text(
    format_: str, *, empty: bool = False, prefix: bool = False, report: str | None = None, before: str = ""
) -> Node:
    """Require a named string format. "" is checked only with `empty`. `report` is the child field named in errors."""
    return node("rule", "format", format=format_, empty=empty, prefix=prefix, report=report, before=before)


def name(format_: str = "dns1123Subdomain") -> Node:
    """Require a non-empty object name in the given format."""
    return first(required(), text(format_))


def unique(
    *by: str,
    report: str | None = None,
    skip_empty: bool = False,
    invalid: str | None = None,
    sound: bool = False,
    show: str = "key",
) -> Node:
    """Reject duplicate items, compared by the fields `by` or else as a whole. `show` (`key`, `keys` or `item`) selects
    the value printed in `Duplicate value`. With `sound`, items that have other errors are ignored."""
    shown = None if show == "key" else show
    return node(
        "rule", "unique", by=list(by), report=report, skip_empty=skip_empty, invalid=invalid, sound=sound, show=shown
    )


def union(members: dict[str, Nodes], *, many: str, none: str | None = None) -> Node:
    """Require exactly one of several fields. The first field that is set is validated by its rules; any others are
    reported as `Forbidden` with the message `many`."""
    pairs = [[field, list(rules)] for field, rules in members.items()]
    return node("rule", "union", members=pairs, many=many, none=none)


def fail(
    reason: str, detail: str = "", *, report: str | None = None, value: Any = None, value_at: str | None = None
) -> Node:
    """Always report an error. `reason` is required, invalid, forbidden, duplicate or notFound."""
    shown = {} if value is None else {"value": value}
    return {**node("rule", "fail", reason=reason, detail=detail, report=report, value_at=value_at), **shown}


def forbidden(detail: str) -> Node:
    """Report `Forbidden` if the value is set."""
    return node("rule", "fail", reason="forbidden", detail=detail, if_set=True)


def forbidden_pointer(detail: str) -> Node:
    """Report `Forbidden` unless the value is null."""
    return when(is_set(pointer=True), fail("forbidden", detail))


def quantity(*, positive: bool = False, integer: bool = False) -> Node:
    """Require a non-negative quantity. `positive` also rejects zero, and `integer` rejects fractions."""
    return node("rule", "quantity", positive=positive, integer=integer)


def label_selector() -> Node:
    """Require a valid LabelSelector."""
    return node("rule", "selector")


def labels() -> Node:
    """Require a valid map of labels."""
    return node("rule", "selector", labels=True)


def meta_create(
    name_format: str = "dns1123Subdomain", *, namespaced: bool = True, finalizers: str | None = None
) -> Node:
    """Validate a new object's name, namespace, labels, annotations, owners and finalizers. With `finalizers="any"`,
    finalizers need no domain prefix."""
    rule = node("rule", "meta", step="create", name=name_format, namespaced=namespaced, finalizers=finalizers)
    return at("metadata", rule)


def meta_update(*, finalizers: str | None = None) -> Node:
    """Validate the ObjectMeta of an update, including its immutable fields. For `finalizers`, see `meta_create`."""
    return at("metadata", node("rule", "meta", step="update", finalizers=finalizers))


def meta_template() -> Node:
    """Validate the labels and annotations of a template's metadata."""
    return node("rule", "meta", step="template")


def immutable(
    detail: str | None = None, *, forbidden: bool = False, once_set: bool = False, hide_value: bool = False
) -> Node:
    """Require that the value does not change. With `once_set`, an absent value may still be set. With `hide_value`, the
    error shows null instead of the value."""
    return node("rule", "immutable", detail=detail, forbidden=forbidden, once_set=once_set, hide_value=hide_value)


def each_new(*rules: Node) -> Node:
    """Apply rules to the items that are not in the old list."""
    return node("rule", "eachNew", rules=list(rules))


def altered(*steps: Node, rules: Nodes) -> Node:
    """Apply `rules` to the value as modified by `steps`. Allowed only at the root of a type's rules."""
    return node("rule", "altered", steps=list(steps), rules=list(rules))


def ratchet(*rules: Node) -> Node:
    """Apply rules. On an update, drop the errors that the stored value already has. Allowed only at the root of a
    kind's or a type's rules."""
    return node("rule", "ratchet", rules=list(rules))


def native(rule: str, **arguments: Any) -> Node:
    """A rule written in Rust (rust/knarr-kinds), with its arguments."""
    return node("rule", "native", name=rule, with_=arguments or None)


# Conditions. A place is a dotted path from the current value; `$` begins at the current type, `$$` at its caller;
# `old:` reads from the old object.


def is_set(place: str = ".", *, pointer: bool = False) -> Node:
    """The value is set: not null, "", [] or {}; with `pointer`, anything but null."""
    return {"set": True, "at": place} | ({"pointer": True} if pointer else {})


def is_unset(place: str = ".", *, pointer: bool = False) -> Node:
    return not_(is_set(place, pointer=pointer))


def is_value(place: str, *values: Any) -> Node:
    """True if the value at `place` is in `values`. None matches a missing value."""
    return {"in": list(values), "at": place}


def same(place: str, other: str) -> Node:
    return {"same": other, "at": place}


def count_of(fields: Sequence[str], low: int, high: int | None = None) -> Node:
    """True if between `low` and `high` of the fields are not null."""
    return {"count": list(fields), "min": low} | ({} if high is None else {"max": high})


def entries(place: str, at_least: int) -> Node:
    return {"entries": at_least, "at": place}


def less(place: str, bound: int) -> Node:
    """The number at `place` (0 if absent) is less than `bound`."""
    return {"less": bound, "at": place}


def over(place: str, other: str) -> Node:
    """The number at `place` (0 if absent) is greater than the one at `other`."""
    return {"over": other, "at": place}


def starts(place: str, prefix: str) -> Node:
    return {"prefix": prefix, "at": place}


def ends(place: str, suffix: str) -> Node:
    return {"suffix": suffix, "at": place}


def contains(place: str, part: str) -> Node:
    return {"contains": part, "at": place}


def is_object(place: str = ".") -> Node:
    """The value is a JSON object, not text, a number or a list."""
    return {"object": True, "at": place}


def some(place: str, field: str, *values: Any) -> Node:
    """True if the list at `place` has an item whose `field` is in `values`."""
    return {"some": list(values), "at": place, "field": field}


def updating() -> Node:
    return {"update": True}


def not_(condition: Node) -> Node:
    return {"not": condition}


def all_of(*conditions: Node) -> Node:
    return {"all": list(conditions)}


def any_of(*conditions: Node) -> Node:
    return {"any": list(conditions)}
