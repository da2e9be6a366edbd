"""Compares the pod templates of a Deployment and its ReplicaSets."""

from typing import Any, Final

from knarr.kits.text.quantity import quantity

HASH: Final = "pod-template-hash"
# A PodSpec path that ends in one of these key pairs holds a quantity, or a map of quantities.
_QUANTITIES: Final = {
    ("resources", "limits"),
    ("resources", "requests"),
    ("spec", "overhead"),
    ("emptyDir", "sizeLimit"),
    ("resourceFieldRef", "divisor"),
}


def template_key(template: dict[str, Any] | None) -> dict[str, Any]:
    """A template without the hash label, for comparison. Empty maps equal missing ones."""
    template = dict(template or {})
    metadata = dict(template.get("metadata") or {})
    labels = {key: value for key, value in (metadata.get("labels") or {}).items() if key != HASH}
    metadata["labels"] = labels
    metadata = {key: value for key, value in metadata.items() if value}
    return {"metadata": metadata, "spec": template.get("spec") or {}}


def are_templates_equivalent(one: Any, other: Any, path: tuple[str, ...] = ()) -> bool:
    """Whether two templates differ at most in the spelling of quantities, such as `1Gi` and `1073741824`."""
    if one == other:
        return True
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(
            are_templates_equivalent(one[key], other[key], (*path, key)) for key in one
        )
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(
            are_templates_equivalent(a, b, path) for a, b in zip(one, other, strict=True)
        )
    if path[-2:] not in _QUANTITIES and path[-3:-1] not in _QUANTITIES:
        return False
    try:
        return quantity(str(one)) == quantity(str(other))
    except ValueError:
        return False
