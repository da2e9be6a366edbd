"""Environment variables, $(VAR) expansion, fieldRef and resourceFieldRef. Pure.

Source: Kubernetes, pkg/kubelet/kubelet_pods.go (makeEnvironmentVariables), pkg/kubelet/envvars, pkg/fieldpath.
"""

import json
import math
import re
import zlib
from binascii import a2b_base64
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from fractions import Fraction
from typing import TYPE_CHECKING, Any

from knarr.kits.text.gofmt import quoted
from knarr.kits.text.quantity import quantity, resource_amount
from knarr.kits.text.variable_references import find_variable_references

from ..runtime import RuntimeCallError

if TYPE_CHECKING:
    from . import v1

_SUBSCRIPT = re.compile(r"metadata\.(labels|annotations)\['(.*)'\]")
_ESCAPED_BYTE = re.compile(r"[\udc80-\udcff]")
PROCESS_BYTES_MAX = 8 << 20
"""Limits an environment or command, whose $(VAR) expansion could grow without bound. execve(2) allows less."""
VARIABLES_MAX = 100_000
"""Services and envFrom may each add this many variables. A short variable takes 10 times its length in RAM."""


class ConfigError(RuntimeCallError):
    """The container cannot be configured. Its state is Waiting, with reason CreateContainerConfigError."""


FileName = tuple[str, str]
"""The name of a volume, and a path in it."""


@dataclass(frozen=True)
class Sources:
    """The objects that variables and volumes get their values from. A missing ConfigMap or Secret is None."""

    config_maps: Mapping[str, Mapping[str, Any] | None] = field(default_factory=dict)
    secrets: Mapping[str, Mapping[str, Any] | None] = field(default_factory=dict)
    services: tuple[Mapping[str, Any], ...] = ()
    allocatable: Mapping[str, str] = field(default_factory=dict)  # the defaults for unset limits
    pod_ips: tuple[str, ...] = ()
    host_ips: tuple[str, ...] = ()
    env_files: Mapping[FileName, Mapping[str, str]] = field(default_factory=dict)  # Hollow nodes have none.
    device_variables: Mapping[str, str] = field(default_factory=dict)


def expand(text: str, *environments: Mapping[str, str]) -> str:
    """Replace $(NAME) by its value in the first environment that has it. $$ becomes $, and unknown names stay
    unchanged. Raises ConfigError if the result is too large."""
    parts: list[str] = []
    end = 0
    for found in find_variable_references(text):
        name = found[1] if found.lastindex else None
        value = "$" if name is None else next((e[name] for e in environments if name in e), found[0])
        parts += (text[end : found.start()], value)
        end = found.end()
    parts.append(text[end:])
    _check_size(sum(map(len, parts)))
    return "".join(parts)


def expand_all(words: Iterable[str], variables: Mapping[str, str]) -> tuple[str, ...]:
    """Expand each word of a command. Raises ConfigError if the result is too large."""
    expanded, size = [], 0
    for word in words:
        expanded.append(expand(word, variables))
        size += len(expanded[-1])
        _check_size(size)
    return tuple(expanded)


def _check_size(size: int) -> None:
    if size > PROCESS_BYTES_MAX:
        raise ConfigError(f"the environment or command is larger than {PROCESS_BYTES_MAX >> 20} MiB")


def _check_variable_count(variables: int, origin: str) -> None:
    if variables > VARIABLES_MAX:
        raise ConfigError(f"the container gets more than {VARIABLES_MAX} variables from {origin}")


def format_map(values: Mapping[str, str] | None) -> str:
    """Labels or annotations in the format of a downward API file."""
    return "\n".join(f"{key}={quoted(value)}" for key, value in sorted((values or {}).items()))


_POD_LEVEL = ("cpu", "memory")  # the resourceFieldRef resources that can have pod-level limits


def field_value(pod: v1.Pod, path: str, sources: Sources) -> str:
    """The value of a fieldRef. Raises ConfigError for an unsupported path."""
    metadata, spec = pod["metadata"], pod["spec"]
    if found := _SUBSCRIPT.fullmatch(path):
        return str(_metadata_map(metadata, found[1]).get(found[2], ""))
    simple: dict[str, str] = {
        "metadata.name": metadata["name"],
        "metadata.namespace": metadata["namespace"],
        "metadata.uid": metadata["uid"],
        "spec.nodeName": spec.get("nodeName", ""),
        "spec.serviceAccountName": spec.get("serviceAccountName", ""),
        "status.hostIP": sources.host_ips[0] if sources.host_ips else "",
        "status.hostIPs": ",".join(sources.host_ips),
        "status.podIP": sources.pod_ips[0] if sources.pod_ips else "",
        "status.podIPs": ",".join(sources.pod_ips),
    }
    if path in simple:
        return simple[path]
    if path in ("metadata.labels", "metadata.annotations"):
        return format_map(_metadata_map(metadata, path.removeprefix("metadata.")))
    raise ConfigError(f"unsupported fieldPath: {path}")


