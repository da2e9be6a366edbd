"""Goal: a node tells CSI drivers what kubelet tells them, and undoes every step that may have happened. Method: a real
API server with the volume controllers, and a gRPC server that records requests. `tests/manual.sh csi` has real
drivers."""

import asyncio
import base64
import itertools
import json
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import grpc
import pytest
from google.protobuf.json_format import MessageToDict
from google.protobuf.message_factory import GetMessageClass
from knarr import Cluster
from knarr.agent.pods.env import ConfigError, Sources
from knarr.agent.pods.referenced_objects import volume_of
from knarr.agent.runtime import Device
from knarr.agent.volumes import Context, PodVolumes, Token
from knarr.agent.volumes.csi import grpc_calls, manager, registry, statistics
from knarr.agent.volumes.csi.manager import CsiManager
from knarr.agent.volumes.csi.node_info import NODE_IDS, announce
from knarr.client import ConnectionFailed, HttpClient, NotFound, load_kubeconfig
from knarr.client.informer import Informer, ObjectSink
from knarr.client.resources import (
    CSI_DRIVERS,
    CSI_NODES,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    SECRETS,
    VOLUME_ATTACHMENTS,
)
from knarr.conventions.csi_names import attachment_name
from knarr.kits.tasks import TaskSet

from tests.support.polling import DEADLINE_SECONDS, until

NUMBERS = itertools.count()
STAGE, PUBLISH, UNPUBLISH, UNSTAGE = (f"Node{step}Volume" for step in ("Stage", "Publish", "Unpublish", "Unstage"))
TOKEN = "head." + base64.urlsafe_b64encode(b'{"exp":1800000000}').decode().rstrip("=") + ".signature"


