"""The objects without which a pod cannot start. Optional references are left out."""

from collections.abc import Container, Iterator, Mapping
from typing import Any, Final, NamedTuple

_Fields = Mapping[str, Any]

_SOURCES: Final = (("Secret", "secret"), ("ConfigMap", "configMap"))
_WHOLE_SOURCES: Final = {f"{prefix}Ref": kind for kind, prefix in _SOURCES}
_KEY_SOURCES: Final = {f"{prefix}KeyRef": kind for kind, prefix in _SOURCES}
#: These objects always exist: each one either cannot be deleted, or is recreated by a controller within moments.
_ALWAYS_THERE: Final = {
    ("ConfigMap", "kube-root-ca.crt"),
    ("ServiceAccount", "default"),
    ("PriorityClass", "system-cluster-critical"),
    ("PriorityClass", "system-node-critical"),
}
_NAME_FIELDS: Final = (
    ("ServiceAccount", "serviceAccountName"),
    ("RuntimeClass", "runtimeClassName"),
    ("PriorityClass", "priorityClassName"),
)


class Need(NamedTuple):
    """A reference from a pod's spec to an object. The fields after `key` say where in the spec the reference is."""

    kind: str
    name: str
    key: str = ""  # "" for the whole object
    container: str = ""
    variable: str = ""
    volume: str = ""
    is_for_pulls: bool = False  # An image pull Secret. The pod needs it only if the registry requires a login.


def unmet_need(need: Need, keys: Container[str] | None) -> Need | None:
    """The missing part of a need: the whole object, one key, or nothing.

    keys: the object's keys, or None if the object does not exist.
    """
    if keys is None:
        return need._replace(key="")
    return need if need.key and need.key not in keys else None


def environment_needs(container: _Fields) -> Iterator[Need]:
    """The Secrets and ConfigMaps of a container's variables."""
    for entry in container.get("envFrom") or ():
        for field, source in entry.items():
            if field in _WHOLE_SOURCES and not source.get("optional"):
                yield Need(_WHOLE_SOURCES[field], source.get("name", ""), "", container["name"])
    for entry in container.get("env") or ():
        for field, source in entry["valueFrom"].items() if entry.get("valueFrom") else ():
            if field in _KEY_SOURCES and not source.get("optional"):
                yield Need(_KEY_SOURCES[field], source.get("name", ""), source["key"], container["name"], entry["name"])


def volume_needs(spec: _Fields) -> Iterator[Need]:
    """The Secrets and ConfigMaps of the mounted volumes. A node ignores unmounted volumes."""
    containers = (*spec.get("initContainers", ()), *spec["containers"])
    mounted = {mount["name"] for container in containers for mount in container.get("volumeMounts") or ()}
    for volume in spec.get("volumes") or ():
        if volume["name"] not in mounted:
            continue
        for holder in (volume, *((volume.get("projected") or {}).get("sources") or ())):
            for kind, field in _SOURCES:
                source = holder.get(field)
                if source and not source.get("optional") and (name := source.get("secretName") or source.get("name")):
                    for key in [each["key"] for each in source.get("items") or ()] or [""]:
                        yield Need(kind, name, key, volume=volume["name"])


def pod_needs(spec: _Fields) -> list[Need]:
    """The objects that a new pod with this spec needs, and that can be deleted while the pod runs."""
    needs = list(volume_needs(spec))
    for container in (*spec.get("initContainers", ()), *spec["containers"]):
        needs += environment_needs(container)
    for volume in spec.get("volumes") or ():
        if claim := volume.get("persistentVolumeClaim"):
            needs.append(Need("PersistentVolumeClaim", claim["claimName"], volume=volume["name"]))
    for entry in spec.get("resourceClaims") or ():
        kind = "ResourceClaim" if entry.get("resourceClaimName") else "ResourceClaimTemplate"
        needs.append(Need(kind, entry.get("resourceClaimName") or entry.get("resourceClaimTemplateName", "")))
    needs += (Need("Secret", each.get("name", ""), is_for_pulls=True) for each in spec.get("imagePullSecrets") or ())
    needs += (Need(kind, spec[field]) for kind, field in _NAME_FIELDS if field in spec)
    return [each for each in needs if each.name and each[:2] not in _ALWAYS_THERE]
