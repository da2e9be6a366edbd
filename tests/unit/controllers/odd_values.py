"""Changes objects to values that have their field's type, but that nobody expects. A real server decides which are
accepted. ODD_SEEDS=100 searches for longer."""

import copy
import os
from collections.abc import Iterator
from random import Random
from typing import Any

from knarr.apiserver.local import Local
from knarr.client.protocol import Object
from knarr.controllers import load
from knarr.errors import AlreadyExists, StatusError
from knarr.kubectl.apply.patch_schema import Schema, find_schema

SEEDS = range(int(os.environ.get("ODD_SEEDS", "5")))
RESOURCES = {watch.resource.kind: watch.resource for controller in load() for watch in controller.watches}
IDENTITY = ("name", "namespace", "uid", "creationTimestamp")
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
    "Quantity": ("0", "1n", "-1", "7Ei", "8Ei", "9223372036854775807", "1e400", ".5"),
    "Time": tuple(f"{day}Z" for day in _DAYS),
    "MicroTime": tuple(f"{day}.000000Z" for day in _DAYS),
}
_UNTYPED = ({}, {"spec": 1}, {"spec": {"template": {}}}, [], "a")
_KEYS = ("a", "cpu", "controller.kubernetes.io/pod-deletion-cost", "batch.kubernetes.io/job-index-failure-count")


def stored(server: Local, item: Object) -> Object:
    """The object as the server stores it, with its status. Raises StatusError if it is rejected."""
    resource = RESOURCES[item["kind"]]
    identity = {key: item["metadata"][key] for key in IDENTITY if item["metadata"].get(key)}
    metadata = {key: item["metadata"].get(key) for key in ("labels", "annotations", "ownerReferences")}
    name = "10.96.9.9" if item["kind"] == "IPAddress" else "odd"
    namespace = "default" if resource.namespaced else ""
    where = (resource.group, resource.version, resource.plural, namespace)
    body = item | {"apiVersion": resource.api_version, "metadata": metadata | {"name": name}}
    has_status = item.get("status") and item["kind"] != "Namespace"  # no controller here would remove a namespace
    found = server.request("create", *where, body=body, query={} if has_status else {"dryRun": "All"})
    if has_status:
        try:
            if item["kind"] == "Pod":  # the scheduler may have written meanwhile
                del found["metadata"]["resourceVersion"]
            found = server.update(found | {"status": item["status"]}, "status")
        finally:
            # As in Kubernetes, a Node can be created with addresses that make every patch of it invalid.
            if found["metadata"].get("finalizers"):
                unprotect = {"metadata": {"finalizers": None}}
                server.request("patch", *where, name, body=unprotect, content_type="application/merge-patch+json")
            server.request("delete", *where, name, body={"gracePeriodSeconds": 0, "propagationPolicy": "Background"})
    kept = {key: found["metadata"][key] for key in (*metadata, "namespace") if key in found["metadata"]}
    return found | {"metadata": kept | identity | {"finalizers": item["metadata"].get("finalizers") or []}}


def odd_objects(server: Local, ordinary: list[Object], rng: Random, changes: int) -> list[Object]:
    """The objects after those of some random changes that the server accepts."""
    items = list(ordinary)
    for _ in range(changes):
        index = rng.randrange(len(items))
        changed, description = mutate(items[index], rng)
        changed["metadata"] |= {key: items[index]["metadata"].get(key) for key in (*IDENTITY, "finalizers")}
        try:
            items[index] = stored(server, changed)
        except StatusError as error:
            assert not isinstance(error, AlreadyExists), "an earlier object was left behind"
        else:
            print(changed["metadata"]["name"], description)  # shown if the test fails
    assert items != ordinary
    return items


def mutate(item: Object, rng: Random) -> tuple[Object, str]:
    """A changed copy, and a description of the change. Fields that are set are chosen more often."""
    item, kind = copy.deepcopy(item), find_schema(item["apiVersion"], item["kind"])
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
