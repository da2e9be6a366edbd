"""Goal: virtual addresses lead only to their owners, and survive a lost host and a lost API. Method: three masters with
real containers, IPv6 and a client, each in a network namespace. A benchmark measures the times."""

import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from knarr.network.linux.addresses import add_virtual
from knarr.network.virtual.election import RENEW_SECONDS
from knarr.network.virtual.link import LinkSocket, Packet, find_link
from knarr.network.virtual.record import parse_record
from knarr.network.virtual.sockets import open_socket

from tests.support.clusters import eventually
from tests.support.hosts import HostCluster, hosts, ip, ipv6_of
from tests.support.nodes import joined
from tests.support.virtual_addresses import Site, cut_off, frozen, on_host, site


def test_an_api_address_is_checked_spreads_to_a_running_master_and_returns_after_a_restart(tmp_path: Path) -> None:
    with hosts(3) as [(namespace, address), (other, its_address), (client, used)], ExitStack() as stack:
        first = HostCluster(tmp_path / "first", address, 6443, "hollow", namespace=namespace)
        made = Site([first], client)
        stack.callback(first.down, "--purge")
        for value, message in ((used, "is in use"), (address, "own address"), (made.address(255), "not within")):
            done = first.knarr("up", "--detach", "--runtime", "hollow", "--api-address", value)
            assert done.code == 1 and message in done.err, done
        assert first.up().code == 0
        second = stack.enter_context(joined(first, tmp_path / "second", "second", its_address, other, master=True))
        made.masters.append(second)
        assert first.down().code == 0
        done = first.knarr("up", "--detach", "--api-address", made.address(200))
        assert done.code == 0, done.err
        eventually(lambda: made.fetch(200, 6443) == "ok")
        assert not any(made.address(200) in each.kubeconfig.read_text() for each in made.masters)

        # The first master leaves the subnet, but still reaches the second.
        ip("-n", namespace, "address", "add", f"{address}/25", "dev", "eth0")
        ip("-n", namespace, "address", "delete", f"{address}/24", "dev", "eth0")
        eventually(lambda: made.holders(200) == [second] and made.fetch(200, 6443) == "ok")

        assert [each.down().code for each in made.masters] == [0, 0] and not made.holders(200)
        with ThreadPoolExecutor() as threads:
            assert [each.code for each in threads.map(HostCluster.up, made.masters)] == [0, 0]
        eventually(lambda: made.fetch(200, 6443) == "ok")


def test_a_kernel_answers_probes_and_follows_an_announced_ipv6_address() -> None:
    with hosts(3, ipv6=True) as places, ExitStack() as stack:
        address = ipv6_of(places[0][1].rpartition(".")[0] + ".200")
        ports = []
        for namespace, _ in places[:2]:
            with on_host(namespace):
                ports.append(stack.enter_context(closing(open_socket(eventually(lambda: find_link([address]))))))
        old, new = ports
        client = ("-n", places[2][0], "neighbour")
        with on_host(places[0][0]):
            add_virtual(old.link.number, address, 3600)
        ip(*client, "add", address, "lladdr", old.link.hardware.hex(":"), "dev", "eth0", "nud", "stale")

        def hears(port: LinkSocket, packet: Packet) -> bool:
            new.probe(address, is_demand=True)
            return packet in port.receive()

        eventually(lambda: hears(new, Packet(old.link.hardware, address, False)))
        eventually(lambda: hears(old, Packet(new.link.hardware, address, True)))
        eventually(lambda: new.announce(address) or new.link.hardware.hex(":") in ip(*client, "show", address))