class Node:
    """A node with one driver, which has the same name, as have its volume and claim."""

    def __init__(self, client: HttpClient, root: Path) -> None:
        self.client, self.root, self.name = client, root, f"n{next(NUMBERS)}"
        self.calls: list[tuple[str, dict[str, Any]]] = []
        self.errors: dict[str, grpc.StatusCode] = {}
        self.held: dict[str, asyncio.Event] = {}
        self.events: list[str] = []
        self.responses: dict[str, Any] = {
            "GetInfo": {"type": "CSIPlugin", "name": self.name, "supported_versions": ["1.0.0"]},
            "NodeGetInfo": {"node_id": "id", "accessible_topology": {"segments": {"zone": "a"}}},
        }
        self.set_capabilities("STAGE_UNSTAGE_VOLUME")

    def set_capabilities(self, *names: str) -> None:
        self.responses["NodeGetCapabilities"] = {"capabilities": [{"rpc": {"type": name}} for name in names]}

    async def start_agent(self) -> None:
        self.csi, self._tasks = CsiManager(self.client, self.name, self.root, self.root / "pods"), TaskSet("node")
        self.csi.on_update(await self.client.get(NODES, self.name))
        sink = ObjectSink(lambda _event, node, _before: self.csi.on_update(node))
        watch = Informer(self.client, NODES, sink, field_selector=f"metadata.name={self.name}")
        for run in (watch.run, self.csi.run_registration, self.csi.run_reports):
            self._tasks.spawn(run())

    async def stop_agent(self) -> None:
        await self._tasks.close()
        await self.csi.close()

    async def start_driver(self) -> None:
        self.server = grpc.aio.server()
        for service in grpc_calls._SERVICES:
            methods = {method.name: self._handler(method) for method in service.methods}
            self.server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(service.full_name, methods)])
        (self.root / "plugins_registry").mkdir(exist_ok=True)
        self.server.add_insecure_port(f"unix://{self.root}/plugins_registry/driver.sock")
        await self.server.start()

    def _handler(self, method: Any) -> Any:
        async def handle(request: Any, context: Any) -> bytes:
            self.calls.append((method.name, MessageToDict(request, preserving_proto_field_name=True)))
            if method.name in self.held:
                await self.held[method.name].wait()
            if method.name in self.errors:
                await context.abort(self.errors[method.name], "injected")
            return GetMessageClass(method.output_type)(**self.responses.get(method.name, {})).SerializeToString()

        return grpc.unary_unary_rpc_method_handler(handle, GetMessageClass(method.input_type).FromString)

    def requests(self, method: str) -> list[dict[str, Any]]:
        return [request for name, request in self.calls if name == method]

    def steps(self) -> list[str]:
        return [name for name, _ in self.calls if name.endswith("Volume")]

    async def create(self, resource: Any, name: str = "", **fields: Any) -> None:
        body = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": name or self.name}}
        await self.client.create(resource, {**body, **fields}, "default" if resource.namespaced else "")

    async def claim(self) -> dict[str, Any]:
        return await self.client.get(PERSISTENT_VOLUME_CLAIMS, self.name, "default")

    async def prepare(self, driver: dict[str, Any] | None = None, csi: Any = None, **spec: Any) -> None:
        """Start the driver, and bind the claim."""
        await self.start_driver()
        await self.create(CSI_DRIVERS, spec={"attachRequired": False, **(driver or {})})
        common = {"accessModes": ["ReadWriteOnce"], "storageClassName": "", "volumeMode": "Filesystem"}
        common |= {key: spec[key] for key in common.keys() & spec.keys()}
        source = {"driver": self.name, "volumeHandle": "h", **(csi or {})}
        await self.create(PERSISTENT_VOLUMES, spec={**common, **spec, "capacity": {"storage": "1Gi"}, "csi": source})
        await self.create(
            PERSISTENT_VOLUME_CLAIMS,
            spec={**common, "volumeName": self.name, "resources": {"requests": {"storage": "1Gi"}}},
        )

        async def is_ready() -> bool:
            return (await self.claim())["status"]["phase"] == "Bound" and self.csi.registered(self.name) is not None

        await until(is_ready)

    def pod(self, uid: str = "u", source: Any = None, in_use: bool = False, **spec: Any) -> PodVolumes:
        async def token(audience: str, seconds: int) -> Token:
            return Token(TOKEN, 0.0)

        def record(reason: str, message: str) -> None:
            self.events.append(reason)

        volumes = [{"name": "v", **(source or {"persistentVolumeClaim": {"claimName": self.name}})}]
        metadata = {"name": "p", "namespace": "default", "uid": uid}
        pod = {"metadata": metadata, "spec": {"serviceAccountName": "sa", "volumes": volumes, **spec}}
        claimed = partial(volume_of, self.client, pod)
        more = {"mounts": False, "warn": record, "inform": record, "reject": record, "csi": self.csi}
        return PodVolumes(
            Context(pod, self.root / "pods" / uid, Sources, token, claimed, is_in_use=lambda _: in_use, **more)
        )


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(controllers=("persistentvolume_binder",)) as made:
        yield made


