"""Goal: hollow nodes of the profile `agent` hold the watches of the real agent, and use every master that they may.
Method: the parts of the agent start their informers, without a kernel; a fake client lists the masters."""

import asyncio
import json
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock
from urllib.parse import urlsplit

import knarr
import pytest
from knarr.agent.images.sync import LoadedImages
from knarr.agent.node.lease import Heartbeat
from knarr.client import Client, Connection, Informer
from knarr.cluster.api import masters as known_masters
from knarr.cluster.roles import node_key_follower
from knarr.load import masters
from knarr.load.agents import AGENT_CONNECTIONS, AGENT_PROXY_WATCHES, AGENT_WATCHES
from knarr.network.node import NetworkConfig, NodeNetwork
from knarr.settings.declarations import Settings

from tests.cluster.agent.node import NODE, TestNode
from tests.support.polling import until

# What the core's hollow agents add: their pods, the three tables, and the masters' endpoints.
BUILT_IN = (
    "/api/v1/pods", "/api/v1/services", "/apis/discovery.k8s.io/v1/endpointslices", "/api/v1/nodes",
    "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices",
)  # fmt: skip


def network_of(directory: Path, client: Client) -> NodeNetwork:
    config = NetworkConfig(
        settings=Settings(),
        node_name=NODE,
        bridge="unused",
        own_network=True,
        resolv_conf=directory,
        cni_dir=directory,
        cni_bin_dirs=(),
        dns_address="10.96.0.10",
    )
    return NodeNetwork(config, client, record=Mock(), pod_cidrs=tuple, pods=list)


async def test_the_profile_has_the_watches_and_connections_of_the_agent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    started, follow = list[Any](), Informer.run

    async def forever(*_arguments: object) -> None:
        await asyncio.Future()

    async def record(informer: Informer) -> None:
        started.append(informer)
        if informer.resource.kind == "Pod":
            await follow(informer)
        if informer.resource.kind != "ConfigMap":
            informer.synced.set()
        await forever()

    monkeypatch.setattr(Informer, "run", record)
    monkeypatch.setattr(Heartbeat, "_renew", renew := AsyncMock())
    monkeypatch.setattr("knarr.agent.connections.load_kubeconfig", lambda _: Connection(("http://127.0.0.1:1",)))
    for module in ("node", "service_proxy.proxy", "pod_routes.node_watch", "policy.enforcer", "connection_shares"):
        monkeypatch.setattr(f"knarr.network.{module}.reconcile", forever)
    monkeypatch.setattr("knarr.network.service_proxy.service_routes.has_route", lambda _: True)
    expected = sorted(urlsplit(path).path for path in (*AGENT_WATCHES, *AGENT_PROXY_WATCHES, *BUILT_IN))
    forwarder = Mock(lease_interval=lambda: None, lease=lambda like: like, requests=lambda like: like)
    async with TestNode(tmp_path, "hollow", proxy_kubeconfig=tmp_path, _forwarder=forwarder) as node:
        agent: Any = node.agent
        client, proxy = agent.companion.client, agent.companion.proxy_client()
        network = network_of(tmp_path, proxy)
        started.remove(agent.service_watch)  # A node with a network shares the proxy's watch instead.
        parts = (
            network.share_services(Mock()).run(),
            network.run(),
            LoadedImages(client, NODE, AsyncMock(), tmp_path, AsyncMock(), AsyncMock(), AsyncMock()).run(),
            known_masters.watch_masters(Mock(), proxy, Mock()),
            node_key_follower.follow_key_rotations(Mock(), agent.companion, Mock()),
        )
        tasks = [asyncio.create_task(part) for part in parts]
        try:
            await until(lambda: len(started) >= len(expected) and renew.called)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
    transports = {each.transport for each in (client, agent.objects._client, *(each._client for each in started))}
    assert transports == {client.transport, proxy.transport}  # The proxy's has the same connection.
    assert renew.call_args.args[0].transport not in transports and AGENT_CONNECTIONS == 2
    assert sorted(each._path for each in started) == expected


def test_no_part_of_the_agent_has_a_client_that_the_comparison_lacks() -> None:
    package = Path(knarr.__file__).parent
    files = (file for part in ("agent", "network") for file in (package / part).rglob("*.py"))
    assert {str(file.relative_to(package)) for file in files if "HttpClient(" in file.read_text()} == {
        "agent/connections.py",  # for the Lease
        "agent/images/peers.py",  # to other nodes
        "agent/node/lease.py",
        "network/virtual/leases.py",  # only on the candidates for a virtual address
        "network/virtual/node_task.py",  # for single requests
    }


def test_no_part_of_the_agent_has_an_informer_that_the_comparison_lacks() -> None:
    package = Path(knarr.__file__).parent
    parts = ("agent", "network", "cluster", "images", "ingress", "manifests", "volumes")
    files = (file for part in parts for file in (package / part).rglob("*.py"))
    assert {str(file.relative_to(package)) for file in files if "Informer(" in file.read_text()} == {
        "agent/images/sync.py",
        "agent/node/status.py",
        "agent/parts/network.py",
        "agent/parts/pods.py",
        "agent/pods/referenced_objects.py",  # only for pods that name ConfigMaps or Secrets
        "agent/volumes/csi/registry.py",  # only with a CSI driver
        "agent/volumes/pod_certificates.py",  # only for pods with such a volume
        "agent/volumes/trust_bundles.py",  # likewise
        "cluster/api/masters.py",
        "ingress/issuer.py",  # only on masters
        "cluster/roles/admin_tasks.py",  # likewise
        "ingress/dual_stack.py",  # likewise
        "ingress/fault_events.py",  # likewise
        "ingress/monitor.py",  # likewise
        "ingress/readiness.py",  # likewise
        "ingress/repair.py",  # likewise
        "cluster/roles/record_keeper.py",  # likewise
        "volumes/master/scheduler.py",  # likewise
        "volumes/master/service.py",  # likewise
        "cluster/roles/node_key_follower.py",
        "network/policy/policy_watch.py",
        "network/watches.py",
    }


@pytest.mark.parametrize(
    ("listed", "used"),
    [
        (["127.0.0.2"], []),
        (["127.0.0.2", "127.0.0.3", "127.0.0.9"], ["127.0.0.2", "127.0.0.3"]),
        (["127.0.0.2", "127.0.0.9"], []),
    ],
)
async def test_nodes_use_the_masters_that_respond(
    monkeypatch: pytest.MonkeyPatch, listed: list[str], used: list[str]
) -> None:
    async def responds(master: Connection) -> bool:
        return "127.0.0.9" not in master.servers[0]

    monkeypatch.setattr(masters, "_responds", responds)
    client: Any = AsyncMock()
    endpoints = [{"addresses": [address]} for address in listed]
    client.request.return_value = json.dumps({"ports": [{"port": 6443}], "endpoints": endpoints})
    found = await masters.with_all_masters(client, Connection(("https://balancer",)))
    assert list(found.servers) == ([f"https://{address}:6443" for address in used] or ["https://balancer"])


async def test_masters_on_one_machine_are_used_at_their_own_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(masters, "_responds", AsyncMock(return_value=True))
    client: Any = AsyncMock()
    members = [{"address": "127.0.0.2:6444"}, {"address": "127.0.0.3:7444"}]
    client.request.return_value = json.dumps({"members": members})
    found = await masters.with_all_masters(client, Connection(("https://balancer",)))
    assert found.servers == ("https://127.0.0.2:6443", "https://127.0.0.3:7443")
