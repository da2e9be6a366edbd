"""Declares field defaults. They apply wherever a type occurs, parents before children, in the declared order."""

from typing import Any

from knarr.declare.json import Node, node


def set_to(path: str, value: Any, *, when: Node | None = None, zero: bool = False, make: bool = False) -> Node:
    """Default a missing field to a constant. With `zero`, Go's zero value counts as missing. With `make`, missing
    parent structs are created."""
    return {**node("default", "set", path=path, when=when, zero=zero, make=make), "value": value}


def copy(path: str, source: str, *, when: Node | None = None, zero: bool = False) -> Node:
    """Default a missing field to the value of `source`, if `source` is set."""
    return {**node("default", "copy", path=path, when=when, zero=zero), "from": source}


def clear(path: str, *, when: Node | None = None) -> Node:
    """Remove a field."""
    return node("default", "clear", path=path, when=when)


def each(path: str, *defaults: Node) -> Node:
    """Defaults for each item of a list."""
    return node("default", "each", path=path, defaults=list(defaults))


def native_default(name: str) -> Node:
    """A default written in Rust (rust/knarr-kinds)."""
    return node("default", "native", name=name)
