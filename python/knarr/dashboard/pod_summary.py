"""The cards for the containers and volumes of a pod, or of a workload's template."""

import shlex
from collections.abc import Iterator

from knarr.client.protocol import Object
from knarr.dashboard.cards import facts, grid, link, links_in, pairs, value
from knarr.dashboard.health import status_tone
from knarr.dashboard.pod_states import RUNNING_NOT_READY
from knarr.dashboard.usage import usage_cells
from knarr.kits.objects import at


def pod_cards(pod: Object, metrics: Object) -> Iterator[Object]:
    spec = pod.get("spec") or {}
    usage = {each["name"]: usage_cells(each) for each in metrics.get("containers") or []}
    for field, title in (
        ("container", "Container"),
        ("initContainer", "Init container"),
        ("ephemeralContainer", "Ephemeral container"),
    ):
        statuses = {each["name"]: each for each in at(pod, "status", f"{field}Statuses") or []}
        for container in spec.get(f"{field}s") or []:
            name = container["name"]
            state = _state(statuses[name], needs_ready=field == "container") if name in statuses else {}
            yield facts(f"{title} {name}", (state | usage.get(name, {}) | _container(container)).items())
    volumes = spec.get("volumes") or []
    yield grid("Volumes", ("Name", "Type", "Source"), map(_volume, volumes))
    settings = {
        "Service account": link("ServiceAccount", spec.get("serviceAccountName")),
        "Pull secrets": [link("Secret", each.get("name")) for each in spec.get("imagePullSecrets") or []],
        "Priority class": link("PriorityClass", spec.get("priorityClassName")),
        "Node selector": pairs(spec.get("nodeSelector")),
        "Host network": spec.get("hostNetwork"),
        "Restart policy": spec.get("restartPolicy"),
        "QoS class": at(pod, "status", "qosClass"),
    }
    yield facts("Pod settings", settings.items())


def _volume(volume: Object) -> tuple[object, ...]:
    source = links_in(volume) or at(volume, "hostPath", "path") or at(volume, "csi", "driver")
    return volume["name"], [key for key in volume if key != "name"], source


def _state(status: Object, needs_ready: bool) -> Object:
    state, about = next(iter((status.get("state") or {"waiting": {}}).items()))
    unready = state == "running" and needs_ready and not status.get("ready")
    text = RUNNING_NOT_READY if unready else about.get("reason") or state.capitalize()
    ended = about if state == "terminated" else at(status, "lastState", "terminated")
    return {
        "State": value(text, tone=status_tone(text)),
        "Message": about.get("message"),
        "Restarts": status.get("restartCount", 0),
        "Last exit": f"{ended.get('reason', 'Ended')}, code {ended.get('exitCode', 0)}" if ended else None,
    }


def _container(container: Object) -> Object:
    command = shlex.join([*(container.get("command") or []), *(container.get("args") or [])])
    return {
        "Image": container.get("image"),
        "Ports": [_port(each) for each in container.get("ports") or []],
        "Command": command and value(command, code=True),
        "Requests": ", ".join(pairs(at(container, "resources", "requests"))),
        "Limits": ", ".join(pairs(at(container, "resources", "limits"))),
        "Environment": [*map(_variable, container.get("env") or []), *links_in(container.get("envFrom"))],
        "Mounts": [f"{each['mountPath']} from {each['name']}" for each in container.get("volumeMounts") or []],
    } | {
        f"{name.title()} probe": _probe(container.get(f"{name}Probe")) for name in ("startup", "readiness", "liveness")
    }


def _port(port: Object) -> str:
    text = f"{port.get('name', '')} {port['containerPort']}/{port.get('protocol', 'TCP')}".strip()
    return f"{text}, host port {port['hostPort']}" if port.get("hostPort") else text


def _variable(variable: Object) -> Object | str:
    name, source = variable["name"], variable.get("valueFrom")
    if not source:
        return f"{name}={variable.get('value', '')}"
    if found := links_in(source):
        return found[0] | {"text": f"{name} from {found[0]['text']}"}
    field = at(source, "fieldRef", "fieldPath") or at(source, "resourceFieldRef", "resource")
    return f"{name} from {field or ', '.join(source)}"


def _probe(probe: Object | None) -> str:
    for field, title in (("httpGet", "GET"), ("tcpSocket", "TCP"), ("grpc", "gRPC")):
        if action := at(probe, field):
            return f"{title} :{action['port']}{action.get('path', '')}"
    return shlex.join(at(probe, "exec", "command") or [])
