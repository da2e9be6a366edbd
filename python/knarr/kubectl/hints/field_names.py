"""Guesses why a field is unknown: it is a Compose key, it is at the wrong nesting level, or it is misspelled."""

import re
from collections.abc import Iterable, Iterator
from difflib import get_close_matches
from typing import Any, Final

from knarr.client.errors import ApiError
from knarr.files.documents import FieldPath
from knarr.files.field_paths import format_path, steps_to
from knarr.kubectl.apply.patch_schema import Schema
from knarr.kubectl.explain.openapi_v3 import find_kind_schema
from knarr.kubectl.hints.mistake import Mistake
from knarr.kubectl.session import Object, Session

#: The objects that enclose a field, outermost first. Each entry has the object's path and type.
Ancestry = tuple[tuple[FieldPath, Schema], ...]

_DEPTH_MAX: Final = 3  # how many levels deeper to search for a misplaced field
_NAMES_SHOWN_MAX: Final = 8
_UNKNOWN_IN_MESSAGE: Final = re.compile(r'unknown field "([^"]+)"|\.(\S+): field not declared in schema')
_COMPOSE_KEYS: Final = {
    "build": "build the image with `knarr image build`, and name it in `image`",
    "cap_add": "use the container's securityContext.capabilities.add",
    "cap_drop": "use the container's securityContext.capabilities.drop",
    "configs": "mount a ConfigMap with the pod's `volumes` and the container's `volumeMounts`",
    "container_name": "use the container's `name`; others reach it by the name of a Service",
    "cpus": "use the container's resources.limits.cpu",
    "depends_on": "all pods start at once, so retry in the application, or wait in `initContainers`",
    "deploy": "use the workload's spec.replicas and the container's `resources`",
    "dns": "use the pod's `dnsConfig`",
    "entrypoint": "use the container's `command`, and `args` for Compose's `command`",
    "env_file": "use the container's `envFrom`, with a Secret from `knarr create secret generic --from-env-file`",
    "environment": "use the container's `env`, with items such as `- {name: NAME, value: VALUE}`",
    "expose": "list the ports in a Service",
    "extra_hosts": "use the pod's `hostAliases`",
    "healthcheck": "use the container's `readinessProbe`",
    "links": "remove it; pods reach each other by the names of their Services",
    "logging": "remove it; the cluster keeps the logs",
    "mem_limit": "use the container's resources.limits.memory",
    "mem_reservation": "use the container's resources.requests.memory",
    "network_mode": "use the pod's `hostNetwork`",
    "networks": "remove it; all pods reach each other",
    "privileged": "use the container's securityContext.privileged",
    "pull_policy": "use the container's `imagePullPolicy`",
    "read_only": "use the container's securityContext.readOnlyRootFilesystem",
    "restart": "remove it; containers restart by default. For work that ends, use a Job",
    "secrets": "mount a Secret with the pod's `volumes` and the container's `volumeMounts`",
    "shm_size": "mount an `emptyDir` with `medium: Memory` at /dev/shm",
    "stdin_open": "use the container's `stdin`",
    "stop_grace_period": "use the pod's `terminationGracePeriodSeconds`",
    "tmpfs": "mount an `emptyDir` with `medium: Memory`",
    "user": "use securityContext.runAsUser, with a number",
    "volumes": "use the container's `volumeMounts`, and define each volume in the pod's `volumes`",
}
_COMPOSE_KEYS_BY_TYPE: Final = {
    "Container": _COMPOSE_KEYS,
    "PodSpec": _COMPOSE_KEYS,
    "Probe": {
        "test": "use exec.command, without CMD",
        "interval": "use periodSeconds",
        "timeout": "use timeoutSeconds",
        "retries": "use failureThreshold",
        "start_period": "use initialDelaySeconds",
    },
    "ContainerPort": {"target": "use containerPort", "published": "publish it with a Service"},
    "ServicePort": {"target": "use targetPort", "published": "use port"},
    "VolumeMount": {"source": "use name", "target": "use mountPath"},
    "ResourceRequirements": {"reservations": "use requests"},
}
#: Maps (type, wrong field name) to the correct name. Each wrong name comes from a similar type.
_CONFUSED: Final = {
    ("ContainerPort", "port"): "containerPort",
    ("ContainerPort", "targetPort"): "containerPort",
    ("ServicePort", "containerPort"): "targetPort",
    ("VolumeMount", "path"): "mountPath",
    ("SecretVolumeSource", "name"): "secretName",
    ("PersistentVolumeClaimVolumeSource", "name"): "claimName",
    ("IngressBackend", "serviceName"): "service.name",
    ("IngressBackend", "servicePort"): "service.port.number",
}
SPLIT_ITEM_CURE: Final = "this belongs to the item before it; remove the second `-`"