@pytest.fixture(scope="module")
def web(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[Site]:
    with site(tmp_path_factory.mktemp("site"), images, ipv6=True) as made:
        yield made


def test_an_address_leads_neither_to_the_hosts_ports_nor_to_other_services(web: Site) -> None:
    ports = [{"port": 82, "targetPort": 8080, "nodePort": 30082}]
    web.expose("other", type="NodePort", ports=ports, externalIPs=[web.address(200), web.address(201)])
    with ExitStack() as stack:
        for number, host in enumerate(web.masters, 10):
            with on_host(host.namespace):
                stack.enter_context(socket.create_server(("", 2222)))
            eventually(lambda number=number: all(web.connects(number, port) for port in (81, 2222, 30082)))
        assert not [(at, port) for at in (200, 201) for port in (81, 82, 2222, 30082) if web.connects(at, port)]
    eventually(lambda: web.fetch(200, 6443) == "ok" and web.fetch(201))
    for host in web.holders(200):
        assert f"src {host.address} " in ip("-n", host.namespace, "route", "get", web.address(13))


def test_an_ipv6_address_leads_to_its_service_alone(web: Site) -> None:
    eventually(lambda: {web.ipv6.fetch(201, seconds=1) for _ in range(10)} == {"m1", "m2", "m3"})
    eventually(lambda: [web.ipv6.fetch(202)] == [each.node for each in web.ipv6.holders(202)])
    holder = eventually(lambda: web.ipv6.holders(201))[0]
    with on_host(holder.namespace), socket.create_server(("", 2222), family=socket.AF_INET6):
        eventually(lambda: web.ipv6.connects(web.masters.index(holder) + 10, 2222))
        assert not web.ipv6.connects(201, 2222)
    assert f"src {ipv6_of(holder.address)} " in ip("-n", holder.namespace, "route", "get", web.ipv6.address(13))


def test_an_address_in_use_is_left_alone_and_status_says_so(web: Site) -> None:
    ip("-n", web.client, "address", "add", f"{web.ipv6.address(203)}/64", "dev", "eth0", "nodad")
    ip("-n", web.client, "address", "add", f"{web.address(203)}/24", "dev", "eth0")
    web.expose("third")
    eventually(lambda: f"uses {web.address(203)}" in web.masters[0].knarr("status").err)
    assert not web.holders(203)
    ip("-n", web.client, "address", "delete", f"{web.address(203)}/24", "dev", "eth0")
    eventually(lambda: web.fetch(203))
    eventually(lambda: f"uses {web.ipv6.address(203)}" in web.masters[0].knarr("status").err)
    assert not web.ipv6.holders(203)
    ip("-n", web.client, "address", "delete", f"{web.ipv6.address(203)}/64", "dev", "eth0")
    eventually(lambda: web.ipv6.fetch(203))
    eventually(lambda: f"{web.address(203)} for Service default/third (held by m" in web.masters[0].knarr("status").out)


def test_idle_candidates_write_no_leases(web: Site) -> None:
    def records() -> list[object]:
        leases = web.masters[0].http("GET", "/apis/coordination.k8s.io/v1/leases")[1]["items"]
        return list(filter(None, map(parse_record, leases)))

    def is_idle() -> bool:
        before = records()
        time.sleep(3 * RENEW_SECONDS)
        return len(before) == 6 and records() == before

    eventually(is_idle)


def test_services_keep_their_addresses_without_a_quorum_and_a_frozen_holder_logs_its_lapse(web: Site) -> None:
    holder = eventually(lambda: web.holders(200))[0]
    other = next(each for each in web.masters if each is not holder)
    with frozen(holder, ("server",)), frozen(other, ("server",)):
        eventually(lambda: holder not in web.holders(200))
        eventually(lambda: web.fetch(201) and web.fetch(202) and web.ipv6.fetch(201))
    eventually(lambda: web.fetch(200, 6443) == "ok")
    eventually(lambda: "virtual addresses have lapsed" in (holder.data_dir / "logs" / "server.log").read_text())


def test_a_host_that_is_cut_off_loses_its_addresses_and_its_share_of_requests(web: Site) -> None:
    holder = eventually(lambda: web.holders(201))[0]
    with cut_off(holder):
        eventually(lambda: all(len(now := web.holders(at)) == 1 and holder not in now for at in (200, 201, 202)))
        eventually(lambda: web.fetch(200, 6443) == "ok" and all(web.fetch(201) for _ in range(20)))
        eventually(lambda: [web.fetch(202)] == [each.node for each in web.holders(202)])
    eventually(lambda: web.fetch(201) == holder.node)


def test_down_hands_the_addresses_over(web: Site) -> None:
    holder = eventually(lambda: web.holders(201))[0]
    assert holder.down().code == 0
    assert ":knarr" not in ip("-n", holder.namespace, "address") and holder not in web.ipv6.holders(201)
    eventually(lambda: web.ipv6.fetch(201) and web.ipv6.fetch(202))
    eventually(lambda: web.fetch(200, 6443) == "ok" and web.fetch(201) and web.fetch(202))
