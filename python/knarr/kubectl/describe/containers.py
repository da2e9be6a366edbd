"""Containers, in pods and in their templates."""

from collections.abc import Mapping, Sequence
from math import ceil
from typing import Any, Final
from urllib.parse import quote

from knarr.codec import Quantity
from knarr.kits.text.gofmt import format_value, quoted
from knarr.kubectl.describe.text import Text
from knarr.kubectl.describe.values import format_bool, format_local_time, join_values
from knarr.kubectl.session import Object

#: If an environment variable refers to one of these pod fields, kubectl prints the field's value.
_RESOLVED_FIELDS: Final = ("metadata.name", "metadata.namespace")


def describe_containers(
    text: Text, title: str, found: Sequence[Object], statuses: Sequence[Object] = (), pod: Object | None = None
) -> None:
    """Describe the containers of a pod, or of a template if `pod` is None."""
    by_name = {status["name"]: status for status in statuses}
    text.row(f"{title}:" if found else f"{title}: <none>")
    for container in found:
        status = by_name.get(container["name"])
        text.inside(2 if pod else 1).row(f"{container['name']}:")
        inside = text.inside(4 if pod else 2)
        _describe_basic_info(inside, container, status)
        _describe_command(inside, container)
        if status is not None:
            _describe_status(inside, status)
        describe_resources(inside, container.get("resources") or {})
        for name in ("liveness", "readiness", "startup"):
            if container.get(f"{name}Probe"):
                inside.field(name.capitalize(), format_probe(container[f"{name}Probe"]))
        _describe_environment(inside, container, pod)
        _describe_mounts(inside, container)


def _describe_basic_info(text: Text, container: Object, status: Object | None) -> None:
    if status is not None:
        text.field("Container ID", status.get("containerID", ""))
    text.field("Image", container.get("image", ""))
    if status is not None:
        text.field("Image ID", status.get("imageID", ""))
    for title, field in (("Port", "containerPort"), ("Host Port", "hostPort")):
        ports = [
            f"{port.get(field, 0)}/{port.get('protocol', '')}" + (f" ({port['name']})" if port.get("name") else "")
            for port in container.get("ports") or []
        ]
        text.field(f"{title}s" if len(ports) > 1 else title, join_values(ports) or "<none>")
    describe_seccomp(text, text.inside(), container)


def describe_seccomp(text: Text, inside: Text, owner: Object) -> None:
    """Describe the seccomp profile of a container or pod spec. A localhost profile's name is written to `inside`."""
    profile = (owner.get("securityContext") or {}).get("seccompProfile")
    if profile:
        text.field("SeccompProfile", profile["type"])
        if profile["type"] == "Localhost":
            inside.field("LocalhostProfile", profile.get("localhostProfile", ""))


def _describe_command(text: Text, container: Object) -> None:
    for title, field in (("Command", "command"), ("Args", "args")):
        if container.get(field):
            inside = text.section(title)
            for word in container[field]:
                for line in word.split("\n"):
                    inside.row(line)


def _describe_status(text: Text, status: Object) -> None:
    _describe_state(text, "State", status.get("state") or {})
    last = status.get("lastState") or {}
    if last.get("terminated"):
        _describe_state(text, "Last State", last)
    text.field("Ready", format_bool(status.get("ready", False)))
    text.field("Restart Count", status.get("restartCount", 0))


def _describe_state(text: Text, title: str, state: Object) -> None:
    inside = text.inside()
    if "running" in state:
        text.field(title, "Running")
        inside.field("Started", format_local_time(state["running"].get("startedAt")))
    elif "terminated" in state:
        ended = state["terminated"]
        text.field(title, "Terminated")
        inside.optional("Reason", ended.get("reason"))
        inside.optional("Message", ended.get("message"))
        inside.field("Exit Code", ended.get("exitCode", 0))
        inside.optional("Signal", ended.get("signal"))
        inside.field("Started", format_local_time(ended.get("startedAt")))
        inside.field("Finished", format_local_time(ended.get("finishedAt")))
    else:
        text.field(title, "Waiting")
        inside.optional("Reason", (state.get("waiting") or {}).get("reason"))


def describe_resources(text: Text, resources: Object, titles: Sequence[str] = ("Limits", "Requests")) -> None:
    for title in titles:
        if amounts := resources.get(title.lower()):
            inside = text.section(title)
            for name in sorted(amounts):
                inside.field(name, amounts[name])