def same_name(word: str, known: Iterable[str]) -> str:
    """The known name that differs from `word` only in case, dashes, underscores or a final s; or ""."""

    def plain(name: str) -> str:
        return re.sub(r"[-_]|s$", "", name.lower())

    return next((each for each in known if plain(each) == plain(word)), "")


def is_split_item(items: list[Any], index: int) -> bool:
    """Whether an extra dash split this item off the previous one, as in `- name: A` followed by `- value: b`."""
    if not 0 < index < len(items):
        return False
    first, rest = items[index - 1 : index + 1]
    return isinstance(first, dict) and isinstance(rest, dict) and "name" in first and not first.keys() & rest.keys()


def explain_unknown(name: str, value: Any, above: Ancestry) -> str:
    path, schema = above[-1]
    fields = schema.fields()
    if near := _CONFUSED.get((schema.name, name)) or same_name(name, fields):
        return f"did you mean {near}?"
    cure = _COMPOSE_KEYS_BY_TYPE.get(schema.name, {}).get(name)
    if cure and not (name == "volumes" and _has_named_items(value)):  # In Compose, volumes have no `name`.
        return f"it is a key of Compose: {cure}"
    if schema.name == "LabelSelector" and not get_close_matches(name, fields):
        return "put the labels below matchLabels"
    if near := next(iter(get_close_matches(name, fields, 1, 0.85)), ""):
        return f"did you mean {near}?"
    for outer_path, outer in reversed(above[:-1]):
        if name in outer.fields():
            return f"indent it less: it belongs {f'in {format_path(outer_path)}' if outer_path else 'at the top level'}"
    if (inner := _find_below(name, schema)) is not None:
        return f"it belongs in {format_path((*path, *inner))}"
    return _suggest(name, list(fields))


def _has_named_items(value: Any) -> bool:
    return isinstance(value, list) and any(isinstance(each, dict) and "name" in each for each in value)


def _find_below(name: str, schema: Schema) -> FieldPath | None:
    """The path to the nearest object below `schema` that has a field called `name`, or None."""
    level: list[tuple[FieldPath, Schema]] = [((), schema)]
    for _ in range(_DEPTH_MAX):
        level = [
            (
                (*path, field, 0) if inner.shape.startswith("[]") else (*path, field),
                Schema(inner.types, inner.shape.removeprefix("[]")),
            )
            for path, outer in level
            for field, inner in outer.fields().items()
            if inner.shape.startswith(("#", "[]#")) and field not in ("status", "initContainers")
        ]
        if path := next((path for path, inner in level if name in inner.fields()), None):
            return path
    return None


def _suggest(name: str, known: list[str]) -> str:
    if near := same_name(name, known) or next(iter(get_close_matches(name, known, 1, 0.7)), ""):
        return f"did you mean {near}?"
    if 0 < len(known) <= _NAMES_SHOWN_MAX:
        return f"the fields here are {', '.join(known)}"
    return "remove it; `knarr explain` lists the fields of each kind"


def custom_mistakes(session: Session, document: Object, message: str) -> Iterator[Mistake]:
    """Yield a mistake for each unknown field that the server reports in a custom resource. Metadata is skipped."""
    paths = [tuple(steps_to("".join(groups), document)) for groups in _UNKNOWN_IN_MESSAGE.findall(message)]
    paths = [path for path in paths if path and path[0] != "metadata"]
    schema = _served_schema(session, document) if paths else {}
    for path in paths:
        parent = schema
        for step in path[:-1]:
            inner = parent.get("items") if isinstance(step, int) else parent.get("properties", {}).get(step)
            inner = inner or parent.get("additionalProperties")
            parent = inner if isinstance(inner, dict) else {}
        yield Mistake(path, f"unknown field; {_suggest(str(path[-1]), list(parent.get('properties', ())))}")


def _served_schema(session: Session, document: Object) -> dict[str, Any]:
    group, _, version = document["apiVersion"].rpartition("/")
    try:
        served = session.get(f"/openapi/v3/apis/{group}/{version}")
    except ApiError:
        return {}
    return find_kind_schema(served, group, version, document["kind"]) or {}
