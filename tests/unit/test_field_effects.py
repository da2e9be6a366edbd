"""Goal: the fields of tests/api/fields.txt that no larger test uses have their effect. Method: one small case each."""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import grpc.aio
import pytest
from knarr import Cluster
from knarr.agent.pods.probing.hooks import HookError, run_hook
from knarr.agent.pods.probing.probes import ContainerProbes, Target, run_probe
from knarr.agent.runtime import ExecResult
from knarr.agent.volumes import VolumeError, create_volume
from knarr.client.resources import (
    ENDPOINT_SLICES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    SERVICES,
    STORAGE_CLASSES,
)
from knarr.controllers.services import endpointslice
from knarr.errors import Conflict, Invalid
from knarr.network.services import parse_service

from tests.unit.agent.pods import test_isolation as isolation
from tests.unit.controllers.services import test_service_lb as balancers
from tests.unit.controllers.storage import test_storage as storage
from tests.unit.controllers.support import World

REAL = AsyncMock(**{"probe_tcp.return_value": None})  # a runtime that leaves probes to the agent
UNSUPPORTED_VOLUMES = """
    awsElasticBlockStore azureDisk azureFile cephfs cinder fc flexVolume flocker gcePersistentDisk gitRepo glusterfs
    iscsi photonPersistentDisk portworxVolume quobyte rbd scaleIO storageos vsphereVolume
""".split()  # noqa: SIM905


@pytest.mark.parametrize("source", UNSUPPORTED_VOLUMES)
def test_a_node_rejects_volume_types_that_it_cannot_mount(source: str) -> None:
    with pytest.raises(VolumeError, match=f"no volume plugin matched: {source}"):
        create_volume({"name": "v", source: {}}, Mock())


def test_a_seccomp_profile_and_all_parts_of_a_label_reach_the_runtime() -> None:
    label = {"user": "u", "role": "r", "type": "t", "level": "s0"}
    own = {"seccompProfile": {"type": "Localhost", "localhostProfile": "p.json"}, "seLinuxOptions": label}
    sent = isolation.request(isolation.EVERYTHING, own, securityContext={"seLinuxChangePolicy": "Recursive"})
    context = sent.linux.security_context
    assert Path(context.seccomp.localhost_ref).name == "p.json"
    assert {part: getattr(context.selinux_options, part) for part in label} == label
    assert sent.mounts[0].selinux_relabel


async def test_a_probe_waits_for_its_delay_and_has_its_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    pauses: list[float] = []
    sleep = asyncio.sleep

    async def skip(seconds: float) -> None:
        pauses.append(seconds)
        await sleep(0)

    monkeypatch.setattr(asyncio, "sleep", skip)
    runtime, ready = AsyncMock(**{"exec_sync.return_value": ExecResult(0, b"", b"")}), asyncio.Event()
    probe = {"exec": {"command": ["ready"]}, "initialDelaySeconds": 70, "timeoutSeconds": 600}
    target = Target("id", "", {"name": "c", "readinessProbe": probe})
    probes = ContainerProbes(runtime, target, 0.0, lambda: 10.0, ready.set, lambda *_: None)
    await ready.wait()
    await probes.close()
    assert (pauses[0], runtime.exec_sync.call_args.args[2]) == (60, 600)


async def test_a_probe_connects_to_its_own_host() -> None:
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1") as server:
        address = {"host": "127.0.0.1", "port": server.sockets[0].getsockname()[1]}
        outcome = await run_probe(REAL, {"tcpSocket": address, "timeoutSeconds": 120}, Target("id", "127.0.0.2", {}))
    assert outcome.ok