def _metadata_map(metadata: v1.ObjectMeta, name: str) -> Mapping[str, str]:
    return (metadata.get("labels") if name == "labels" else metadata.get("annotations")) or {}


def resource_value(pod: v1.Pod, container_name: str, selector: v1.ResourceFieldSelector, sources: Sources) -> str:
    """The value of a resourceFieldRef: the amount divided by the divisor, rounded up."""
    name = selector.get("containerName") or container_name
    spec = pod["spec"]
    every = (*spec["containers"], *spec.get("initContainers", ()), *spec.get("ephemeralContainers", ()))
    container = next((c for c in every if c["name"] == name), None)
    if container is None:
        raise ConfigError(f"container {name} not found")
    which, _, resource = selector["resource"].partition(".")
    if which not in ("limits", "requests") or not resource:
        raise ConfigError(f"unsupported container resource : {selector['resource']}")
    resources = container.get("resources") or {}
    value = resource_amount(resources.get("limits") if which == "limits" else resources.get("requests"), resource)
    if which == "limits" and not value and resource in _POD_LEVEL:
        value = resource_amount((spec.get("resources") or {}).get("limits"), resource)
    if which == "limits" and not value and not resource.startswith("hugepages-"):
        value = resource_amount(sources.allocatable, resource)
    divisor = quantity(selector.get("divisor") or "1") or Fraction(1)
    return str(math.ceil(value / divisor))


UNCOMPRESSED_PORTS_MAX = 16
"""Longer lists of ports are kept compressed."""


def service_link_fields(service: Mapping[str, Any]) -> dict[str, Any]:
    """Strip a Service to the fields that its variables need, because a cluster may have thousands of Services."""
    metadata, spec = service["metadata"], service["spec"]
    ports = spec.get("ports") or []
    if len(ports) > UNCOMPRESSED_PORTS_MAX:
        ports = zlib.compress(json.dumps(ports).encode(), 1)
    return {
        "metadata": {key: metadata[key] for key in ("namespace", "name", "uid", "resourceVersion")},
        "spec": {"clusterIP": spec.get("clusterIP"), "ports": ports},
    }


class LinkedServices:
    """The Services of the cluster, stripped to what their variables need."""

    def __init__(self) -> None:
        self.objects: dict[tuple[str, str], dict[str, Any]] = {}

    def on_change(self, key: tuple[str, str], service: Mapping[str, Any] | None) -> None:
        if service is None:
            self.objects.pop(key, None)
        else:
            self.objects[key] = service_link_fields(service)


def service_variables(services: Iterable[Mapping[str, Any]]) -> dict[str, str]:
    """Docker-link style variables of the Services that have an address."""
    made: dict[str, str] = {}
    for service in services:
        spec = service["spec"]
        address, ports = spec.get("clusterIP"), spec.get("ports") or []
        if address in (None, "", "None") or not ports:
            continue
        if isinstance(ports, bytes):
            ports = json.loads(zlib.decompress(ports))
        name = service["metadata"]["name"].upper().replace("-", "_")
        host = f"[{address}]" if ":" in address else address
        made[f"{name}_SERVICE_HOST"] = address
        made[f"{name}_SERVICE_PORT"] = str(ports[0]["port"])
        for port in ports:
            if port.get("name"):
                made[f"{name}_SERVICE_PORT_{port['name'].upper().replace('-', '_')}"] = str(port["port"])
        for index, port in enumerate(ports):
            protocol = port.get("protocol") or "TCP"
            url = f"{protocol.lower()}://{host}:{port['port']}"
            if index == 0:
                made[f"{name}_PORT"] = url
            prefix = f"{name}_PORT_{port['port']}_{protocol.upper()}"
            made[prefix] = url
            made[f"{prefix}_PROTO"] = protocol.lower()
            made[f"{prefix}_PORT"] = str(port["port"])
            made[f"{prefix}_ADDR"] = address
            _check_variable_count(len(made), "Services; set enableServiceLinks to false")
    return made


