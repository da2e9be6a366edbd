"""Short forms for combinations of rules that many kinds use."""

from knarr.declare import TypeRules, set_to
from knarr.declare.json import Node, Nodes
from knarr.declare.rules import all_of, at, between, fail, immutable, is_set, not_, same, updating, when

#: Makes a field immutable. The error matches that of Kubernetes' declarative validation.
UNCHANGED = immutable(hide_value=True)


def if_present(path: str, *rules: Node) -> Node:
    """Apply rules to a field unless it is null."""
    return at(path, when(is_set(pointer=True), *rules))


def fail_at(path: str, reason: str, detail: str = "") -> Node:
    return at(path, fail(reason, detail))


def non_negative(*paths: str) -> Nodes:
    return [at(path, between(0)) for path in paths]


def has_changed(path: str) -> Node:
    return not_(same(path, f"old:{path}"))


def on_create(*rules: Node) -> Node:
    return when(updating(), otherwise=rules)


def unless_unchanged(path: str, *rules: Node) -> Node:
    """Apply rules on create, and on an update that changes the field at `path`."""
    return when(all_of(updating(), same(path, f"old:{path}")), otherwise=rules)


def field_defaults(type_: str, **values: str | int) -> TypeRules:
    """Default values for the fields of a type in core/v1."""
    defaults = tuple(set_to(field, value) for field, value in values.items())
    return TypeRules(f"{type_}.default", type=f"io.k8s.api.core.v1.{type_}", defaults=defaults)