@pytest.fixture
async def node(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    monkeypatch.setattr(registry, "SCAN_SECONDS", 0.02)
    monkeypatch.setattr(statistics, "CALL_SECONDS", DEADLINE_SECONDS)
    client = HttpClient(load_kubeconfig(cluster.kubeconfig))
    with tempfile.TemporaryDirectory() as root:  # the path of a socket must be short
        made = Node(client, Path(root))
        await made.create(NODES)
        await made.start_agent()
        yield made
        await made.stop_agent()
        await made.server.stop(None)
    await client.close()


async def listed_drivers(node: Node) -> list[tuple[str, str]] | None:
    try:
        found = (await node.client.get(CSI_NODES, node.name))["spec"].get("drivers") or ()
    except NotFound:
        return None
    return [(driver["name"], driver["nodeID"]) for driver in found]


async def until_drivers(node: Node, *expected: tuple[str, str]) -> None:
    async def check() -> bool:
        return await listed_drivers(node) == list(expected)

    await until(check)


async def test_a_driver_is_listed_while_its_socket_exists(node: Node) -> None:
    await node.start_driver()
    await until(lambda: node.requests("NotifyRegistrationStatus") == [{"plugin_registered": True}])
    metadata = (await node.client.get(NODES, node.name))["metadata"]
    assert (metadata["labels"]["zone"], json.loads(metadata["annotations"][NODE_IDS])) == ("a", {node.name: "id"})
    await node.stop_agent()
    node.responses["NodeGetInfo"]["node_id"] = "new"
    await node.start_agent()
    await until_drivers(node, (node.name, "new"))
    await node.stop_agent()
    await node.server.stop(None)
    await node.start_agent()
    await until_drivers(node)


@pytest.mark.parametrize("is_response_lost", [False, True])
async def test_a_driver_that_leaves_during_its_registration_is_withdrawn(
    node: Node, monkeypatch: pytest.MonkeyPatch, is_response_lost: bool
) -> None:
    sockets, scans = registry.sockets, []
    has_left = asyncio.Event()

    def scan(directory: Path) -> Any:
        scans.append(sockets(directory))
        return scans[-1]

    async def announce_and_leave(client: HttpClient, name: str, drivers: Any) -> None:
        await announce(client, name, drivers)
        if drivers:
            (node.root / "plugins_registry" / "driver.sock").unlink()
            has_left.set()
            await until(lambda: not scans[-1])
            if is_response_lost:
                raise ConnectionFailed("injected")

    await node.stop_agent()
    monkeypatch.setattr(registry, "sockets", scan)
    monkeypatch.setattr(manager, "announce", announce_and_leave)
    await node.start_agent()
    await node.start_driver()
    await until(has_left.is_set)
    await until_drivers(node)
    assert node.csi.registered(node.name) is None


@pytest.mark.parametrize(
    ("method", "change", "message"),
    [
        ("GetInfo", {"type": "OddPlugin"}, 'plugins of type "OddPlugin" are not supported'),
        ("GetInfo", {"supported_versions": ["0.3.0"]}, "but not 1.x"),
        ("NodeGetInfo", {"node_id": ""}, "reports no node id"),
        ("NodeGetInfo", {"accessible_topology": {"segments": {"zone": "b"}}}, "topology value collision"),
    ],
)
async def test_a_rejected_plugin_is_told_why(node: Node, method: str, change: Any, message: str) -> None:
    await node.client.patch(NODES, node.name, {"metadata": {"labels": {"zone": "a"}}})
    node.responses[method] |= change
    await node.start_driver()
    statuses = await until(lambda: node.requests("NotifyRegistrationStatus"))
    assert message in statuses[0]["error"] and await listed_drivers(node) is None


async def test_the_driver_gets_secrets_options_pod_and_tokens(node: Node) -> None:
    node.set_capabilities("STAGE_UNSTAGE_VOLUME", "VOLUME_MOUNT_GROUP", "SINGLE_NODE_MULTI_WRITER")
    source: dict[str, Any] = {"fsType": "xfs", "volumeAttributes": {"a": "b"}}
    for step in ("Stage", "Publish"):
        await node.create(SECRETS, step.lower(), stringData={"key": step})
        source[f"node{step}SecretRef"] = {"name": step.lower(), "namespace": "default"}
    driver = {"podInfoOnMount": True, "tokenRequests": [{"audience": "vault"}], "requiresRepublish": True}
    await node.prepare(driver, source, mountOptions=["noexec"])
    pod = node.pod(securityContext={"fsGroup": 7})
    assert await pod.setup() == {} and await pod.setup() == {} and pod.renew_at() < float("inf")
    assert node.steps() == [STAGE, PUBLISH, PUBLISH]
    [stage], [publish, _] = node.requests(STAGE), node.requests(PUBLISH)
    mount = {"fs_type": "xfs", "mount_flags": ["noexec"], "volume_mount_group": "7"}
    assert stage["volume_capability"] == {"mount": mount, "access_mode": {"mode": "SINGLE_NODE_MULTI_WRITER"}}
    assert (stage["secrets"], stage["volume_context"]) == ({"key": "Stage"}, {"a": "b"})
    assert publish["secrets"] == {"key": "Publish"} and publish["staging_target_path"] == stage["staging_target_path"]
    assert publish["target_path"] == f"{node.root}/pods/u/volumes/kubernetes.io~csi/{node.name}/mount"
    context = {key.removeprefix("csi.storage.k8s.io/"): value for key, value in publish["volume_context"].items()}
    tokens = json.loads(context.pop("serviceAccount.tokens"))
    assert tokens == {"vault": {"token": TOKEN, "expirationTimestamp": "2027-01-15T08:00:00Z"}}
    pod_info = {"pod.name": "p", "pod.namespace": "default", "pod.uid": "u", "serviceAccount.name": "sa"}
    assert context == {"a": "b", "ephemeral": "false", **pod_info}


async def test_a_volume_is_in_use_before_it_is_mounted_and_until_its_last_pod_is_gone(node: Node) -> None:
    await node.prepare({"attachRequired": True})
    unique = f"kubernetes.io/csi/{node.name}^h"

    async def is_in_use(expected: bool = True) -> bool:
        status = (await node.client.get(NODES, node.name))["status"]
        return status.get("volumesInUse") == ([unique] if expected else None)

    first, second = node.pod("first"), node.pod("second")
    setups = asyncio.gather(first.setup(), second.setup())
    await until(is_in_use)
    assert node.steps() == []
    name = attachment_name(node.name, "h", node.name)
    spec = {"attacher": node.name, "nodeName": node.name, "source": {"persistentVolumeName": node.name}}
    await node.create(VOLUME_ATTACHMENTS, name, spec=spec)
    status = {"attached": True, "attachmentMetadata": {"lun": "1"}}
    await node.client.patch(VOLUME_ATTACHMENTS, name, {"status": status}, subresource="status")
    status = {"volumesAttached": [{"name": unique, "devicePath": ""}]}
    await node.client.patch(NODES, node.name, {"status": status}, subresource="status")
    assert await setups == [{}, {}] and node.requests(STAGE)[0]["publish_context"] == {"lun": "1"}
    await first.teardown()
    await node.stop_agent()
    await node.start_agent()
    await until(lambda: node.csi.registered(node.name))
    assert await is_in_use()
    await node.csi.release("second")
    assert node.steps() == [STAGE, PUBLISH, PUBLISH, UNPUBLISH, UNPUBLISH, UNSTAGE]
    await until(partial(is_in_use, False))


@pytest.mark.parametrize(
    ("method", "code", "undone"),
    [
        (STAGE, grpc.StatusCode.INVALID_ARGUMENT, []),
        (STAGE, grpc.StatusCode.DEADLINE_EXCEEDED, [UNSTAGE]),
        (PUBLISH, grpc.StatusCode.INVALID_ARGUMENT, [UNSTAGE]),
        (PUBLISH, grpc.StatusCode.UNAVAILABLE, [UNPUBLISH, UNSTAGE]),
    ],
)
async def test_a_failed_call_is_undone_if_it_may_have_worked(node: Node, method: str, code: Any, undone: Any) -> None:
    await node.prepare()
    node.errors[method] = code
    pod = node.pod()
    assert (await pod.setup())["v"].endswith("desc = injected")
    node.calls.clear()
    await pod.teardown()
    assert node.steps() == undone and not (node.root / "pods/u").exists()


async def test_the_cleanup_waits_for_a_call_in_progress(node: Node) -> None:
    await node.prepare()
    node.held[PUBLISH] = asyncio.Event()
    pod = node.pod()
    setup = asyncio.ensure_future(pod.setup())
    await until(lambda: node.requests(PUBLISH))
    setup.cancel()
    teardown = asyncio.ensure_future(pod.teardown())
    await asyncio.wait((teardown,), timeout=0.1)
    assert node.steps() == [STAGE, PUBLISH]
    node.held[PUBLISH].set()
    await teardown
    assert node.steps() == [STAGE, PUBLISH, UNPUBLISH, UNSTAGE]


@pytest.mark.parametrize("problem", ["injected", "Directory not empty", "not found in the list of registered"])
async def test_files_at_the_target_are_never_deleted(node: Node, problem: str, monkeypatch: Any) -> None:
    await node.prepare()
    pod = node.pod()
    assert await pod.setup() == {}
    data = node.root / node.requests(PUBLISH)[0]["target_path"] / "data"
    data.parent.mkdir()
    data.touch()
    if problem == "injected":
        node.errors[UNPUBLISH] = grpc.StatusCode.INTERNAL
    elif problem.startswith("not found"):
        monkeypatch.setattr(manager, "DRIVER_SECONDS", 0.0)
        await node.server.stop(None)
        await until_drivers(node)
    with pytest.raises(OSError, match=problem):
        await pod.teardown()
    assert data.exists() and UNSTAGE not in node.steps() and node.events == ["FailedUnmount"]


@pytest.mark.parametrize(
    ("policy", "fs_type", "mode", "applied"),
    [
        ("ReadWriteOnceWithFSType", "ext4", "ReadWriteOnce", True),
        ("ReadWriteOnceWithFSType", "", "ReadWriteOnce", False),
        ("ReadWriteOnceWithFSType", "ext4", "ReadWriteMany", False),
        ("File", "", "ReadWriteMany", True),
        ("None", "ext4", "ReadWriteOnce", False),
    ],
)
async def test_the_fs_group_policy(node: Node, policy: str, fs_type: str, mode: str, applied: bool) -> None:
    await node.prepare({"fsGroupPolicy": policy}, {"fsType": fs_type}, accessModes=[mode])
    target = node.root / "pods/u/volumes/kubernetes.io~csi" / node.name / "mount"
    target.mkdir(0o700, parents=True)
    assert await node.pod(securityContext={"fsGroup": target.stat().st_gid}).setup() == {}
    assert target.stat().st_mode & 0o7777 == (0o2770 if applied else 0o700)


@pytest.mark.parametrize(("difference", "mode"), [(0, 0o700), (1, 0o2770)])
async def test_a_second_pod_applies_only_a_different_fs_group(node: Node, difference: int, mode: int) -> None:
    await node.prepare({"fsGroupPolicy": "File"})
    target = node.root / "pods/u/volumes/kubernetes.io~csi" / node.name / "mount"
    target.mkdir(0o700, parents=True)
    assert await node.pod(in_use=True, securityContext={"fsGroup": target.stat().st_gid + difference}).setup() == {}
    assert target.stat().st_mode & 0o7777 == mode


@pytest.mark.parametrize("mode", ["Persistent", "Ephemeral"])
async def test_an_inline_volume_needs_a_driver_that_allows_it(node: Node, mode: str) -> None:
    await node.prepare({"volumeLifecycleModes": [mode], "attachRequired": True})
    errors = await node.pod(source={"csi": {"driver": node.name, "readOnly": True}}).setup()
    if mode == "Persistent":
        assert errors["v"].startswith('volume mode "Ephemeral" not supported') and node.steps() == []
    else:
        assert errors == {} and node.steps() == [PUBLISH] and node.requests(PUBLISH)[0]["readonly"]


async def test_a_block_volume_is_a_device_and_not_a_mount(node: Node) -> None:
    await node.prepare(volumeMode="Block")
    pod = node.pod()
    assert await pod.setup() == {} and node.requests(PUBLISH)[0]["volume_capability"]["block"] == {}
    host = f"{node.root}/plugins/kubernetes.io/csi/volumeDevices/publish/{node.name}/u"
    devices = pod.container_devices({"name": "c", "volumeDevices": [{"name": "v", "devicePath": "/dev/v"}]})
    assert devices == (Device("/dev/v", host, "mrw"),)
    assert str((node.root / "pods/u/volumeDevices/kubernetes.io~csi" / node.name).readlink()) == host
    with pytest.raises(ConfigError, match="has volumeMode Block, but is specified in volumeMounts"):
        pod.container_mounts({"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}, Sources())


@pytest.mark.parametrize(
    ("stage", "code", "capacity", "stage_after"),
    [
        ("NodeResizePending", None, "2Gi", None),
        (None, None, "2Gi", None),
        ("ControllerResizeInProgress", None, "1Gi", "ControllerResizeInProgress"),
        ("NodeResizePending", grpc.StatusCode.OUT_OF_RANGE, "1Gi", "NodeResizeInfeasible"),
        ("NodeResizePending", grpc.StatusCode.FAILED_PRECONDITION, "1Gi", "NodeResizeInProgress"),
    ],
)
async def test_expansion(node: Node, stage: Any, code: Any, capacity: str, stage_after: Any) -> None:
    node.set_capabilities("EXPAND_VOLUME")
    await node.prepare()
    pod = node.pod()
    assert await pod.setup() == {} and node.steps() == [PUBLISH]
    node.errors = {"NodeExpandVolume": code} if code else {}
    await node.client.patch(PERSISTENT_VOLUMES, node.name, {"spec": {"capacity": {"storage": "2Gi"}}})
    if stage:
        status = {"allocatedResources": {"storage": "2Gi"}, "allocatedResourceStatuses": {"storage": stage}}
        await node.client.patch(
            PERSISTENT_VOLUME_CLAIMS, node.name, {"status": status}, "default", subresource="status"
        )
    await pod.setup()
    assert await pod.setup() == {}
    status = (await node.claim())["status"]
    assert status["capacity"] == {"storage": capacity}
    assert (status.get("allocatedResourceStatuses") or {}).get("storage") == stage_after
    sizes = [request["capacity_range"]["required_bytes"] for request in node.requests("NodeExpandVolume")]
    assert sizes == ([] if stage == "ControllerResizeInProgress" else [str(2 << 30)])


@pytest.mark.parametrize(("allocated", "stage"), [("1Gi", "NodeResizeInProgress"), ("2Gi", "NodeResizeInfeasible")])
async def test_a_failing_expansion_ends_if_the_claim_requests_another_size(
    node: Node, allocated: str, stage: str
) -> None:
    node.set_capabilities("EXPAND_VOLUME")
    await node.prepare()
    node.errors = {"NodeExpandVolume": grpc.StatusCode.INTERNAL}
    status = {
        "capacity": {"storage": "1Mi"},
        "allocatedResources": {"storage": allocated},
        "allocatedResourceStatuses": {"storage": "NodeResizePending"},
    }
    await node.client.patch(PERSISTENT_VOLUME_CLAIMS, node.name, {"status": status}, "default", subresource="status")
    pod = node.pod()
    for expected in ("NodeResizeInProgress", stage):
        assert "NodeExpandVolume failed" in (await pod.setup())["v"]
        assert (await node.claim())["status"]["allocatedResourceStatuses"] == {"storage": expected}


async def test_statistics_come_from_the_driver(node: Node) -> None:
    node.set_capabilities("GET_VOLUME_STATS")
    node.responses["NodeGetVolumeStats"] = {"usage": [{"unit": "BYTES", "total": 9, "used": 9}]}
    await node.prepare()
    pod = node.pod()
    await pod.setup()
    sizes = {"capacityBytes": 9, "availableBytes": 0, "usedBytes": 9}
    assert await pod.statistics() == [{"name": "v", "pvcRef": {"name": node.name, "namespace": "default"}, **sizes}]
    node.errors["NodeGetVolumeStats"] = grpc.StatusCode.INTERNAL
    assert await pod.statistics() == []


def test_an_agent_without_drivers_does_not_load_their_messages() -> None:
    script = "import sys, knarr.agent.agent; print([name for name in sys.modules if 'csi._messages' in name])"
    assert subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout == "[]\n"