def format_probe(found: Object) -> str:
    times = (
        f"delay={found.get('initialDelaySeconds', 0)}s timeout={found.get('timeoutSeconds', 0)}s "
        f"period={found.get('periodSeconds', 0)}s successThreshold={found.get('successThreshold', 0)} "
        f"failureThreshold={found.get('failureThreshold', 0)}"
    )
    match found:
        case {"exec": action}:
            return f"exec {format_value(action.get('command') or [])} {times}"
        case {"httpGet": action}:
            host, path = action.get("host", ""), quote(action.get("path", ""), safe="/$&+,:;=@")
            host = f"[{host}]" if ":" in host else host
            path = path if path.startswith("/") or not path else f"/{path}"
            return f"http-get {action.get('scheme', '').lower()}://{host}:{action['port']}{path} {times}"
        case {"tcpSocket": action}:
            return f"tcp-socket {action.get('host', '')}:{action['port']} {times}"
        case {"grpc": action}:
            return f"grpc <pod>:{action['port']} {action.get('service') or ''} {times}"
    return f"unknown {times}"


# ---- the environment ----


def _describe_environment(text: Text, container: Object, pod: Object | None) -> None:
    if container.get("envFrom"):
        inside = text.section("Environment Variables from")
        for source in container["envFrom"]:
            kind = "ConfigMap" if source.get("configMapRef") else "Secret" if source.get("secretRef") else ""
            named = source.get("configMapRef") or source.get("secretRef") or {}
            prefix = f" with prefix '{source['prefix']}'" if source.get("prefix") else ""
            inside.row(
                named.get("name", ""), f"{kind}{prefix}", f"Optional: {format_value(named.get('optional', False))}"
            )
    inside = text.list_section("Environment", container.get("env"))
    for variable in container.get("env") or ():
        if variable.get("valueFrom"):
            cells = _describe_value_source(variable["valueFrom"], container, pod)
            if cells:
                inside.row(f"{variable['name']}:", *cells)
        else:
            inside.field(variable["name"], *variable.get("value", "").split("\n"))


def _describe_value_source(source: Object, container: Object, pod: Object | None) -> tuple[str, ...]:
    match source:
        case {"fieldRef": found}:
            path = found["fieldPath"]
            value = pod["metadata"].get(path.removeprefix("metadata."), "") if pod and path in _RESOLVED_FIELDS else ""
            return (f"{value} ({found.get('apiVersion', '')}:{path})",)
        case {"resourceFieldRef": found}:
            name = found["resource"]
            value = resource_amount(name, found.get("divisor") or "0", container)
            if value == "0" and name in ("limits.cpu", "limits.memory"):
                value = "node allocatable"
            return (f"{value} ({name})",)
        case {"secretKeyRef": found}:
            place = f"in secret '{found.get('name', '')}'"
        case {"configMapKeyRef": found}:
            place = f"of config map '{found.get('name', '')}'"
        case _:
            return ()
    return f"<set to the key '{found['key']}' {place}>", f"Optional: {format_value(found.get('optional', False))}"


def resource_amount(resource: str, divisor: str, container: Mapping[str, Any]) -> str:
    """The amount of a resource such as `limits.cpu`, in units of the divisor."""
    which, _, name = resource.partition(".")
    amount = Quantity(((container.get("resources") or {}).get(which) or {}).get(name, "0"))
    unit = Quantity(divisor) or Quantity("1")
    return str(ceil(amount.milli / unit.milli) if name == "cpu" else ceil(amount.value / unit.value))


# ---- volumes in containers ----


def _describe_mounts(text: Text, container: Object) -> None:
    mounts = container.get("volumeMounts") or []
    none = () if mounts else ("<none>",)
    text.row("Mounts:", *none)
    for mount in sorted(mounts, key=lambda mount: mount["mountPath"]):
        flags = "ro" if mount.get("readOnly") else "rw"
        flags += f",path={quoted(mount['subPath'])}" if mount.get("subPath") else ""
        text.inside().row(f"{mount['mountPath']} from {mount['name']} ({flags})")
    if container.get("volumeDevices"):
        text.row("Devices:", *none)  # Without mounts, kubectl prints <none> after "Devices:" too.
        for device in sorted(container["volumeDevices"], key=lambda device: device["devicePath"]):
            text.inside().row(f"{device['devicePath']} from {device['name']}")
