"""What a pod costs its node's agent: each list and map of the Pod's schema, their products, and changes."""

import json
import zlib
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from knarr.agent.pods import limits
from knarr.agent.pods.env import VARIABLES_MAX
from knarr.agent.volumes.base import Budget
from knarr.kits.package_files import package_file

from bench.limits.api import Object, encode
from bench.limits.node import NodeShape
from bench.limits.pod_life import Life, prepare

OBJECT_BYTES, ANNOTATIONS_BYTES = 1_500_000, 256 << 10
TYPES = json.loads(zlib.decompress(package_file("api/_tables/types.json.zz").read_bytes()))["types"]
LABELS = {"fieldRef": {"fieldPath": "metadata.labels"}}
CONFIG_MAP, KEY = {"configMap": {"name": "a"}}, {"a": "YQ=="}

# By field, where the schema's smallest item is invalid or would do no work.
ITEMS: dict[str, Callable[[int], object]] = {
    **dict.fromkeys(("containers", "initContainers", "ephemeralContainers"), lambda n: container(f"a{n}")),
    "envFrom": lambda n: {"prefix": f"a{n}", "configMapRef": {"name": "a"}},
    "env": lambda n: {"name": f"a{n}", "value": f"$(a{n - 1})"},
    "items": lambda n: {"key": "a", "path": f"a{n}", **LABELS},
    "ports": lambda n: {"containerPort": n + 1, "hostPort": n + 1},
    "sources": lambda _: CONFIG_MAP,
    "tolerations": lambda _: {"key": "a"},
    "volumeMounts": lambda n: {"name": "v", "mountPath": f"/{n}"},
}
ITEMS_MAX = {
    **dict.fromkeys(("containers", "ephemeralContainers"), limits.CONTAINERS_MAX - 1),
    **dict.fromkeys(("items", "sources"), Budget.ENTRIES_MAX),
    "annotations": ANNOTATIONS_BYTES // 12,
    "imagePullSecrets": limits.REFERENCES_MAX,
    "initContainers": limits.INIT_CONTAINERS_MAX,
    "volumeMounts": limits.MOUNTS_MAX - 1,
    "volumes": limits.VOLUMES_MAX,
}


def container(name: str = "c", **fields: object) -> Object:
    return {"name": name, "image": "i:1", **fields}


def pod(*containers: Object, **spec: object) -> Object:
    metadata = {"name": "p", "namespace": "d", "uid": "u"}
    status = {"phase": "Pending", "qosClass": "BestEffort"}
    return {"metadata": metadata, "spec": {"containers": list(containers), **spec}, "status": status}


def fields(schema: str) -> list[Object]:
    """schema: `#N` is a type of the table; `[]` and `{}` begin a list and a map."""
    return TYPES[int(schema[1:])].get("f", []) if schema.startswith("#") else []


def sample(schema: str, number: int) -> Any:
    """A small value. Of an object, only the required fields and the names are set."""
    if fields(schema):
        wanted = (each for each in fields(schema) if each.get("r") or each["n"] in ("name", "secretName", "image"))
        return {each["n"]: sample(each["s"], number) for each in wanted}
    return {"s": f"a{number}", "b": True, "i": number + 1, "[": [], "{": {}}.get(schema[0], "1")


def collections(schema: str, way: tuple[Object, ...], seen: set[str]) -> Iterator[tuple[Object, ...]]:
    """The fields that lead to each list and map. Each type counts once."""
    if schema not in seen:
        seen.add(schema)
        for field in sorted(fields(schema), key=lambda each: each["n"]):
            if field["s"][0] in "[{":
                yield (*way, field)
            # Only the node writes the status. Hooks would send requests, and have the same lists as probes.
            if field["n"] not in ("status", "lifecycle"):
                yield from collections(field["s"].removeprefix("[]"), (*way, field), seen)


def filled(field: Object, count: int) -> object:
    items = map(ITEMS.get(field["n"], partial(sample, field["s"][2:])), range(count))
    return list(items) if field["s"][0] == "[" else {f"a{n}": item for n, item in enumerate(items)}


def grown(way: tuple[Object, ...], count: int) -> Life:
    made = at = mounting({})
    for field in way[:-1]:
        inner = sample(field["s"].removeprefix("[]"), 0)
        is_list = field["s"][0] == "["
        at[field["n"]] = value = at.get(field["n"]) or ([inner] if is_list else inner)
        at = value[0] if is_list else value
    at[way[-1]["n"]] = filled(way[-1], count)
    return Life(made, KEY, starts=False)


def shape(items_max: int, life: Callable[[int], Life]) -> NodeShape:
    return NodeShape(items_max, lambda count, directory: prepare(life(count), directory))


