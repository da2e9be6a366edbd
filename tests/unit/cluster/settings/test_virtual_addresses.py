"""Goal: new virtual addresses must be free, and in a subnet of the host. Method: a made-up link, on which one other
host answers ARP."""

import re
from dataclasses import replace
from types import SimpleNamespace

import pytest
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import virtual_settings

BASE = Config("/nonexistent", "m1", "192.0.2.1")
FREE, TAKEN, ELSEWHERE = "192.0.2.200", "192.0.2.66", "198.51.100.1"


class Port:
    def __init__(self, _link):
        self.packets = [SimpleNamespace(sender="192.0.2.7")]

    def send(self, _sender, target):
        if target == TAKEN:
            self.packets.append(SimpleNamespace(sender=target, hardware=b"\xaa\xbb"))

    def receive(self):
        return [self.packets.pop(0)]

    def close(self):
        pass


@pytest.fixture(autouse=True)
def _link(monkeypatch):
    def find_link(addresses):
        return None if ELSEWHERE in addresses else "eth0"

    own = [SimpleNamespace(address="192.0.2.2", is_virtual=False), SimpleNamespace(address=FREE, is_virtual=True)]
    edges = {
        "arp": SimpleNamespace(find_link=find_link, ArpSocket=Port, NO_ADDRESS="0.0.0.0"),
        "select": SimpleNamespace(select=lambda ports, *_: [ports[0].packets]),
        "time": SimpleNamespace(monotonic=lambda: 0),
        "os": SimpleNamespace(geteuid=lambda: 0),
        "list_addresses": lambda: own,
        "is_on_vpn": lambda ip: ip == "100.64.0.1",
    }
    for name, fake in edges.items():
        monkeypatch.setattr(virtual_settings, name, fake)


def refusal(settings, before=None, warn=None):
    try:
        virtual_settings.check_changes(replace(BASE, **settings), before and replace(BASE, **before), warn)
    except Refusal as error:
        return error.text()
    return ""


@pytest.mark.parametrize(
    ("settings", "said"),
    [
        ({"api_address": FREE, "join": f"{FREE}:6443"}, "^$"),
        ({"api_address": FREE, "join": "192.0.2.3:7443"}, "^$"),
        ({"api_address": FREE, "join": f"{FREE}:7443"}, "--port 6443 differs"),
        ({"api_address": FREE, "join": f"{FREE}:7443", "role": "node"}, "^$"),
        ({"api_address": "192.0.2.2"}, "is this host's own address"),
        ({"api_address": TAKEN}, "in use by the host with the hardware address aa:bb"),
        (
            {"api_address": ELSEWHERE, "control_plane_only": True},
            "not within the subnet.*\n.*outside the range of DHCP",
        ),
        ({"load_balancer_pool": (ELSEWHERE,), "node_ip": "100.64.0.1"}, "not within the subnet.*\n.*a VPN lacks"),
        ({"load_balancer_pool": (ELSEWHERE,), "control_plane_only": True}, "^$"),
        ({"load_balancer_pool": (FREE,), "disable": ("service-proxy",)}, "needs the part service-proxy"),
        ({"disable": ("service-proxy",)}, "^$"),
    ],
)
def test_only_new_addresses_are_checked(settings, said):
    assert re.search(said, refusal(settings)) and not refusal(settings, before=settings)


def test_an_address_in_use_can_be_a_warning():
    warnings = []
    before = {"api_address": "192.0.2.2"}
    assert not refusal(before | {"load_balancer_pool": (TAKEN,)}, before, warnings.append)
    assert [each[:40] for each in warnings] == [f"warning: --load-balancer-pool {TAKEN}"]


def test_without_root_only_a_pool_is_possible():
    virtual_settings.os.geteuid = lambda: 1000
    assert "needs root" in refusal({"api_address": FREE})
    assert not refusal({"api_address": FREE, "load_balancer_pool": (TAKEN,)}, {"api_address": FREE})
    virtual_settings.check_host(replace(BASE, load_balancer_pool=(FREE,)))
