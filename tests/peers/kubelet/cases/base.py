"""What a case is, and the node and the objects that all cases can rely on."""

import base64
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

NODE, NODE_IP, POD_CIDR, NAMESPACE = "node-1", "10.201.0.2", "10.245.0.0/24", "cases"
SCRATCH = Path("/run/compare")
DATA, HOST = SCRATCH / "node", SCRATCH / "host"
RESOLV_CONF = "nameserver 192.0.2.53\nsearch corp.example lab.example.\noptions timeout:2 rotate\n"
# These stand for every time and every pod's address in an observation.
TIME, POD_IP = "2000-01-01T00:00:00Z", "10.245.0.2"

BUSYBOX = "knarr.dev/busybox:1"
IMAGES: dict[str, dict[str, Any]] = {
    BUSYBOX: {"Cmd": ["sh"]},
    "knarr.dev/busybox:2": {"Cmd": ["sh"], "Env": ["PATH=/bin", "VERSION=2"]},
    "docker.io/library/short:1": {"Cmd": ["sh"], "Env": ["PATH=/bin"]},
    "knarr.dev/user:number": {"User": "1234"},
    "knarr.dev/user:group": {"User": "1234:5678"},
    "knarr.dev/user:name": {"User": "nobody"},
    "knarr.dev/user:root": {"User": "0"},
    "knarr.dev/entry:1": {
        "Entrypoint": ["sh", "-c", 'echo "$@"; exec sleep 3600', "entry"],
        "Cmd": ["from", "image"],
        "Env": ["PATH=/bin", "FROM_IMAGE=1", "A=image"],
        "WorkingDir": "/www",
    },
}
# containerd misses a kill that comes right after a container's start or before its end.
USE_MEMORY = "sleep 3; dd if=/dev/zero of=/dev/null bs=200M 2>/dev/null; sleep 3; exit 137"
SERVE = "trap 'exit 0' TERM; sleep 3600 & wait"


class Step(NamedTuple):
    """An action, and the conditions after which the pod is observed. `drive.py` has the words of both."""

    until: str
    action: str = ""
    argument: Any = None


@dataclass(frozen=True)
class Case:
    """objects: created before the pod."""

    name: str
    pod: dict[str, Any]
    steps: tuple[Step, ...]
    objects: tuple[dict[str, Any], ...] = ()


def container(name: str = "main", script: str = "", **fields: Any) -> dict[str, Any]:
    """A container that runs the script, with the case's own directory of the host at /host; or one that only sleeps."""
    if script:
        fields["volumeMounts"] = [*fields.get("volumeMounts", ()), {"name": "host", "mountPath": "/host"}]
    command = ["sh", "-c", script] if script else ["sleep", "3600"]
    return {"name": name, "image": BUSYBOX, "command": command, **fields}


def sidecar(name: str = "side", script: str = "", **fields: Any) -> dict[str, Any]:
    return container(name, script, restartPolicy="Always", **fields)


def init(name: str = "init", **fields: Any) -> dict[str, Any]:
    return container(name, command=["true"], **fields)


def case(
    name: str,
    *containers: dict[str, Any],
    until: str = "ready",
    then: tuple[Step, ...] = (),
    objects: tuple[dict[str, Any], ...] = (),
    metadata: dict[str, Any] | None = None,
    **spec: Any,
) -> Case:
    defaults = {"nodeName": NODE, "automountServiceAccountToken": False, "enableServiceLinks": False}
    spec = defaults | {"terminationGracePeriodSeconds": 1, "containers": list(containers or [container()])} | spec
    every = (*spec["containers"], *spec.get("initContainers", ()))
    if any(mount["name"] == "host" for each in every for mount in each.get("volumeMounts", ())):
        spec["volumes"] = [*spec.get("volumes", ()), {"name": "host", "hostPath": {"path": str(HOST / name)}}]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, **(metadata or {})}, "spec": spec}
    return Case(name, pod, (Step(until), *then), objects)


def api_object(kind: str, name: str, api_version: str = "v1", **fields: Any) -> dict[str, Any]:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def encoded(**values: bytes) -> dict[str, str]:
    return {key: base64.b64encode(value).decode() for key, value in values.items()}


def resources(requests: str = "", limits: str = "") -> dict[str, Any]:
    """Each part is "CPU/MEMORY"; either may be empty."""
    parts = {"requests": requests, "limits": limits}
    return {
        part: {name: value for name, value in zip(("cpu", "memory"), text.split("/"), strict=True) if value}
        for part, text in parts.items()
        if text
    }


def _service(name: str, address: str, *ports: dict[str, Any]) -> dict[str, Any]:
    return api_object("Service", name, spec={"clusterIP": address, "ports": list(ports)})


OBJECTS = (
    api_object("Namespace", NAMESPACE),
    api_object("ServiceAccount", "robot"),
    api_object(
        "ConfigMap",
        "settings",
        data={"a": "one", "b.conf": "x = 1\ny = $(A)\n", "9-odd": "", "A": "from-map"},
        binaryData=encoded(binary=b"\x00\xff"),
    ),
    api_object("ConfigMap", "empty"),
    api_object("Secret", "login", data=encoded(user=b"admin", password="pä$$ word\n".encode(), a=b"secret")),
    api_object(
        "RuntimeClass",
        "heavy",
        "node.k8s.io/v1",
        handler="runc",
        overhead={"podFixed": {"cpu": "15m", "memory": "9Mi"}},
    ),
    _service("web-app", "10.96.0.50", {"name": "http-alt", "port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"}),
    _service("headless", "None", {"port": 80}),
)
