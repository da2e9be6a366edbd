"""Goal: the table `ip6 knarr` protects the host's ports, and is repaired and removed like the first. Method: a real
kernel, in a new network namespace whose processes connect to its own addresses."""

import errno
import select
import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing

import pytest
from knarr.kits.system import netns
from knarr.network.elements import Elements, service_elements
from knarr.network.family import IPV6
from knarr.network.linux.listeners import local_addresses
from knarr.network.nft import Nft, ServiceTable, check_nftables_support, run_once
from knarr.network.remove import remove_network
from knarr.network.service_proxy.service_routes import add_routes, has_route
from knarr.network.services import Backends, Endpoint, Service, ServicePort, Slice
from knarr.network.values import parse_network

from tests.support.hosts import ip
from tests.support.polling import eventually

OWN = "2001:db8::1"


@pytest.fixture
def table(core_threads: None) -> Iterator[ServiceTable]:
    with netns.inside_new_namespace(), closing(Nft()) as nft:
        ip("link", "set", "lo", "up")
        ip("address", "add", OWN, "dev", "lo", "nodad")
        # Even with nodad, the kernel adds the local route in the background.
        eventually(lambda: f"local {OWN} " in ip("-6", "route", "show", "table", "local"))
        yield ServiceTable(nft, "10.244.0.0/16,fd00:244::/56", IPV6)


def connect(port: int) -> int:
    with socket.socket(socket.AF_INET6) as client:
        client.settimeout(60)
        return client.connect_ex((OWN, port))


def test_the_rule_of_a_host_port_does_not_get_a_port_that_the_host_owns(table: ServiceTable) -> None:
    rule = f"tcp dport 22 dnat to [{OWN}]:9"
    table.nft.run(f"table ip6 portmap {{ chain output {{ type nat hook output priority -100; {rule}; }}; }}")
    assert local_addresses([IPV6]) == {"::1", OWN}
    with socket.create_server(("::", 22), family=socket.AF_INET6):
        assert connect(22) == errno.ECONNREFUSED
        table.apply(Elements({"host_owned": {f"{OWN} . tcp . 22": ""}}))
        assert connect(22) == 0


def test_a_client_keeps_its_endpoint_and_the_table_can_be_saved(table: ServiceTable) -> None:
    ports = (ServicePort("", "tcp", 80, 30080),)
    web = Service("d", "web", ("fd00:96::5",), (OWN,), ports, affinity_seconds=600, external_local=True)
    targets = {
        str(port): Slice("d", str(port), "web", 6, (("", "tcp", port),), (Endpoint(OWN, local=True),))
        for port in (8080, 8081)
    }
    table.apply(service_elements(web, Backends(targets), {}, family=IPV6))
    with ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server((OWN, int(n)), family=socket.AF_INET6)) for n in targets]
        assert {connect(80) for _ in range(30)} == {0}
        assert len(select.select(servers, [], [], 60)[0]) == 1
    saved = table.nft.run("list ruleset")
    table.remove()
    run_once(saved)


def test_another_programs_change_is_repaired_and_removal_leaves_no_table(table: ServiceTable) -> None:
    check_nftables_support(IPV6)
    wanted = Elements({"addresses": {"fd00:96::5": ""}})
    table.apply(wanted)
    assert table.is_known_current()
    table.nft.run("flush set ip6 knarr addresses")
    assert not table.is_known_current()
    table.apply(wanted)
    assert "fd00:96::5" in table.nft.run("list set ip6 knarr addresses")
    remove_network()
    assert not table.nft.run("list tables")


def test_a_host_without_a_default_route_can_send_to_services(table: ServiceTable) -> None:
    ip("link", "add", "knarr-dns", "up", "type", "bridge")
    assert not has_route("fd00:96::")
    add_routes([parse_network("fd00:96::/112")])
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as client:
        client.connect(("fd00:96::5", 53))
        assert client.getsockname()[0] == OWN
