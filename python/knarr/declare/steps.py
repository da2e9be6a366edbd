"""Steps that modify an object before validation, like Kubernetes' PrepareForCreate and PrepareForUpdate."""

from typing import Any

from knarr.declare.json import Node, node


def overwrite(path: str, value: Any, *, when: Node | None = None) -> Node:
    """Set a field to a constant, replacing any existing value."""
    return {**node("step", "set", path=path, when=when), "value": value}


def clear(path: str, *, when: Node | None = None) -> Node:
    """Remove a field."""
    return node("step", "clear", path=path, when=when)


def keep(path: str, *, when: Node | None = None) -> Node:
    """Keep the old object's value."""
    return node("step", "keep", path=path, when=when)


#: Keeps the metadata unchanged in a status update, like Kubernetes' ResetObjectMetaForStatus.
KEEP_METADATA = tuple(
    keep(f"metadata.{field}")
    for field in ("deletionTimestamp", "labels", "annotations", "finalizers", "ownerReferences")
)


def native(name: str) -> Node:
    """A step written in Rust (rust/knarr-kinds)."""
    return node("step", "native", name=name)
