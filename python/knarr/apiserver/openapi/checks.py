"""Checks a part of an OpenAPI document before it is joined with the others. Clients reject the whole document if they
cannot read one schema. Source: kube-openapi `pkg/util/proto/document.go`."""

from collections.abc import Container, Iterator
from typing import Any, Final

from knarr.kits.objects import Object

MALFORMED: Final = (ValueError, TypeError, KeyError, AttributeError, RecursionError)
"""Reading a document of an unexpected shape raises one of these."""
DEPTH_MAX: Final = 150
"""The most levels of JSON. The protobuf encoder takes up to four of Python's 1,000 stack frames per level."""
_KEY_CHARACTERS_MAX: Final = 160  # YAML limits a key to 1,024 characters, and one escaped character can take six.
_TYPES: Final = ("array", "boolean", "integer", "number", "object", "string")
_PREFIX: Final = "#/definitions/"


def check_depth(value: Any) -> None:
    """Raises ValueError if the value is nested more than DEPTH_MAX levels deep."""
    if any(depth > DEPTH_MAX for depth, _ in _containers(value)):
        raise ValueError(f"it is nested more than {DEPTH_MAX} levels deep")


def check_v2_schema(schema: Object, names: Container[str]) -> None:
    """Raises one of MALFORMED if kubectl would reject the schema. `names` are the definitions that it may refer to."""
    defaults = (each for _, each in _containers(schema.get("default")) if isinstance(each, dict))
    if any(len(key) > _KEY_CHARACTERS_MAX for each in defaults for key in each):
        raise ValueError("a default has a key that is too long")
    if reference := schema.get("$ref"):
        if not reference.startswith(_PREFIX) or reference.removeprefix(_PREFIX) not in names:
            raise ValueError(f"{reference} does not exist")
        if "type" in schema or schema.get("properties"):
            raise ValueError(f"the reference to {reference} has a type or properties")
    if schema.get("type", "object") not in _TYPES:
        raise ValueError(f"{schema['type']!r} is not a type")
    if schema.get("type") == "array" and "items" not in schema:
        raise ValueError("an array has no items")
    for inner in (*schema.get("properties", {}).values(), schema.get("items"), schema.get("additionalProperties")):
        if isinstance(inner, dict):
            check_v2_schema(inner, names)


def _containers(value: Any) -> Iterator[tuple[int, Any]]:
    """The lists and mappings in a value, each with its depth."""
    waiting = [(1, value)]
    while waiting:
        depth, each = waiting.pop()
        if isinstance(each, dict | list):
            yield depth, each
            waiting += ((depth + 1, inner) for inner in (each.values() if isinstance(each, dict) else each))