async def test_a_grpc_probe_asks_for_its_service() -> None:
    async def check(request: bytes, _: object) -> bytes:
        return b"\x08\x01" if request.endswith(b"shop") else b"\x08\x02"  # SERVING, NOT_SERVING

    server, methods = grpc.aio.server(), {"Check": grpc.unary_unary_rpc_method_handler(check)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("grpc.health.v1.Health", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        probes = [{"grpc": {"port": port, "service": name}, "timeoutSeconds": 120} for name in ("shop", "other")]
        assert [(await run_probe(REAL, each, Target("id", "127.0.0.1", {}))).ok for each in probes] == [True, False]
    finally:
        await server.stop(None)


async def test_a_hook_can_sleep_but_not_open_a_socket(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(asyncio, "sleep", sleep := AsyncMock())
    await run_hook(REAL, {"sleep": {"seconds": 70}}, {"name": "c"}, "id", "")
    sleep.assert_awaited_once_with(70)
    with pytest.raises(HookError, match="invalid handler"):
        await run_hook(REAL, {"tcpSocket": {"port": 1}}, {"name": "c"}, "id", "")


def test_the_proxy_reads_policies_timeouts_and_modes() -> None:
    spec = {
        "type": "LoadBalancer",
        "clusterIP": "10.96.0.5",
        "internalTrafficPolicy": "Local",
        "externalTrafficPolicy": "Local",
        "healthCheckNodePort": 30001,
        "sessionAffinity": "ClientIP",
        "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 60}},
    }
    ingress = [{"ip": "192.0.2.1", "ipMode": "VIP"}, {"ip": "192.0.2.2", "ipMode": "Proxy"}]
    status = {"loadBalancer": {"ingress": ingress}}
    read = parse_service({"metadata": {"namespace": "d", "name": "web"}, "spec": spec, "status": status})
    assert (read.internal_local, read.health_port, read.affinity_seconds) == (True, 30001, 60)
    assert read.external_addresses == ("192.0.2.1",)


def test_a_load_balancer_gets_only_the_address_that_it_asks_for() -> None:
    world = balancers.world(
        balancers.service("known", loadBalancerIP="10.0.0.2"),
        balancers.service("unknown", 81, loadBalancerIP="10.0.0.9"),
    )
    assert (balancers.addresses(world, "known"), balancers.addresses(world, "unknown")) == (["10.0.0.2"], [])
    assert any("no node has the address 10.0.0.9" in text for _, text in world.events)


def test_slices_have_the_target_port_and_application_protocol() -> None:
    world = World(endpointslice.CONTROLLER)
    port = {"name": "web", "port": 80, "protocol": "TCP", "targetPort": 8080, "appProtocol": "kubernetes.io/h2c"}
    spec = {"selector": {"app": "a"}, "ports": [port], "ipFamilies": ["IPv4"], "clusterIP": "10.96.0.5"}
    world.put(SERVICES, {"metadata": {"name": "s", "namespace": "d"}, "spec": spec})
    status = {"phase": "Running", "podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}]}
    pod = {"metadata": {"name": "p", "namespace": "d", "labels": {"app": "a"}}, "spec": {}, "status": status}
    world.put(storage.PODS, pod)
    world.settle()
    ((found,),) = (each["ports"] for each in world.of(ENDPOINT_SLICES) if each.get("endpoints"))
    assert found == {"name": "web", "port": 8080, "protocol": "TCP", "appProtocol": "kubernetes.io/h2c"}


@pytest.mark.parametrize(
    ("spec", "reason"),
    [
        ({"dataSource": {"kind": "PersistentVolumeClaim", "name": "a"}}, "dataSource is not supported"),
        ({"dataSourceRef": {"kind": "Backup", "apiGroup": "example.com", "name": "a"}}, "dataSource is not supported"),
        ({"volumeAttributesClassName": "fast"}, "volumeAttributesClassName is not supported"),
    ],
)
def test_local_path_rejects_what_only_a_driver_can_do(spec: dict[str, Any], reason: str) -> None:
    world = storage.world()
    claim = storage.claim(world, "c", **storage.CHOSEN)
    world.put(PERSISTENT_VOLUME_CLAIMS, claim | {"spec": claim["spec"] | spec})
    world.settle()
    assert not world.of(PERSISTENT_VOLUMES)
    assert any(event == "ProvisioningFailed" and reason in text for event, text in world.events)


def test_a_new_volume_has_the_reclaim_policy_of_its_class() -> None:
    world = storage.world()
    world.put(STORAGE_CLASSES, world.objects[STORAGE_CLASSES, "", "local-path"] | {"reclaimPolicy": "Retain"})
    storage.claim(world, "c", **storage.CHOSEN)
    world.settle()
    assert [each["spec"]["persistentVolumeReclaimPolicy"] for each in world.of(PERSISTENT_VOLUMES)] == ["Retain"]


def test_a_claim_binds_only_to_a_volume_with_its_labels_mode_and_attributes() -> None:
    world = storage.world()
    desired = {"volumeMode": "Block", "volumeAttributesClassName": "fast"}
    for name, labels, spec in (
        ("unlabelled", {}, desired),
        ("files", {"disk": "a"}, desired | {"volumeMode": "Filesystem"}),
        ("slow", {"disk": "a"}, desired | {"volumeAttributesClassName": "slow"}),
        ("right", {"disk": "a"}, desired),
    ):
        volume = storage.volume(world, name, "2Gi" if name == "right" else "1Gi", **spec)
        world.put(PERSISTENT_VOLUMES, volume | {"metadata": volume["metadata"] | {"labels": labels}})
    claim = storage.claim(world, "c", cls="")
    world.put(
        PERSISTENT_VOLUME_CLAIMS,
        claim | {"spec": claim["spec"] | desired | {"selector": {"matchLabels": {"disk": "a"}}}},
    )
    world.settle()
    assert storage.state(world)["c"] == ("Bound", "right")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(controllers=()) as started:
        yield started


def test_a_node_port_is_reserved_even_if_none_are_allocated(cluster: Cluster) -> None:
    def create(name: str) -> list[int | None]:
        ports = [{"name": "a", "port": 80, "nodePort": 30010}, {"name": "b", "port": 81}]
        spec = {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False, "ports": ports}
        service = cluster.client.create(
            {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}
        )
        return [port.get("nodePort") for port in service.spec.ports]

    assert create("first") == [30010, None]
    with pytest.raises(Invalid, match="provided port is already allocated"):
        create("second")


def test_a_gated_pod_is_not_bound(cluster: Cluster) -> None:
    spec = {"containers": [{"name": "c", "image": "i"}], "schedulingGates": [{"name": "wait"}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "gated"}, "spec": spec}
    cluster.client.apply({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}})
    assert cluster.client.create(pod).status.conditions[0].reason == "SchedulingGated"
    binding = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": "gated"}, "target": {"name": "n1"}}
    with pytest.raises(Conflict, match=r"has non-empty \.spec\.schedulingGates"):
        cluster.client.create(binding)
