"""What differs between two specs of a pod, and whether its probes would notice a fault. Pure functions."""

from collections.abc import Collection, Iterable, Iterator
from typing import Final, NamedTuple

from knarr.client.protocol import Object
from knarr.diagnosis.sub_paths import open_variables, sub_path
from knarr.kits.objects import at
from knarr.kits.text.quantity import quantity

#: The fields that are safe to change: either they cannot keep a program from serving, or the copy shows their effect.
#: A change to any other field may break the program.
_SAFE_POD_FIELDS: Final = frozenset(
    {
        "affinity",
        "containers",  # The containers and the volumes are compared one by one.
        "imagePullSecrets",
        "initContainers",
        "nodeName",
        "nodeSelector",
        "preemptionPolicy",
        "priority",
        "priorityClassName",
        "readinessGates",
        "schedulerName",
        "serviceAccount",  # An alias of serviceAccountName.
        "terminationGracePeriodSeconds",
        "tolerations",
        "topologySpreadConstraints",
        "volumes",
    }
)
_SAFE_CONTAINER_FIELDS: Final = frozenset(
    {
        "imagePullPolicy",
        "livenessProbe",  # The probes, hooks and resources are compared in detail.
        "lifecycle",
        "ports",
        "readinessProbe",
        "resizePolicy",
        "resources",
        "startupProbe",
        "terminationMessagePath",
        "terminationMessagePolicy",
    }
)
_GATES: Final = ("readinessProbe", "startupProbe")
_SOURCES: Final = (("Secret", "secret"), ("ConfigMap", "configMap"))


class Use(NamedTuple):
    """A container's use of a ConfigMap or Secret. Unlike a `Need`, it may be optional."""

    kind: str
    name: str
    keys: tuple[str, ...]  # empty for all keys
    container: str
    is_live: bool = False  # Whether a change reaches the running container.
    is_optional: bool = False


def all_containers(spec: Object) -> list[Object]:
    return [*(spec.get("initContainers") or ()), *spec["containers"]]


def running_containers(spec: Object) -> list[Object]:
    return [*(each for each in spec.get("initContainers") or () if "restartPolicy" in each), *spec["containers"]]


def has_data(spec: Object) -> bool:
    return any("persistentVolumeClaim" in each or "hostPath" in each for each in spec.get("volumes") or ())


def configuration_uses(spec: Object) -> Iterator[Use]:
    volumes = {each["name"]: each for each in spec.get("volumes") or ()}
    running = {each["name"] for each in running_containers(spec)}
    for container in all_containers(spec):
        name = container["name"]
        for kind, field in _SOURCES:
            for entry in container.get("envFrom") or ():
                if source := entry.get(f"{field}Ref"):
                    yield Use(kind, source.get("name", ""), (), name)
            for entry in container.get("env") or ():
                if source := at(entry, "valueFrom", f"{field}KeyRef"):
                    yield Use(kind, source.get("name", ""), (source["key"],), name)
        for mount in container.get("volumeMounts") or ():
            is_live = name in running and not (mount.get("subPath") or mount.get("subPathExpr"))
            yield from _volume_uses(volumes.get(mount["name"], {}), name, is_live)


def path_uses(spec: Object) -> Iterator[Use]:
    """The ConfigMap and Secret keys that supply the variables in a subPathExpr, and so select its directory."""
    for container in all_containers(spec):
        mounts = (each for each in container.get("volumeMounts") or () if each.get("subPathExpr"))
        for name in {name for each in mounts for name in open_variables(sub_path(container, each))}:
            own = [each for each in container.get("env") or () if each["name"] == name]
            for kind, field in _SOURCES:
                if own and (source := at(own[-1], "valueFrom", f"{field}KeyRef")):
                    yield Use(kind, source.get("name", ""), (source["key"],), container["name"])
                for entry in () if own else container.get("envFrom") or ():
                    if source := entry.get(f"{field}Ref"):
                        key = name.removeprefix(entry.get("prefix", ""))
                        yield Use(kind, source.get("name", ""), (key,), container["name"])


def _volume_uses(volume: Object, container: str, is_live: bool) -> Iterator[Use]:
    for holder in (volume, *(at(volume, "projected", "sources") or ())):
        for kind, field in _SOURCES:
            if source := holder.get(field):
                keys = tuple(each["key"] for each in source.get("items") or ())
                name = source.get("secretName") or source.get("name", "")
                yield Use(kind, name, keys, container, is_live, bool(source.get("optional")))


