"""Goal: the network's parts notice their replacements and their own gaps, and do not fight others.
Method: single rounds of each part, in an empty network namespace."""

import asyncio
import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest
from knarr.kits.system import netns
from knarr.network import replacements
from knarr.network.attachments import LocalPod, LocalPods
from knarr.network.dns import SPARE_ADDRESS, ClusterDns
from knarr.network.nft import Nft
from knarr.network.pod_routes.routes import parse_peer
from knarr.network.pod_routes.routing import Router
from knarr.network.policy.enforcer import Enforcer
from knarr.network.policy.port_guard import UNSUPPORTED, PortGuardTable
from knarr.network.service_proxy.service_state import ServiceState
from knarr.network.services import DNS_MANAGER, MANAGED_BY_LABEL

from tests.cluster.network.test_network_objects import deliver, item
from tests.cluster.network.test_network_repair import DNS, PODS, shell


@pytest.fixture(autouse=True)
def nft(core_threads: None) -> Iterator[Nft]:
    with netns.inside_new_namespace(), closing(Nft()) as made:
        shell("ip link add eth0 up type bridge; ip address add 192.0.2.1/24 dev eth0")
        yield made


@pytest.mark.parametrize(
    ("command", "part"),
    [
        ("nft add table ip kube-proxy", "service-proxy"),
        ("iptables -t nat -N KUBE-SERVICES", "service-proxy"),
        ("nft add table inet kube-network-policies", "network-policy"),
        ("iptables -N KUBE-ROUTER-FORWARD", "network-policy"),
        ("ip link add cali1 type bridge", "network-policy"),
    ],
)
def test_a_part_is_reported_if_it_runs_twice_or_not_at_all(command: str, part: str) -> None:
    def reported(*disabled: str) -> list[str]:
        return [name for name, text in replacements.describe(replacements.survey(True), disabled, True).items() if text]

    assert (reported(), reported(part)) == ([], [part])
    shell(command)
    assert (reported(), reported(part)) == ([part], [])


def test_the_routes_of_another_network_stay_while_it_is_in_use() -> None:
    peers = {}
    for n in "123":
        status = {"addresses": [{"type": "InternalIP", "address": f"192.0.2.{n}"}]}
        peers[n] = parse_peer(item(n, spec={"podCIDR": f"10.244.{n}.0/24"}, status=status), Mock())
    router = Router("1", always_tunnel=False)
    router.apply(peers, PODS)
    shell("ip route replace 10.244.2.0/24 via 192.0.2.9; ip route delete 10.244.3.0/24")
    router.apply({}, PODS, keep_foreign=True)
    assert shell("ip route | grep -o 'via [0-9.]*'") == "via 192.0.2.9\nvia 192.0.2.3\n"
    router.apply({}, PODS)
    assert "192.0.2.9" not in shell("ip route")


@pytest.mark.parametrize(
    ("namespace", "manager", "ready", "replaces"),
    [
        ("kube-system", "", True, True),
        ("kube-system", "", False, False),
        ("kube-system", DNS_MANAGER, True, False),
        ("tenant", "", True, False),
    ],
)
def test_only_ready_servers_in_kube_system_replace_dns(
    namespace: str, manager: str, ready: bool, replaces: bool
) -> None:
    state, ports = ServiceState("here", frozenset({DNS})), [{"port": 53, "protocol": "UDP"}]
    servers = item(
        "dns", namespace, ports=ports, endpoints=[{"addresses": ["10.244.0.5"], "conditions": {"ready": ready}}]
    )
    servers["metadata"]["labels"][MANAGED_BY_LABEL] = manager
    state.put_service(item("dns", namespace, spec={"clusterIP": DNS, "ports": ports}), Mock())
    state.put_slice(servers, Mock())
    assert ("10.244.0.5" in str(state.sync_all(None).whole().maps)) == bool(state.dns_replacement(DNS)) == replaces


def test_the_dns_address_is_no_external_address_while_dns_is_off() -> None:
    state = ServiceState("here")
    state.dns_address = DNS
    spec = {"clusterIP": "10.96.0.77", "externalIPs": [DNS], "ports": [{"port": 53, "protocol": "UDP"}]}
    state.put_service(item("dns", "tenant", spec=spec), Mock())
    rules = str(state.sync_all(None).whole().maps)
    assert "10.96.0.77" in rules and DNS not in rules
    assert "the address of the cluster's DNS" in state.problems["tenant", "dns"]


def test_dns_avoids_the_cluster_ip_beside_kube_proxy_and_withdraws_completely(nft: Nft, tmp_path: Path) -> None:
    server = ClusterDns("cluster.local", tmp_path / "resolv.conf", DNS, nft)
    for other_proxy, target in ((False, DNS), (True, SPARE_ADDRESS), (False, DNS)):
        server.configure(other_proxy=other_proxy)
        assert f"dnat to {target}:" in shell("nft list ruleset")
        server.withdraw()
        assert shell("nft list tables; ip -4 address show dev knarr-dns") == ""


def enforcer_with_a_policy(nft: Nft, cni_dir: Path) -> Enforcer:
    pods = LocalPods(lambda: [LocalPod(item("new", spec={}), "box", ("10.244.0.2",))], cni_dir)
    enforcer = Enforcer(Mock(), Mock(), "here", nft, PODS, pods)
    deliver(enforcer.namespaces)
    deliver(enforcer.pods)
    deliver(enforcer.policies, item("closed"))
    asyncio.run(enforcer.step())
    return enforcer


def test_a_kernel_without_bridge_tables_enforces_the_ip_rules_and_warns(
    nft: Nft, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert PortGuardTable(nft).is_supported()
    monkeypatch.setattr(PortGuardTable, "family", "arp")  # The kernel rejects the table's hooks in this family.
    assert enforcer_with_a_policy(nft, tmp_path).describe_weakness() == UNSUPPORTED
    assert "10.244.0.2 : jump" in nft.run("list map ip knarr-policies ingress")


def test_policies_for_pods_that_bypass_the_host_are_reported(nft: Nft, tmp_path: Path) -> None:
    (tmp_path / "results").mkdir()
    (tmp_path / "results/box.json").write_text(
        json.dumps({"result": {"interfaces": [{"name": "eth0", "sandbox": "/a"}]}})
    )
    assert "not enforced in d" in enforcer_with_a_policy(nft, tmp_path).describe_gap()
