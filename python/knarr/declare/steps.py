"""Steps that modify an object before validation, like Kubernetes' PrepareForCreate and PrepareForUpdate."""

from typing import Any

from knarr.declare.json import Node, node
from knarr.declare.rules import any_of


def overwrite(path: str, value: Any, *, when: Node | None = None) -> Node:
    """Set a field to a constant, replacing any existing value."""
    return {**node("step", "set", path=path, when=when), "value": value}


set_to = overwrite  # alias: the first release used this name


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
    # The two names below are accepted for compatibility. In earlier releases, those steps dropped feature-gated fields.
    # No step needs to do so, because the core drops such fields for every kind.
    if name == "disabledDeviceFields":
        return clear("spec", when=any_of())  # never applies
    return node("step", "native", name="lateDefaults" if name == "gatedFields" else name)