def risky_differences(old: Object, new: Object) -> dict[str, list[str]]:
    """The changed fields that could keep a program from serving, by container. "" stands for the whole pod."""
    found = {"": changed_pod_fields(old, new)}
    earlier = {each["name"]: each for each in all_containers(old)}
    for container in all_containers(new):
        if (former := earlier.pop(container["name"], None)) is None:
            found[container["name"]] = ["image"]
            continue
        fields = found[container["name"]] = changed_container_fields(former, container)
        if _memory_limit(container) < _memory_limit(former):
            fields.append("memory limit")
        if at(container, "lifecycle", "postStart") not in (None, at(former, "lifecycle", "postStart")):
            fields.append("postStart")
        if _mounted_volumes(old, former) != _mounted_volumes(new, container) and "volumeMounts" not in fields:
            fields.append("volumes")
        if has_gating_probe(former) and not has_gating_probe(container):
            fields.append("probes")
    if earlier:
        found[""].append("containers")
    return {name: fields for name, fields in found.items() if fields}


def changed_pod_fields(old: Object, new: Object) -> list[str]:
    account = {"serviceAccountName": "default"}
    return _changed_fields(account | old, account | new, _SAFE_POD_FIELDS)


def changed_container_fields(old: Object, new: Object) -> list[str]:
    return _changed_fields(old, new, _SAFE_CONTAINER_FIELDS)


def _changed_fields(old: Object, new: Object, safe: Collection[str]) -> list[str]:
    fields = (each for each in sorted({*old, *new}) if each not in safe)
    return [each for each in fields if _value(old, each) != _value(new, each)]


def _value(fields: Object, name: str) -> object:
    return None if fields.get(name) in ({}, []) else fields.get(name)


def _memory_limit(container: Object) -> float:
    limit = at(container, "resources", "limits", "memory")
    return float("inf") if limit is None else float(quantity(limit))


def _mounted_volumes(spec: Object, container: Object) -> dict[str, Object]:
    names = {each["name"] for each in container.get("volumeMounts") or ()}
    return {each["name"]: each for each in spec.get("volumes") or () if each["name"] in names}


def has_gating_probe(container: Object) -> bool:
    return any(container.get(each) for each in _GATES)


def port_number(container: Object, port: int | str) -> int | None:
    """The number of a port; None for a name that the container lacks."""
    if isinstance(port, int):
        return port
    return next((each["containerPort"] for each in container.get("ports") or () if each.get("name") == port), None)


def _probe_action(container: Object, field: str) -> Object:
    """What a probe does, with the number of its port. Empty if there is no such probe."""
    for handler in ("exec", "httpGet", "tcpSocket", "grpc"):
        if check := at(container, field, handler):
            port = {"port": port_number(container, check["port"])} if "port" in check else {}
            return {"handler": handler, **check, **port}
    return {}


def probes_any(container: Object, ports: Collection[int]) -> bool:
    """Whether the container stays unready unless one of the ports answers. An exec probe is assumed to try a port."""
    checks = (_probe_action(container, each) for each in _GATES)
    return any(check and (check["handler"] == "exec" or check["port"] in ports) for check in checks)


def ports_by_container(spec: Object, targets: Iterable[int | str]) -> dict[str, set[int]]:
    """The TCP ports on which each container gets requests: its hostPorts, and the Service target ports in `targets`."""
    containers = running_containers(spec)
    found: dict[str, set[int]] = {each["name"]: set() for each in containers}
    declared = [(each["name"], port) for each in containers for port in each.get("ports") or ()]
    for name, port in declared:
        if port.get("hostPort") and port.get("protocol", "TCP") == "TCP":
            found[name].add(port["containerPort"])
    for target in targets:
        matches = [(name, port) for name, port in declared if target in (port["containerPort"], port.get("name"))]
        if matches:
            found[matches[0][0]].add(matches[0][1]["containerPort"])
        elif isinstance(target, int):
            server = next((each for each in containers if probes_any(each, [target])), spec["containers"][0])
            found[server["name"]].add(target)
    return found


def untried_liveness_probes(old: Object, new: Object) -> Iterator[str]:
    """The containers with a new liveness probe that could fail after the pod has become ready."""
    earlier = {each["name"]: each for each in all_containers(old)}
    for container in running_containers(new):
        check = _probe_action(container, "livenessProbe")
        former = earlier.get(container["name"], {})
        tried = [_probe_action(each, field) for each in (former, container) for field in _GATES]
        tried.append(_probe_action(former, "livenessProbe"))
        is_open = check.get("handler") == "tcpSocket" and any(each.get("port") == check["port"] for each in tried)
        if check and check not in tried and not is_open:
            yield container["name"]
