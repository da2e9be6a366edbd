"""Goal: hosts of several sites form a cluster over WireGuard, as docs/operating/vpn.md says, and a broken path is
reported.

Method: three network namespaces with real containers. `hub` is the master. `home` is behind NAT. `edge` has a /32
address and its routes in table 52, as with Tailscale. The two reach each other through the hub.
"""

import json
import re
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest
from knarr.kits.crypto.certificates import key_hash

from tests.support import wireguard
from tests.support.clusters import KNARR, Done, eventually, logs, run
from tests.support.hosts import HostCluster, hosts, routed
from tests.support.who_page import PAGE, SCRIPT
from tests.support.wireguard import WireGuard

NODES = ("hub", "home", "edge")
VPN = "10.8.0.0/24"
OUTER_COUNTER = f"""
table ip outer {{
    chain in {{ type filter hook prerouting priority -400; iifname eth0 jump count; }}
    chain out {{ type filter hook postrouting priority 400; oifname eth0 jump count; }}
    chain count {{ udp sport {wireguard.PORT} accept; udp dport {wireguard.PORT} accept; counter; }}
}}"""


@dataclass
class Sites:
    hosts: dict[str, HostCluster]
    links: dict[str, WireGuard]
    refusals: dict[str, str]
    pods: dict[str, str]

    @property
    def hub(self) -> HostCluster:
        return self.hosts["hub"]

    def shell(self, node: str, script: str) -> str:
        done = run(*self.hosts[node].prefix, "sh", "-ec", script)
        assert done.code == 0, done.err
        return done.out

    def fetch(self, node: str, url: str, seconds: int = 5) -> str:
        done = self.hub.kubectl("exec", node, "--", "timeout", str(seconds), "wget", "-q", "-O", "-", url)
        return done.out if done.code == 0 else ""

    def who(self, node: str, other: str) -> str:
        return self.fetch(node, f"http://{self.pods[other]}:8080/cgi-bin/who")

    def problem(self, node: str) -> str:
        done = self.hosts[node].knarr("status")
        return done.err if done.code else ""


def connect(folder: Path, namespaces: list[str], hub_address: str) -> dict[str, WireGuard]:
    policy = ("Table = 52", "PostUp = ip rule add lookup 52 pref 5270", "PreDown = ip rule del pref 5270", "MTU = 1280")
    hub = WireGuard(folder, namespaces[0], "10.8.0.1/24")
    home = WireGuard(folder, namespaces[1], "10.8.0.2/24")
    edge = WireGuard(folder, namespaces[2], "10.8.0.3/32", *policy)
    for link in (home, edge):
        hub.add_peer(link)
        link.add_peer(hub, [VPN], hub_address)
    return {"hub": hub, "home": home, "edge": edge}


def join(host: HostCluster, hub: HostCluster, server: str) -> Done:
    token = hub.knarr("token", "create").out.strip()
    ca_hash = key_hash((hub.data_dir / "pki" / "ca.crt").read_bytes())
    return host.knarr("join", "--node-name", host.node, "--server", server, "--token", token, "--ca-hash", ca_hash)


def start_pods(hub: HostCluster) -> dict[str, str]:
    for name in NODES:
        container = {"name": "c", "image": "knarr.dev/busybox:1", "command": ["sh", "-c", f"echo hello; {SCRIPT}"]}
        spec = {"nodeName": name, "containers": [container], "terminationGracePeriodSeconds": 0}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"on": name}}, "spec": spec}
        hub.ok("create", "-f", "-", stdin=json.dumps(pod))
    hub.ok("wait", "--for=condition=Ready", "pods", "--all", "--timeout=120s")
    return {pod["metadata"]["name"]: pod["status"]["podIP"] for pod in hub.json("get", "pods")["items"]}


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[Sites]:
    folder = tmp_path_factory.mktemp("vpn")
    with ExitStack() as stack:
        made = stack.enter_context(hosts(3))
        namespaces, public = [name for name, _ in made], made[0][1]
        stack.enter_context(routed(namespaces[1], [namespaces[0]], nat=True))
        links, found = connect(folder, namespaces, public), {}
        for name, namespace in zip(NODES, namespaces, strict=True):
            stack.callback(links[name].down)
            links[name].up()
            found[name] = HostCluster(folder / name, links[name].address, 6443, "cri", node=name, namespace=namespace)
            stack.callback(found[name].down, "--purge")
        hub = found["hub"]
        done = hub.knarr("init", "--node-name", "hub")
        assert done.code == 0, done.err + logs(hub)
        done = join(found["edge"], hub, public)  # It moves to the VPN below.
        assert done.code == 0, done.err
        assert found["edge"].down().code == 0
        refusals = {"plain": join(found["home"], hub, public).err, "vpn": join(found["home"], hub, hub.address).err}
        for command in re.findall(r"`knarr ((?:down|up).*?)`", refusals["vpn"]):
            done = hub.knarr(*command.split())
            assert done.code == 0, done.err + logs(hub)
        for name in NODES[1:]:
            done = join(found[name], hub, hub.address)
            assert done.code == 0, done.err + refusals["vpn"]
        done = hub.knarr("image", "load", images)
        assert done.code == 0, done.err
        yield Sites(found, links, refusals, start_pods(hub))


