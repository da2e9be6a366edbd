"""Goal: what other programs change in the kernel is put back, and nothing is written while nothing has changed.
Method: single rounds of each part, in an empty network namespace. test_pod_network.py shows it with real pods."""

import asyncio
import os
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from knarr.agent import AgentConfig
from knarr.kits.system import netns
from knarr.network import claim, firewall
from knarr.network.attachments import parse_attachment
from knarr.network.dns import LISTEN_PORTS, ClusterDns
from knarr.network.elements import DesiredState, Elements, service_elements
from knarr.network.host_ports import HostPorts
from knarr.network.nft import Nft, NftError, ServiceTable, check_nftables_support
from knarr.network.pod_routes.link_monitor import LinkMonitor
from knarr.network.pod_routes.masquerade import MasqueradeTable
from knarr.network.pod_routes.routes import VXLAN_ID, VXLAN_PORT
from knarr.network.pod_routes.rtnetlink import ADDRESS_GROUP, LINK_GROUP
from knarr.network.policy.table import PolicyTable
from knarr.network.services import Backends, Endpoint, Service, ServicePort, Slice

PODS, DNS = "10.244.0.0/16", "10.96.0.10"
TCP, UDP = socket.SOCK_STREAM, socket.SOCK_DGRAM
WEB = Service("d", "web", cluster_addresses=("10.96.0.5",), ports=(ServicePort("", "tcp", 80),))
BACKENDS = Backends({"a": Slice("d", "a", "web", 4, (("", "tcp", 8080),), (Endpoint("192.0.2.1"),))})


@pytest.fixture(autouse=True)
def nft(core_threads: None) -> Iterator[Nft]:
    with netns.inside_new_namespace():
        shell("ip link add eth0 up type bridge; ip address add 192.0.2.1/24 dev eth0; ip route add default dev eth0")
        made = Nft()
        yield made
        made.close()


def shell(script: str) -> str:
    return subprocess.run(["sh", "-ec", script], check=True, stdout=subprocess.PIPE, text=True).stdout


@pytest.mark.parametrize(
    "damage",
    [
        "flush ruleset",
        "flush table ip knarr",
        "flush chain ip knarr pick",
        "flush map ip knarr endpoints",
        "delete element ip knarr addresses { 10.96.0.5 }",
        "insert rule ip knarr services accept",
        "add table ip knarr { flags dormant; }",
    ],
)
def test_a_changed_table_is_restored(nft: Nft, damage: str) -> None:
    table, desired = ServiceTable(nft, PODS), service_elements(WEB, BACKENDS, {})
    table.apply(desired)
    before = shell("nft list ruleset")
    shell(f"nft '{damage}'")
    table.apply(desired)
    assert shell("nft list ruleset") == before


def test_a_table_that_gets_only_differences_is_loaded_whole_after_a_flush_or_an_error(nft: Nft) -> None:
    table, desired = ServiceTable(nft, PODS), DesiredState()

    def follow(owner: str, part: Elements) -> int:
        desired.put((owner,), part)
        return asyncio.run(table.follow(desired))

    whole = follow("web", service_elements(WEB, BACKENDS, {}))
    assert follow("other", Elements({"addresses": {"10.96.0.6": ""}})) == 1
    shell("nft flush ruleset")
    assert follow("other", Elements({"addresses": {"10.96.0.7": ""}})) == whole + 1
    with pytest.raises(NftError):
        follow("other", Elements({"addresses": {"10.96.0.7": "", "10.96.0.8 . 1": ""}}))
    assert follow("other", Elements()) == whole
    table.cluster_cidr = f"10.9.0.0/16,{PODS}"
    assert follow("other", Elements()) == whole
    listed = shell("nft list ruleset")
    assert "10.9.0.0/16" in listed and "192.0.2.1 . 8080" in listed and "10.96.0.7" not in listed


