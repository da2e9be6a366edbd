"""Goal: a port that leads to a pod is open exactly if ufw allows that port of the host. Method: a client, a host and a
pod in network namespaces of their own. The host has the rules that ufw 0.36 writes for each command."""

import os
import socket
from contextlib import ExitStack, closing

import pytest
from knarr.kits.system import netns
from knarr.network import firewall
from knarr.network.family import IPV4, IPV6
from knarr.network.linux import kernel
from knarr.network.linux.links import run, run_batch
from knarr.network.nft import Nft, run_once
from knarr.network.remove import remove_network
from knarr.network.ufw import UfwTable

from tests.support.polling import DEADLINE_SECONDS

PODS = {IPV4: "10.244.0.0/16", IPV6: "fd44::/48"}
HOST = {IPV4: "192.0.2.1", IPV6: "2001:db8::1"}
POD = {IPV4: "10.244.0.2", IPV6: "fd44::2"}
CLIENT = {IPV4: "192.0.2.2", IPV6: "2001:db8::2"}
GATEWAY = {IPV4: "10.244.0.1", IPV6: "fd44::1"}
PORTS = (80, 443, 30080)
POD_PORT, ALLOWED_PORT = 8080, 9
UFW = """*filter
:INPUT {policy}
:FORWARD DROP
:ufw-before-input -
:ufw-user-input -
:ufw-user-forward -
:ufw-user-limit-accept -
:ufw-user-logging-input -
-A INPUT -p ipv6-icmp -j ACCEPT
-A INPUT -j ufw-before-input
-A ufw-before-input -j ufw-user-input
-A ufw-user-input -p udp -m udp --dport {allowed} -j ACCEPT
{rules}
COMMIT
"""


def configure(link, addresses, gateways=None):
    commands = [f"link set {link} up", f"address add {addresses[IPV4]}/24 dev {link}"]
    commands.append(f"address add {addresses[IPV6]}/64 dev {link} nodad")
    run_batch("ip", commands + [f"route add default via {each}" for each in (gateways or {}).values()])


@pytest.fixture
def open_ports(core_threads):
    """A function that returns the host's ports at which the client reaches the pod."""
    with ExitStack() as stack:
        stack.enter_context(netns.inside_new_namespace())
        for name in ("net.ipv4.ip_forward", "net.ipv6.conf.all.forwarding"):
            kernel.set_sysctl(name, "1")
        kernel.set_sysctl("net.ipv6.conf.default.accept_dad", "0")
        host = stack.enter_context(open(netns.OWN, "rb"))
        sockets = {}
        for link, own, gateways in (("eth0", CLIENT, HOST), ("knarr0", POD, GATEWAY)):
            with netns.inside_new_namespace():
                run_batch(
                    "ip", [f"link add own type veth peer name {link} netns /proc/{os.getpid()}/fd/{host.fileno()}"]
                )
                configure("own", own, gateways)
                for family, address in own.items():
                    sockets[address] = stack.enter_context(socket.socket(family.socket_family, socket.SOCK_DGRAM))
                    sockets[address].bind((address, POD_PORT))
            configure(link, gateways)
        for family in (IPV4, IPV6):
            target = f"{POD[family]}" if family is IPV4 else f"[{POD[family]}]"
            rule = f"iifname eth0 meta l4proto udp dnat to {target}:{POD_PORT}"
            run_once(
                f"table {family.ip} ports {{ chain pre {{ type nat hook prerouting priority dstnat; {rule}; }}; }}"
            )

        def reached(family):
            """The datagrams stay in order, so the one for ALLOWED_PORT ends the list."""
            for port in (*PORTS, ALLOWED_PORT):
                sockets[CLIENT[family]].sendto(str(port).encode(), (HOST[family], port))
            sockets[POD[family]].settimeout(DEADLINE_SECONDS)
            return set(iter(lambda: int(sockets[POD[family]].recv(16)), ALLOWED_PORT))

        yield reached


def start(family, rules, policy="DROP", is_obeyed=True):
    text = UFW.format(policy=policy, allowed=ALLOWED_PORT, rules=rules.format(host=HOST[family], client=CLIENT[family]))
    run(
        f"{family.iptables}-restore", stdin=text if family is IPV4 else text.replace("ufw-", "ufw6-")
    ).check_returncode()
    with closing(Nft()) as nft:
        table = UfwTable(nft, family, is_obeyed)
        table.cluster_cidr = PODS[family]
        firewall.repair(nft, firewall.accepted_matches(PODS[family], "knarr0", "", ""), PODS[family], table)


@pytest.mark.parametrize("family", [IPV4, IPV6], ids=["IPv4", "IPv6"])
@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        (f"-A ufw-user-input -p udp --dport {POD_PORT} -j ACCEPT\n-A ufw-user-input -p tcp -j ACCEPT", set()),
        ('-A ufw-user-input -p udp --dport 80 -m comment --comment "web -j DROP" -j ACCEPT', {80}),
        ("-A ufw-user-input -i eth+ -p udp -m multiport --dports 443,30000:32767 -j ACCEPT", {443, 30080}),
        ("-A ufw-user-input -s {client} -d {host} -p udp --dport 443 -j ufw-user-limit-accept", {443}),
        ("-A ufw-user-input -s {host} -j ACCEPT\n-A ufw-user-input -j ufw-user-logging-input", set()),
        ("-A ufw-user-input -p udp --dport 80 -j REJECT\n-A ufw-user-input -s {client} -j ACCEPT", {443, 30080}),
        (f"-A ufw-user-forward -o knarr0 -p udp --dport {POD_PORT} -j ACCEPT", set(PORTS)),
    ],
)
def test_only_the_ports_that_ufw_allows_lead_to_pods(open_ports, family, rules, expected):
    start(family, rules)
    assert open_ports(family) == expected


def test_a_denied_port_is_closed_even_if_ufw_allows_by_default(open_ports):
    start(IPV4, "-A ufw-user-input -p udp --dport 80 -j DROP", policy="ACCEPT")
    assert open_ports(IPV4) == {443, 30080}


def test_the_setting_bypass_opens_all_ports_again(open_ports):
    start(IPV4, "")
    start(IPV4, "", is_obeyed=False)
    assert open_ports(IPV4) == set(PORTS)


def test_the_tables_go_with_the_network(open_ports):
    for family in (IPV4, IPV6):
        start(family, "")
    assert run_once("list tables").count("knarr-ufw") == 2
    remove_network()
    assert "knarr" not in run_once("list tables")
