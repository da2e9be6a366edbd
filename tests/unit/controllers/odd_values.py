"""Changes an object in one place to a value that has the field's type, but that nobody expects."""

from __future__ import annotations

import copy
from collections.abc import Iterator
from random import Random
from typing import Any

from knarr.client.protocol import Object
from knarr.kubectl.schemas import Schema, schema

_NUMBERS = (0, 1, 3, -1, 2**31 - 1, -(2**31))
_TEXTS = (
    *("", "a", "a/b", "..", "a\n{b}", "\N{SUPERSCRIPT TWO}", "-1", "9" * 30, "9" * 5000, "0-2147483646", "[]", "null"),
    *("010.0.0.1", "010.0.0.0/8", "10.0.0.1/8", "fd00::1", "::ffff:10.0.0.1", "0 0 30 2 *", "@every 1ns"),
    *("True", "False", "Unknown", "Ready", "Failed", "Succeeded", "Released", "None", "Exists", "Delete", "OnDelete"),
)
_DAYS = ("0000-01-01T00:00:00", "0001-01-01T00:00:01", "1969-01-01T00:00:00", "9999-12-31T23:59:59")
_VALUES: dict[str, tuple[Any, ...]] = {
    "bool": (True, False),
    "int32": _NUMBERS,
    "int64": (*_NUMBERS, 2**63 - 1, -(2**63)),
    "string": _TEXTS,
    "bytes": ("", "/w=="),
    "IntOrString": (*_NUMBERS, "0%", "100%", "007%", "9999999999%", "a"),
    "Quantity": ("0", "1n", "-1", "8Ei", "1e400", ".5"),
    "Time": tuple(f"{day}Z" for day in _DAYS),
    "MicroTime": tuple(f"{day}.000000Z" for day in _DAYS),
}
_UNTYPED = ({}, {"spec": 1}, {"spec": {"template": {}}}, [], "a")
_KEYS = ("a", "cpu", "controller.kubernetes.io/pod-deletion-cost", "batch.kubernetes.io/job-index-failure-count")


def mutate(item: Object, rng: Random) -> tuple[Object, str]:
    """A changed copy, and a description of the change. Fields that are set are chosen more often."""
    item, kind = copy.deepcopy(item), schema(item["apiVersion"], item["kind"])
    assert kind is not None
    places = list(_places(item, kind, item["kind"]))
    weights = [(1 if is_set else 0.3) * (0.1 if "emplate.spec" in path else 1) for *_, path, is_set in places]
    ((parent, key, field, path, _),) = rng.choices(places, weights)
    parent[key] = None if rng.random() < 0.15 else _value(field, rng)
    return item, f"{path} = {parent[key]!r:.200}"


def _children(value: Any, kind: Schema) -> list[tuple[Any, Schema]]:
    if kind.shape.startswith("#"):
        return [(field["n"], Schema(kind.types, field["s"])) for field in kind.types[int(kind.shape[1:])].get("f", ())]
    keys = range(len(value)) if kind.shape.startswith("[]") else value if kind.shape.startswith("{}") else ()
    return [(key, Schema(kind.types, kind.shape[2:])) for key in keys]


def _places(value: Any, kind: Schema, path: str) -> Iterator[tuple[Any, Any, Schema, str, bool]]:
    for key, field in _children(value, kind):
        inner = value[key] if isinstance(value, list) else value.get(key)
        if "." in path or key not in ("apiVersion", "kind", "metadata"):
            yield value, key, field, f"{path}.{key}", inner is not None
        if inner is not None:
            yield from _places(inner, field, f"{path}.{key}")


def _value(kind: Schema, rng: Random) -> Any:
    inner = Schema(kind.types, kind.shape[2:])
    if kind.shape.startswith("[]"):
        return [_value(inner, rng) for _ in range(rng.randrange(3))]
    if kind.shape.startswith("{}"):
        return {key: _value(inner, rng) for key in rng.sample(_KEYS, rng.randrange(2))}
    if kind.shape.startswith("#"):
        fields = _children({}, kind)
        return {name: _value(field, rng) for name, field in rng.sample(fields, min(len(fields), rng.randrange(3)))}
    return rng.choice(_VALUES.get(kind.shape, _UNTYPED))