def test_changes_of_other_tables_cause_no_reload(nft: Nft, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.network.linux.nft_monitor.QUEUE_BYTES", 4096)  # so that our own changes overflow it
    table, desired = ServiceTable(nft, PODS), service_elements(WEB, BACKENDS, {})
    assert table.apply(desired) > 0
    shell("nft add table inet knarr")
    PolicyTable(nft, PODS).apply(Elements({"pods_a": {f"10.244.0.{n}": "" for n in range(250)}}))
    check_nftables_support()
    assert table.apply(desired) == 0


@pytest.mark.parametrize(("changed", "intact"), [("ip ours", False), ("ip theirs", True)])
def test_a_concurrent_change_is_told_from_our_own(nft: Nft, changed: str, intact: bool) -> None:
    with nft.monitor.own_transaction("ip ours", replaces=True):
        nft.run("add table ip ours; add chain ip ours a")
        shell(f"nft 'add table {changed}; add chain {changed} b'")
    assert nft.monitor.is_intact("ip ours") == intact


def test_a_check_is_repeated_only_after_a_failure_or_a_change(nft: Nft) -> None:
    check = Mock(side_effect=[OSError("busy"), None, None])
    with pytest.raises(OSError, match="busy"):
        nft.check_if_changed("ip filter", check)
    for change, calls in (("", 2), ("nft add table ip other", 2), ("nft add table ip filter", 3), ("", 3)):
        shell(change)
        nft.check_if_changed("ip filter", check)
        assert check.call_count == calls


def test_a_check_of_links_is_repeated_only_after_a_failure_or_a_change() -> None:
    monitor, check = LinkMonitor(LINK_GROUP | ADDRESS_GROUP), Mock(side_effect=[OSError("busy"), *[None] * 4])
    with pytest.raises(OSError, match="busy"):
        monitor.check_if_changed(check, "a")
    link, address = "ip link add other type bridge", "ip address add 198.51.100.1/24 dev other"
    for change, desired, calls in (("", "a", 2), ("", "a", 2), (link, "a", 3), (address, "a", 4), ("", "b", 5)):
        shell(change)
        monitor.check_if_changed(check, desired)
        assert check.call_count == calls


def test_a_packet_to_a_service_keeps_its_mark(nft: Nft) -> None:
    ServiceTable(nft, PODS).apply(service_elements(WEB, BACKENDS, {}))
    nft.run("table ip vpn { chain c { type filter hook input priority 0; tcp dport 8080 mark != 0x80001 counter; }; }")
    with socket.create_server(("192.0.2.1", 8080)), socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, 0x80001)
        client.settimeout(30)
        assert client.connect_ex(("10.96.0.5", 80)) == 0
    assert "packets 0" in shell("nft list table ip vpn")


def test_a_pod_cannot_send_packets_into_the_tunnel(nft: Nft) -> None:
    shell("ip address add 10.244.0.2/32 dev eth0")
    PolicyTable(nft, PODS).apply(Elements())
    with socket.socket(type=socket.SOCK_DGRAM) as pod, socket.socket(type=socket.SOCK_DGRAM) as node:
        pod.bind(("10.244.0.2", 0))
        node.bind(("192.0.2.1", VXLAN_PORT))
        node.settimeout(30)
        ours, another = (b"\x08\0\0\0" + (number << 8).to_bytes(4) for number in (VXLAN_ID, 5))
        for header in (ours, another):
            pod.sendto(header, node.getsockname())
        assert node.recv(8) == another


@pytest.mark.parametrize(
    ("default", "last"),
    [
        ("iptables -P FORWARD DROP", []),
        ("iptables -A FORWARD -j REJECT", ["REJECT"]),
        ("iptables -N ufw-after-forward; iptables -A FORWARD -j ufw-after-forward", ["ufw-after-forward"]),
    ],
)
def test_firewall_rules_go_between_the_operators_rules_and_the_default(nft: Nft, default: str, last: list[str]) -> None:
    desired = firewall.accepted_matches(PODS, "knarr0", DNS, "10.96.0.1")
    firewall.repair(nft, desired, PODS)
    assert shell("nft list ruleset") == "", "without a firewall nothing is added"
    shell(f"iptables -P INPUT DROP; iptables -A FORWARD -d 192.0.2.9 -j DROP; {default}")
    before = shell("iptables -S")
    for damage in ("", "iptables -D FORWARD 3"):
        shell(damage)
        firewall.repair(nft, desired, PODS)
        targets = [rule.split(" -j ")[1].split()[0] for rule in shell("iptables -S FORWARD").splitlines()[1:]]
        assert targets == ["DROP", *["ACCEPT"] * len(desired["FORWARD"]), *last]
        assert firewall.needed_commands(shell("iptables -S"), desired) == []
    firewall.remove()
    assert shell("iptables -S") == before


def test_dns_works_beside_a_wildcard_server_and_is_restored(nft: Nft, tmp_path: Path) -> None:
    shell("ip link add knarr-dns type bridge; ip link set knarr-dns alias 'id /data'")
    server = ClusterDns("cluster.local", tmp_path / "resolv.conf", DNS, nft)
    server.put(WEB, BACKENDS)
    with socket.create_server(("", 53)), socket.create_server(("", LISTEN_PORTS[0])):
        for damage in ("", "nft flush ruleset", "ip address flush dev knarr-dns", "ip link delete knarr-dns"):
            shell(damage)
            server.configure()
            assert "10.96.0.5" in shell(f"busybox nslookup -type=a web.d.svc.cluster.local {DNS}")
    assert claim.read_owner_mark() == claim.OwnerMark("id", "/data")


def socket_behind(link: str, network: str, kind: socket.SocketKind) -> socket.socket:
    """A socket at NETWORK.2:8080, in another namespace that has this one as its router."""
    router = os.open(netns.OWN, os.O_RDONLY)
    with netns.inside_new_namespace():
        shell(f"ip link add eth0 up type veth peer name {link} netns /proc/{os.getpid()}/fd/{router}")
        shell(f"ip address add {network}.2/24 dev eth0; ip route add default via {network}.1")
        made = socket.socket(type=kind)
    os.close(router)
    shell(f"ip address add {network}.1/24 dev {link}; ip link set {link} up; sysctl net.ipv4.ip_forward=1")
    made.bind((f"{network}.2", 8080))
    made.settimeout(30)
    return made


