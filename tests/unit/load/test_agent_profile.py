"""Goal: hollow nodes of the profile `agent` hold the watches of the real agent, and use every master that they may.
Method: the parts of the agent start their informers, without a kernel; a fake client lists the masters."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock
from urllib.parse import parse_qsl

import knarr
import pytest
from knarr.agent.images.sync import LoadedImages
from knarr.client import Connection, Informer
from knarr.cluster.api import masters as known_masters
from knarr.cluster.roles import node_key_follower
from knarr.load import masters
from knarr.load.nodes import AGENT_WATCHES
from knarr.network.node import NetworkConfig, NodeNetwork

from tests.cluster.agent.node import NODE, TestNode
from tests.support.polling import until


def network_of(directory: Path) -> NodeNetwork:
    config = NetworkConfig(
        node_name=NODE,
        cluster_cidr="10.244.0.0/16",
        bridge="unused",
        own_network=True,
        pod_routing="auto",
        cluster_domain="cluster.local",
        resolv_conf=directory,
        cni_dir=directory,
        cni_bin_dirs=(),
        dns_address="10.96.0.10",
    )
    return NodeNetwork(config, Mock(), record=Mock(), pod_cidrs=tuple, pods=list)


async def test_the_profile_has_the_watches_of_the_agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    started, follow = list[tuple[str, list[tuple[str, str]]]](), Informer.run

    async def forever(*_arguments: object) -> None:
        await asyncio.Future()

    async def record(informer: Informer) -> None:
        started.append((informer._path, sorted(informer._params(changedFields=informer._changed_fields).items())))
        if not isinstance(informer._client, Mock):
            await follow(informer)
        if informer.resource.kind != "ConfigMap":
            informer.synced.set()
        await forever()

    monkeypatch.setattr(Informer, "run", record)
    for module in ("node", "service_proxy.proxy", "pod_routes.node_watch", "policy.enforcer"):
        monkeypatch.setattr(f"knarr.network.{module}.reconcile", forever)
    paths = [path.format(name=NODE) for path in (*AGENT_WATCHES, "/api/v1/pods?fieldSelector=spec.nodeName={name}")]
    expected = sorted((path.partition("?")[0], sorted(parse_qsl(path.partition("?")[2]))) for path in paths)
    async with TestNode(tmp_path, "hollow"):
        monkeypatch.setattr("knarr.client.HttpClient", Mock(return_value=AsyncMock()))
        monkeypatch.setattr("knarr.client.load_kubeconfig", Mock())
        images = LoadedImages(AsyncMock(), NODE, AsyncMock(), tmp_path, AsyncMock(), AsyncMock(), AsyncMock())
        keys = node_key_follower.follow_key_rotations(Mock(), Mock(), Mock())
        parts = (network_of(tmp_path).run(), images.run(), known_masters.watch_masters(Mock(), Mock()), keys)
        tasks = [asyncio.create_task(part) for part in parts]
        try:
            await until(lambda: len(started) >= len(expected))
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
    assert sorted(started) == expected


def test_no_part_of_the_agent_has_an_informer_that_the_comparison_lacks() -> None:
    package = Path(knarr.__file__).parent
    files = (file for part in ("agent", "network", "cluster") for file in (package / part).rglob("*.py"))
    assert {str(file.relative_to(package)) for file in files if "Informer(" in file.read_text()} == {
        "agent/images/sync.py",
        "agent/node/status.py",
        "agent/parts.py",
        "agent/pods/referenced_objects.py",  # only for pods that name ConfigMaps or Secrets
        "agent/volumes/csi/registry.py",  # only with a CSI driver
        "agent/volumes/pod_certificates.py",  # only for pods with such a volume
        "agent/volumes/trust_bundles.py",  # likewise
        "cluster/api/masters.py",
        "cluster/ingress/issuer.py",  # only on masters
        "cluster/roles/admin_tasks.py",  # likewise
        "cluster/roles/node_key_follower.py",
        "network/watches.py",
    }


@pytest.mark.parametrize(
    ("listed", "elsewhere", "used"),
    [
        (["127.0.0.2"], True, []),
        (["127.0.0.2", "127.0.0.3", "127.0.0.9", "192.0.2.4"], False, ["127.0.0.2", "127.0.0.3"]),
        (["127.0.0.2", "192.0.2.4"], True, ["127.0.0.2", "192.0.2.4"]),
        (["127.0.0.2", "127.0.0.9"], True, []),
    ],
)
async def test_nodes_use_the_masters_that_respond_and_may_be_loaded(
    monkeypatch: pytest.MonkeyPatch, listed: list[str], elsewhere: bool, used: list[str]
) -> None:
    async def responds(master: Connection) -> bool:
        return "127.0.0.9" not in master.servers[0]

    monkeypatch.setattr(masters, "_responds", responds)
    monkeypatch.setattr(masters, "is_local", lambda master: "//127." in master.servers[0])
    client: Any = AsyncMock()
    endpoints = [{"addresses": [address]} for address in listed]
    client.request.return_value = json.dumps({"ports": [{"port": 6443}], "endpoints": endpoints})
    found = await masters.with_all_masters(client, Connection(("https://balancer",)), elsewhere)
    assert list(found.servers) == ([f"https://{address}:6443" for address in used] or ["https://balancer"])


async def test_masters_on_one_machine_are_used_at_their_own_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(masters, "_responds", AsyncMock(return_value=True))
    client: Any = AsyncMock()
    members = [{"address": "127.0.0.2:6444"}, {"address": "127.0.0.3:7444"}]
    client.request.return_value = json.dumps({"members": members})
    found = await masters.with_all_masters(client, Connection(("https://balancer",)), allow_remote=True)
    assert found.servers == ("https://127.0.0.2:6443", "https://127.0.0.3:7443")