def generated() -> Iterator[tuple[str, NodeShape]]:
    root = next(n for n, each in enumerate(TYPES) if each["n"] == "io.k8s.api.core.v1.Pod")
    for way in collections(f"#{root}", (), set()):
        fitting = OBJECT_BYTES * 1000 // len(encode(filled(way[-1], 1000)))
        yield ".".join(field["n"] for field in way), shape(ITEMS_MAX.get(way[-1]["n"], fitting), partial(grown, way))


def mounting(source: Object, **fields: object) -> Object:
    mounts = {"volumeMounts": [{"name": "v", "mountPath": "/v"}]}
    return pod(container(**mounts | fields), volumes=[{"name": "v", **source}])


def keys(count: int) -> dict[str, str]:
    return {f"k{n}": "a" for n in range(count)}


def using(count: int) -> Object:
    return {"envFrom": [{"prefix": f"p{n}", "configMapRef": {"name": f"a{n}"}} for n in range(count)]}


def containers(count: int, **fields: object) -> Object:
    return pod(*(container(f"c{n}", **fields) for n in range(count)))


def volumes(count: int) -> Object:
    """Each has its own ConfigMap, and all others are mounted inside the first."""
    mounts = [{"name": f"v{n}", "mountPath": f"/v/{n or ''}"} for n in range(count)]
    sources = [{"name": f"v{n}", "configMap": {"name": f"a{n}"}} for n in range(count)]
    return pod(container(volumeMounts=mounts), volumes=sources)


def subpaths(count: int) -> Life:
    mounts = [{"name": "v", "mountPath": f"/{n}", "subPathExpr": f"$(p0k{n})"} for n in range(count)]
    return Life(mounting({}, volumeMounts=mounts, **using(1)), keys(count))


def links(services: int, ports: int) -> Life:
    spec = {"clusterIP": "10.96.0.2", "ports": [{"name": f"p{n}", "port": n} for n in range(ports)]}
    made = tuple({"metadata": {"namespace": "d", "name": f"s{n}"}, "spec": spec} for n in range(services))
    return Life(pod(container()), services=made, starts=ports == 1)


def label_files(count: int) -> Life:
    made = mounting({"downwardAPI": {"items": [{"path": f"a{n}", **LABELS} for n in range(count)]}})
    made["metadata"]["labels"] = keys(count)
    return Life(made)


def tokens(count: int) -> Life:
    sources = [{"serviceAccountToken": {"path": f"a{n}", "audience": f"a{n}"}} for n in range(count)]
    return Life(mounting({"projected": {"sources": sources}}))


def repeated_key(count: int) -> Life:
    items = [{"key": "a", "path": f"a{n}"} for n in range(count)]
    return Life(mounting({"configMap": {"name": "a", "items": items}}), {"a": "x" * 1_000_000})


def deep_mount(depth: int) -> Life:
    return Life(mounting(CONFIG_MAP, volumeMounts=[{"name": "v", "mountPath": "/a" * depth}]))


SHAPES = dict(generated()) | {
    "ConfigMaps": shape(limits.REFERENCES_MAX, lambda n: Life(pod(container(**using(n))), KEY)),
    "ConfigMaps beyond the limit": shape(25_000, lambda n: Life(pod(container(**using(n))), starts=False)),
    "ConfigMaps of 1 MB": shape(300, lambda n: Life(volumes(n), {"a": "x" * 1_000_000}, starts=False)),
    "containers beyond the limit": shape(45_000, lambda n: Life(containers(n), starts=False)),
    "containers with probes": shape(
        limits.CONTAINERS_MAX, lambda n: Life(containers(n, readinessProbe={"exec": {"command": ["a"]}}))
    ),
    "containers x envFrom x keys": shape(10, lambda n: Life(containers(n, **using(10)), keys(VARIABLES_MAX // 10))),
    "envFrom x keys": shape(100, lambda n: Life(pod(container(**using(n))), keys(VARIABLES_MAX // 100))),
    "volumes x mounts x ConfigMaps": shape(limits.VOLUMES_MAX, lambda n: Life(volumes(n), KEY)),
    "subPathExpr x variables": shape(limits.MOUNTS_MAX, subpaths),
    "downwardAPI files x labels": shape(2000, label_files),
    "files of one large key": shape(250, repeated_key),
    "depth of a mount path": shape(OBJECT_BYTES // 2, deep_mount),
    "tokens": shape(limits.TOKENS_MAX, tokens),
    "service links": shape(VARIABLES_MAX // 8, lambda n: links(n, 1)),
    "service links x ports": shape(1000, lambda n: links(n, 1000)),
    "changes": shape(500, lambda n: Life(label_files(1).pod, changes=n)),
}