def test_dns_resolves_ports_and_endpoints(nft: Nft, tmp_path: Path) -> None:
    server = ClusterDns("cluster.local", tmp_path / "resolv.conf", DNS, nft)
    server.put(WEB, BACKENDS)
    server.configure()
    for question, expected in (
        ("srv web.d.svc.cluster.local", "0 100 80 web.d.svc.cluster.local"),
        ("srv 192-0-2-1.web.d.svc.cluster.local", "0 100 8080 192-0-2-1.web.d.svc.cluster.local"),
        ("ptr 1.2.0.192.in-addr.arpa", "192-0-2-1.web.d.svc.cluster.local"),
    ):
        assert expected in shell(f"busybox nslookup -type={question} {DNS}")


def test_other_nodes_reach_dns_at_the_network_address_of_the_pod_range(nft: Nft, tmp_path: Path) -> None:
    server = ClusterDns("cluster.local", tmp_path / "resolv.conf", DNS, nft)
    server.put(WEB, BACKENDS)
    server.configure()  # the node has no range yet
    server.configure(["10.244.3.0/24"])
    query = bytes.fromhex("000701000001000000000000") + b"\3web\1d\3svc\7cluster\5local\0\0\1\0\1"
    with socket_behind("eth1", "198.51.100", UDP) as client:
        client.connect(("10.244.3.0", 53))
        client.send(query)
        assert client.recv(512).endswith(socket.inet_aton("10.96.0.5"))


def node_port_to(address: str, protocol: str) -> Elements:
    service = Service("d", "web", cluster_addresses=("10.96.0.5",), ports=(ServicePort("", protocol, 80, 30080),))
    endpoints = Slice("d", "a", "web", 4, (("", protocol, 8080),), (Endpoint(address),))
    return service_elements(service, Backends({"a": endpoints}), {})


def test_a_udp_flow_that_began_without_masquerading_gets_it(nft: Nft) -> None:
    ServiceTable(nft, PODS).apply(Elements())
    with socket_behind("eth1", "10.244.0", UDP) as pod, socket_behind("eth2", "198.51.100", UDP) as outside:
        for source in ("10.244.0.2", "198.51.100.1"):
            pod.sendto(b"x", outside.getsockname())
            assert outside.recvfrom(1)[1][0] == source
            MasqueradeTable(nft, "knarr0", PODS).configure(["10.244.0.0/24"])


def test_a_udp_flow_that_began_without_its_node_port_reaches_it(nft: Nft) -> None:
    MasqueradeTable(nft, "knarr0", PODS).configure(["10.244.0.0/24"])
    with socket_behind("eth1", "10.244.0", UDP) as pod, socket_behind("eth2", "198.51.100", UDP) as client:
        client.connect(("198.51.100.1", 30080))
        client.send(b"1")
        with pytest.raises(ConnectionRefusedError):
            client.recv(1)
        ServiceTable(nft, PODS).apply(node_port_to("10.244.0.2", "udp"))
        client.send(b"2")
        assert pod.recv(1) == b"2"


def test_the_firewall_passes_a_node_port_whose_endpoint_is_another_host(nft: Nft) -> None:
    shell("iptables -P FORWARD DROP")
    firewall.apply(firewall.accepted_matches(PODS, "knarr0", "", ""), PODS)
    ServiceTable(nft, PODS).apply(node_port_to("203.0.113.2", "tcp"))
    with socket_behind("eth1", "203.0.113", TCP) as server, socket_behind("eth2", "198.51.100", TCP) as client:
        server.listen()
        assert client.connect_ex(("198.51.100.1", 30080)) == 0


def test_a_host_that_denies_outgoing_traffic_reaches_its_pods() -> None:
    shell("iptables -P OUTPUT DROP; iptables -P INPUT DROP")
    firewall.apply(firewall.accepted_matches(PODS, "knarr0", "", ""), PODS)
    with socket_behind("eth1", "10.244.0", TCP) as pod, socket.socket() as host:
        pod.listen()
        host.settimeout(30)
        assert host.connect_ex(pod.getsockname()) == 0


def test_each_flushed_chain_of_a_host_port_is_restored(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("knarr.network.host_ports.TEARDOWN_SECONDS", 0.0)
    result = {
        "cniVersion": "0.4.0",
        "interfaces": [{"name": "eth0", "mac": "", "sandbox": "/unused"}] * 3,
        "ips": [{"version": "4", "interface": 2, "address": "192.0.2.2/24", "gateway": "192.0.2.1"}],
    }
    pod = parse_attachment(
        "abc", {"result": result, "ports": [{"hostPort": 81, "containerPort": 80, "protocol": "tcp"}]}
    )
    ports = HostPorts("knarr0", AgentConfig.cni_bin_dirs)
    ports.repair([pod])
    before = shell("iptables -t nat -S")
    assert "192.0.2.2:80" in before
    for chain in {rule.split()[1] for rule in before.splitlines() if rule.startswith("-A")}:
        shell(f"iptables -t nat -F {chain}")
        ports.repair([pod])
        assert shell("iptables -t nat -S") == before, chain
    caplog.clear()
    ports.repair([pod])
    assert not caplog.messages