def test_each_refused_join_names_its_cure(sites: Sites) -> None:
    assert (
        "cannot be reached from this server" in sites.refusals["plain"]
        and "docs/operating/vpn.md" in sites.refusals["plain"]
    )
    assert "`knarr up --detach --node-ip 10.8.0.1`" in sites.refusals["vpn"]
    for node in sites.hub.json("get", "nodes")["items"]:
        assert node["status"]["addresses"][0]["address"] == sites.links[node["metadata"]["name"]].address


def test_pods_exchange_large_pages_and_nothing_in_clear(sites: Sites) -> None:
    for node in NODES:
        sites.shell(node, f"nft '{OUTER_COUNTER}'")
    for node, own in sites.pods.items():
        for other, address in sites.pods.items():
            assert eventually(lambda n=node, o=other: sites.who(n, o)) == f"{other} {own}"
            assert len(sites.fetch(node, f"http://{address}:8080/large", seconds=100)) == PAGE
    for node, mtu in zip(NODES, (1420, 1420, 1280), strict=True):
        assert "counter packets 0 " in sites.shell(node, "nft list chain ip outer count")
        assert sites.hub.ok("exec", node, "--", "cat", "/sys/class/net/eth0/mtu").strip() == str(mtu)
        assert f"mtu {mtu - 50} " in sites.shell(node, "ip link show knarr-vxlan")


def test_services_names_policies_and_logs_work(sites: Sites) -> None:
    hub = sites.hub
    hub.ok("expose", "pod", "home", "--port=80", "--target-port=8080", "--type=NodePort")
    port = hub.json("get", "service", "home")["spec"]["ports"][0]["nodePort"]
    for node in ("hub", "edge"):
        assert eventually(lambda n=node: sites.fetch(n, "http://home/cgi-bin/who")) == f"home {sites.pods[node]}"
        page = run(*sites.hosts["edge"].prefix, "curl", "-sm100", f"http://{sites.links[node].address}:{port}/large")
        assert len(page.out) == PAGE
    assert hub.ok("logs", "home") == "hello\n"
    assert hub.kubectl("exec", "home", "--", "nc", "-w", "30", "kubernetes", "443", "-e", "true").code == 0
    rule = {"from": [{"podSelector": {"matchLabels": {"on": "edge"}}}]}
    spec = {"podSelector": {"matchLabels": {"on": "home"}}, "ingress": [rule]}
    policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "p"}, "spec": spec}
    hub.ok("create", "-f", "-", stdin=json.dumps(policy))
    eventually(lambda: not sites.who("hub", "home"))
    eventually(lambda: sites.who("edge", "home"))
    hub.ok("delete", "networkpolicy", "p")


def test_virtual_addresses_on_the_vpn_are_rejected(sites: Sites, tmp_path: Path) -> None:
    other = HostCluster(tmp_path / "other", "10.8.0.2", 7443, "hollow", namespace=sites.hosts["home"].namespace)
    done = other.knarr("up", "--detach", "--runtime", "hollow", "--node-ip", "10.8.0.2", "--api-address", "10.8.0.200")
    assert done.code and "virtual addresses need ARP" in done.err


def test_a_node_waits_for_its_vpn_while_it_runs_and_when_it_starts(sites: Sites) -> None:
    home, link = sites.hosts["home"], sites.links["home"]
    link.down()
    assert "its VPN is down" in sites.problem("home")
    link.up()
    eventually(lambda: sites.who("edge", "home"))
    assert home.down().code == 0
    link.down()
    done = home.knarr("up", "--detach")
    assert done.code and "its VPN is down" in done.err
    link.up()
    done = home.knarr("up", "--detach")
    assert done.code == 0, done.err
    eventually(lambda: sites.who("home", "edge"))
    sites.pods["home"] = eventually(lambda: sites.hub.json("get", "pod", "home")["status"].get("podIP"))


def test_the_masters_link_can_be_recreated_with_another_mtu(sites: Sites) -> None:
    link = sites.links["hub"]
    link.down()
    link.up()
    sites.shell("hub", f"ip link set {link.name} mtu 1400")
    eventually(lambda: "mtu 1350 " in run(*sites.hub.prefix, "ip", "link", "show", "knarr-vxlan").out)
    eventually(lambda: '"mtu": 1400' in next(sites.hub.data_dir.glob("*/cni/net.d/10-knarr.conflist")).read_text())
    eventually(lambda: sites.who("home", "edge") and sites.who("home", "hub"))


def test_a_firewall_that_drops_the_tunnel_is_named_until_it_is_opened(sites: Sites) -> None:
    for node in NODES:
        eventually(lambda n=node: not sites.problem(n), step=1)
    sites.shell("edge", "iptables -I INPUT -p udp --dport 4789 -j DROP")
    for node in ("edge", "hub"):
        assert "drops UDP port 4789" in eventually(lambda n=node: sites.problem(n), step=3)
    done = run(*sites.hub.prefix, KNARR, "why", "node/edge", KUBECONFIG=str(sites.hub.kubeconfig))
    assert done.code and "pods cannot reach the pods of home, hub" in done.out and "4789" in done.out
    sites.hub.ok("wait", "--for=condition=Ready", "nodes", "--all", "--timeout=0s")
    sites.shell("edge", "iptables -D INPUT 1")
    eventually(lambda: not sites.problem("hub"), step=3)
