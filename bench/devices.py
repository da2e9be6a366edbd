"""How many pods a second get a node and a device, beside Kubernetes; and pods without claims, beside the last release.

usage: python -m bench.devices NODES      runs both at another size

The nodes exist only as objects, with eight devices each. The time runs from the creation of the first pod until a watch
has seen the last one bound, so it includes the API server's work. Kubernetes' clients have no limit on their rate.
"""

import json
import sys
import time
from collections import defaultdict
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

from bench.harness.main import run
from bench.harness.peer_flags import PEER_FLAGS
from bench.harness.results import KNARR, RELEASE, Figure, Unavailable
from bench.release import compile_python, release
from tests.support.http2 import Connection, Outcome, Request
from tests.support.peer import Peer
from tests.support.sides import NODE, Knarr, Side

Object = dict[str, Any]

NODES = 1000
DEVICES_PER_NODE = 8
PODS_PER_NODE = 2
"""In each of the two rows of `measure`, so half of the devices are in use at the end."""
PLAIN_PODS_PER_NODE = 10
ROUNDS = 3
IN_FLIGHT = 64
REST_SECONDS = 2
KNARR_FLAGS = ("--node-monitor-grace-period", "3600")

DRIVER = "gpu.example.com"
GROUP = "/apis/resource.k8s.io/v1"
CLAIMS = f"{GROUP}/namespaces/default/resourceclaims"
TEMPLATES = f"{GROUP}/namespaces/default/resourceclaimtemplates"
PODS = "/api/v1/namespaces/default/pods"
LARGE = {"cel": {"expression": f"device.capacity['{DRIVER}'].memory.compareTo(quantity('40Gi')) >= 0"}}
CLAIM_SPEC = {"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu", "selectors": [LARGE]}}]}}


def measure(directory: Path, nodes: int = NODES) -> list[Figure]:
    numbers = range(nodes * PODS_PER_NODE)
    rows = {
        "each pod names a claim": [pod(f"named-{n}", resourceClaimName=f"claim-{n}") for n in numbers],
        "each pod gets a claim from a template": [pod(f"own-{n}", resourceClaimTemplateName="gpu") for n in numbers],
    }
    figures = []
    for side in (Peer(directory / "peer", flags=PEER_FLAGS), Knarr(directory / "knarr", KNARR_FLAGS)):
        with side.running():
            add_nodes(side, nodes)
            add_devices(side, nodes)
            create(side, TEMPLATES, [resource("ResourceClaimTemplate", "gpu", {"spec": CLAIM_SPEC})])
            create(side, CLAIMS, (resource("ResourceClaim", f"claim-{n}", CLAIM_SPEC) for n in numbers))
            for label, pods in rows.items():
                figures.append(Figure(label, "pods/s", {side.name: binding_rate(side, pods)}))
            check_allocations(read(side, PODS)["items"], read(side, CLAIMS)["items"])
    return figures


def measure_unused(directory: Path, nodes: int = NODES) -> list[Figure]:
    """The two versions take turns in clusters without devices, and each figure is a median."""
    compile_python(RELEASE)
    pods = [pod(f"plain-{number}") for number in range(nodes * PLAIN_PODS_PER_NODE)]
    rates: defaultdict[str, list[float]] = defaultdict(list)
    for turn in range(ROUNDS):
        for name in (RELEASE, KNARR):
            side = Knarr(directory / f"{name}-{turn}", KNARR_FLAGS)
            if name == RELEASE:
                side.command = release()
            with side.running():
                add_nodes(side, nodes)
                rates[name].append(binding_rate(side, pods))
    return [Figure("pods without claims", "pods/s", {name: median(each) for name, each in rates.items()})]


class BindingWatch:
    """Counts the pods that are bound from now on. It decodes few events, to leave the CPU to the servers."""

    def __init__(self, side: Side, connection: Connection) -> None:
        self.connection = connection
        self.bound = 0
        self.version = read(side, f"{PODS}?limit=1")["metadata"]["resourceVersion"]
        self._open()

    def wait_for(self, count: int) -> None:
        while self.bound < count:
            if self.stream.ended:  # kube-apiserver ends a watch that falls behind
                self._resume()
            else:
                self.connection.receive()

    def _open(self) -> None:
        self.last_event = self.partial_line = b""
        path = f"{PODS}?watch=1&resourceVersion={self.version}&fieldSelector=spec.nodeName!%3D"
        self.stream = self.connection.watch(path, self._count)

    def _resume(self) -> None:
        if self.last_event:
            event = json.loads(self.last_event)
            if event["type"] == "ERROR":
                raise Unavailable(f"the watch of pods failed: {event['object']['message']}")
            self.version = event["object"]["metadata"]["resourceVersion"]
        self._open()

    def _count(self, data: bytes) -> None:
        *events, self.partial_line = (self.partial_line + data).split(b"\n")
        for event in events:
            self.bound += event.startswith(b'{"type":"ADDED"')
            self.last_event = event


