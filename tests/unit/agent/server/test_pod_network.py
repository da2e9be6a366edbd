"""Goal: a node names the connections and lookups of a pod that cannot work, and no others. Method: given attempts and
DNS responses, a directory that stands in for /proc/PID, and a server on loopback."""

import os
import socket
from ipaddress import IPv4Network
from types import SimpleNamespace

import pytest
from knarr.agent.server import pod_names, pod_network
from knarr.agent.server.container_mounts import RunningContainer
from knarr.agent.server.pod_names import SearchDomains, find_unresolved_service, hosts_in
from knarr.agent.server.pod_network import dead_addresses
from knarr.network.dns_upstreams import Response
from knarr.network.linux.conntrack import Attempt

CLUSTER_DNS, HOST_DNS = "10.96.0.10", "192.0.2.1"
NODE = SimpleNamespace(cluster_dns=(CLUSTER_DNS,), cluster_domain="cluster.local", resolv_conf=f"nameserver {HOST_DNS}")
FOUND, EMPTY, FAILED, ABSENT = Response(0, 1), Response(0, 0), Response(2, 0), Response(3, 0)
RESOLV_CONF = f"nameserver {CLUSTER_DNS}\nsearch team.svc.cluster.local cluster.local home.test\noptions ndots:5\n"


@pytest.mark.parametrize(
    ("address", "seconds_left", "expected"),
    [
        ("10.96.0.7", [118, 58], {"pod": "10.96.0.7:80"}),
        ("10.96.0.7", [118, 110, 90], {}),
        ("10.96.0.7", [10], {}),
        ("192.0.2.7", [118, 58], {}),
    ],
)
def test_only_lasting_attempts_at_a_cluster_ip_count(address, seconds_left, expected):
    attempts = [Attempt("pod", (address, 80), each) for each in seconds_left]
    assert dead_addresses(attempts, [IPv4Network("10.96.0.0/16")]) == expected


@pytest.mark.parametrize(("routes", "expected"), [("", False), ("eth0\t00000000\n", True)])
def test_a_pod_without_its_interface_has_no_route(tmp_path, routes, expected):
    (tmp_path / "net").mkdir()
    (tmp_path / "net/route").write_text(f"Iface\tDestination\n{routes}")
    assert pod_network.has_routes(RunningContainer("c", [tmp_path], 0, [])) == expected


def test_a_connection_succeeds_only_while_the_port_accepts():
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        assert not pod_network._any_connects(server.getsockname(), 2, 60)
        server.listen()
        assert pod_network._any_connects(server.getsockname(), 2, 60)


@pytest.fixture
def records(monkeypatch):
    known = {(CLUSTER_DNS, "db.team.svc.cluster.local"): FOUND}
    monkeypatch.setattr(pod_names, "_resolve", lambda server, name: known.get((server, name), ABSENT))
    return known


def running(process, variable="", **files):
    (process / "root/etc").mkdir(parents=True, exist_ok=True)
    (process / "cmdline").write_text("app\0")
    (process / "environ").write_text(f"{variable}\0")
    for name, text in files.items():
        (process / "root/etc" / name.replace("_", ".")).write_text(text)
    return RunningContainer("c", [process], 0, [])


@pytest.mark.parametrize(
    ("response", "text", "expected"),
    [
        (FOUND, RESOLV_CONF, "wildcard-search"),
        (EMPTY, RESOLV_CONF, "empty-wildcard-search"),
        (ABSENT, RESOLV_CONF, None),
        (None, RESOLV_CONF, None),
        (FOUND, RESOLV_CONF.replace("ndots:5", "ndots:1"), None),
        (FOUND, RESOLV_CONF.replace(CLUSTER_DNS, "192.0.2.9"), None),
    ],
)
def test_a_wildcard_harms_only_a_pod_that_searches_first(tmp_path, records, response, text, expected):
    records[CLUSTER_DNS, "example.com.home.test"] = response
    found = SearchDomains().find_wildcard(running(tmp_path, resolv_conf=text), NODE)
    assert (found and found.state) == expected


def test_a_wildcard_lasts_until_a_server_denies_the_name(tmp_path, records, monkeypatch):
    monkeypatch.setattr(pod_names, "CACHE_SECONDS", 0)
    domains, container = SearchDomains(), running(tmp_path, resolv_conf=RESOLV_CONF)
    for response, is_found in ((FOUND, True), (None, True), (FAILED, True), (ABSENT, False)):
        records[CLUSTER_DNS, "example.com.home.test"] = response
        assert bool(domains.find_wildcard(container, NODE)) == is_found


def test_a_pipe_in_place_of_the_settings_is_not_opened(tmp_path, records):
    container = running(tmp_path)
    os.mkfifo(tmp_path / "root/etc/resolv.conf")
    assert SearchDomains().find_wildcard(container, NODE) is None


@pytest.mark.parametrize(
    ("word", "expected"),
    [
        ("URL=postgres://user:secret@db/shop", ["db"]),
        ("--peers=a:2379,b.team:2379", ["a", "b.team"]),
        ("DB_HOST=db", ["db"]),
        ("db.team.svc.cluster.local", ["db.team.svc.cluster.local"]),
        ("--name=db", []),
        ("DB_PORT=tcp://10.96.0.7:5432", []),
    ],
)
def test_only_words_in_the_form_of_an_address_are_hosts(word, expected):
    assert hosts_in([word]) == expected


@pytest.mark.parametrize(
    ("spec", "host", "expected"),
    [
        ({"hostNetwork": True}, "db", "db.team"),
        ({"hostNetwork": True}, "db.team.svc.cluster.local", "db.team"),
        ({"dnsPolicy": "Default"}, "db.team", "db.team"),
        ({"hostNetwork": True}, "nas", None),
        ({"hostNetwork": True, "dnsPolicy": "ClusterFirstWithHostNet"}, "db", None),
        ({"hostNetwork": True, "dnsConfig": {"nameservers": [CLUSTER_DNS]}}, "db", None),
        ({}, "db", None),
    ],
)
def test_a_service_is_unresolved_only_with_the_dns_servers_of_the_host(tmp_path, records, spec, host, expected):
    pod = {"metadata": {"namespace": "team"}, "spec": spec}
    found = find_unresolved_service(pod, NODE, [running(tmp_path, f"DB_HOST={host}")])
    assert (found and found.detail) == expected


def test_a_name_that_the_host_knows_is_resolved(tmp_path, records):
    pod = {"metadata": {"namespace": "team"}, "spec": {"hostNetwork": True}}
    assert find_unresolved_service(pod, NODE, [running(tmp_path, "DB_HOST=db", hosts="192.0.2.5 db")]) is None
    records[HOST_DNS, "db"] = FOUND
    assert find_unresolved_service(pod, NODE, [running(tmp_path, "DB_HOST=db", hosts="")]) is None
