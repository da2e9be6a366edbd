"""Steps before validation, like those of Kubernetes' strategies, for objects that are created or updated."""

from __future__ import annotations

from typing import Any

from knarr.declare.json import Node, node


def overwrite(path: str, value: Any, *, when: Node | None = None) -> Node:
    """A constant, which replaces the existing value."""
    return {**node("step", "set", path=path, when=when), "value": value}


set_to = overwrite  # its name in the first release


def clear(path: str, *, when: Node | None = None) -> Node:
    """Remove a field."""
    return node("step", "clear", path=path, when=when)


def keep(path: str, *, when: Node | None = None) -> Node:
    """Keep the old object's value."""
    return node("step", "keep", path=path, when=when)


#: What an update of the status leaves alone in the kinds whose strategy says so (ResetObjectMetaForStatus).
KEEP_METADATA = tuple(
    keep(f"metadata.{field}")
    for field in ("deletionTimestamp", "labels", "annotations", "finalizers", "ownerReferences")
)


def native(name: str) -> Node:
    """A step written in Rust (rust/knarr-kinds)."""
    return node("step", "native", name=name)