def binding_rate(side: Side, pods: list[Object]) -> float:
    """Create the pods, and wait until all are bound. Returns pods a second."""
    requests = [Request("POST", PODS, json.dumps(each).encode()) for each in pods]
    time.sleep(REST_SECONDS)
    with side.connect() as connection:
        watch = BindingWatch(side, connection)
        began = time.monotonic()
        check_responses(connection.many(requests, IN_FLIGHT))
        watch.wait_for(len(pods))
        return len(pods) / (time.monotonic() - began)


def check_allocations(pods: list[Object], claims: list[Object]) -> None:
    """Raises Unavailable unless each pod with a claim has one device of its own, on its node."""
    nodes = {each["metadata"]["uid"]: each["spec"]["nodeName"] for each in pods if each["spec"].get("resourceClaims")}
    taken = set()
    for claim in claims:
        if "allocation" not in claim.get("status", {}):
            continue
        [result] = claim["status"]["allocation"]["devices"]["results"]
        [consumer] = claim["status"]["reservedFor"]
        device = f"{result['pool']}/{result['device']}"
        if device in taken:
            raise Unavailable(f"the device {device} was allocated twice")
        taken.add(device)
        if nodes.pop(consumer["uid"], None) != result["pool"]:
            raise Unavailable(f"the pod {consumer['name']} is not on the node of its device {device}")
    if nodes:
        raise Unavailable(f"{len(nodes)} pods were bound without a device")


def add_nodes(side: Side, count: int) -> None:
    capacity = {"cpu": "64", "memory": "256Gi", "pods": "110"}
    status = {"capacity": capacity, "allocatable": capacity, "conditions": [{"type": "Ready", "status": "True"}]}
    names = [f"node-{number}" for number in range(count)]
    nodes = ({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": status} for name in names)
    create(side, "/api/v1/nodes", nodes)
    send(side, (node_patch(name, taints=None) for name in names))  # a new node has one until it is Ready
    if isinstance(side, Knarr):
        send(side, [node_patch(NODE, unschedulable=True)])  # its agent would run pods


def add_devices(side: Side, nodes: int) -> None:
    selector = {"cel": {"expression": f"device.driver == '{DRIVER}'"}}
    create(side, f"{GROUP}/deviceclasses", [resource("DeviceClass", "gpu", {"selectors": [selector]})])
    create(side, f"{GROUP}/resourceslices", (resource_slice(f"node-{number}") for number in range(nodes)))


def resource_slice(node: str) -> Object:
    """No two devices are equal, as with real drivers."""
    devices = [
        {
            "name": f"gpu-{index}",
            "attributes": {"index": {"int": index}, "uuid": {"string": f"{node}-{index}"}},
            "capacity": {"memory": {"value": "80Gi"}},
        }
        for index in range(DEVICES_PER_NODE)
    ]
    pool = {"name": node, "generation": 1, "resourceSliceCount": 1}
    return resource("ResourceSlice", node, {"driver": DRIVER, "nodeName": node, "pool": pool, "devices": devices})


def resource(kind: str, name: str, spec: Object) -> Object:
    return {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def pod(name: str, **claim_source: str) -> Object:
    resources: Object = {"requests": {"cpu": "100m", "memory": "100Mi"}}
    spec: Object = {"containers": [{"name": "pause", "image": "registry.k8s.io/pause:3.10", "resources": resources}]}
    if claim_source:
        spec["resourceClaims"] = [{"name": "gpu", **claim_source}]
        resources["claims"] = [{"name": "gpu"}]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def node_patch(name: str, **spec: object) -> Request:
    body = json.dumps({"spec": spec}).encode()
    return Request("PATCH", f"/api/v1/nodes/{name}", body, "application/merge-patch+json")


def create(side: Side, path: str, items: Iterable[Object]) -> None:
    send(side, (Request("POST", path, json.dumps(item).encode()) for item in items))


def send(side: Side, requests: Iterable[Request]) -> None:
    with side.connect() as connection:
        check_responses(connection.many(requests, IN_FLIGHT))


def check_responses(outcome: Outcome) -> None:
    if outcome.failed:
        raise Unavailable(f"{outcome.failed} requests failed: {outcome.first_error}")


def read(side: Side, path: str) -> Any:
    with side.connect() as connection:
        return json.loads(connection.request("GET", path)[1])


if __name__ == "__main__":
    size = int(sys.argv[1])
    parts = {"devices": partial(measure, nodes=size), "devices-unused": partial(measure_unused, nodes=size)}
    sys.exit(max(run(name, f"python -m bench.devices {size}", part, record=False) for name, part in parts.items()))