def _linked_services(pod: v1.Pod, services: Iterable[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Select the API server's Service and, with enableServiceLinks, those of the pod's namespace."""
    namespace = pod["metadata"]["namespace"]
    wanted = pod["spec"].get("enableServiceLinks") is not False
    chosen: dict[str, Mapping[str, Any]] = {}
    for service in services:
        metadata = service["metadata"]
        api = metadata["namespace"] == "default" and metadata["name"] == "kubernetes"
        if metadata["namespace"] == namespace and wanted:
            chosen[metadata["name"]] = service
        elif api:
            chosen.setdefault("kubernetes", service)
    return [chosen[name] for name in sorted(chosen)]


def environment(pod: v1.Pod, container: v1.Container, sources: Sources) -> dict[str, str]:
    """The container's variables in order. Raises ConfigError if an object or key is missing and not optional."""
    services = service_variables(_linked_services(pod, sources.services))
    own: dict[str, str] = {}
    size = count = 0
    for source in container.get("envFrom") or ():
        found = _resolve_env_from(source, sources)
        size += sum(len(name) + len(value) for name, value in found.items())
        _check_size(size)
        _check_variable_count(count := count + len(found), "envFrom")
        own |= found
    for variable in container.get("env") or ():
        name, origin = variable["name"], variable.get("valueFrom")
        if origin:
            value = _resolve_value_from(pod, container, origin, sources)
            if value is None:
                continue
        else:
            value = expand(variable.get("value") or "", own, services)
        size += len(value)
        _check_size(size)
        own.pop(name, None)  # A repeated variable moves to the end.
        own[name] = value
    return {**sources.device_variables, **services, **own}


def variable_references(container: v1.Container) -> Iterator[tuple[str, str, str]]:
    """Yield the kind, name and key of each ConfigMap or Secret that variables come from. envFrom has the key ""."""
    for source in container.get("envFrom") or ():
        if whole := source.get("configMapRef"):
            yield "ConfigMap", whole.get("name", ""), ""
        if whole := source.get("secretRef"):
            yield "Secret", whole.get("name", ""), ""
    for variable in container.get("env") or ():
        origin = variable.get("valueFrom") or {}
        if entry := origin.get("configMapKeyRef"):
            yield "ConfigMap", entry.get("name", ""), entry.get("key", "")
        if entry := origin.get("secretKeyRef"):
            yield "Secret", entry.get("name", ""), entry.get("key", "")


def is_binary(text: str) -> bool:
    """Whether the text has non-UTF-8 bytes. Such bytes come from a Secret or an env file."""
    return not text.isascii() and _ESCAPED_BYTE.search(text) is not None


def _referenced_data(kind: str, ref: v1.ConfigMapEnvSource | v1.SecretEnvSource, sources: Sources) -> Mapping[str, str]:
    """Return the data of a ConfigMap or Secret. Raises ConfigError if it is missing and not optional."""
    found = (sources.secrets if kind == "Secret" else sources.config_maps).get(ref.get("name", ""))
    if found is None and not ref.get("optional"):
        raise ConfigError(f'{kind.lower()} "{ref.get("name", "")}" not found')
    return (found or {}).get("data") or {}


def _resolve_env_from(source: v1.EnvFromSource, sources: Sources) -> dict[str, str]:
    if ref := source.get("configMapRef"):
        data = _referenced_data("ConfigMap", ref, sources)
    else:
        encoded = _referenced_data("Secret", source.get("secretRef") or {}, sources)
        data = {key: a2b_base64(value).decode(errors="surrogateescape") for key, value in encoded.items()}
    prefix = source.get("prefix") or ""
    _check_size(len(prefix) * len(data))
    return {prefix + key: value for key, value in sorted(data.items())}


def _resolve_value_from(pod: v1.Pod, container: v1.Container, origin: v1.EnvVarSource, sources: Sources) -> str | None:
    """The value of a valueFrom; None if it is optional and missing."""
    if field_ref := origin.get("fieldRef"):
        return field_value(pod, field_ref["fieldPath"], sources)
    if resource_ref := origin.get("resourceFieldRef"):
        return resource_value(pod, container["name"], resource_ref, sources)
    if file_ref := origin.get("fileKeyRef"):
        return sources.env_files.get((file_ref["volumeName"], file_ref["path"]), {}).get(file_ref["key"])
    namespace = pod["metadata"]["namespace"]
    if not (ref := origin.get("configMapKeyRef") or origin.get("secretKeyRef")):
        raise ConfigError("unsupported valueFrom")
    kind = "ConfigMap" if origin.get("configMapKeyRef") else "Secret"
    value = _referenced_data(kind, ref, sources).get(ref["key"])
    if value is None:
        if ref.get("optional"):
            return None
        raise ConfigError(f"couldn't find key {ref['key']} in {kind} {namespace}/{ref.get('name', '')}")
    return a2b_base64(value).decode(errors="surrogateescape") if kind == "Secret" else str(value)
