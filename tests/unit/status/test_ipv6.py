"""Goal: IPv6 is added wholly or not at all, and `status` and `ranges list` tell what is in effect. Method: the
commands run against an API in memory."""

from dataclasses import replace

import pytest
from knarr.client.resources import NAMESPACES, NODES, SERVICE_CIDRS
from knarr.cluster import ipv6_addition, pod_ranges
from knarr.cluster.ipv6_addition import Request
from knarr.cluster.refusal import Refusal
from knarr.conventions import ipv6

from tests.support.memory_api import api_error, condition

PODS, SERVICES = "fd00:1::/56", "fd00:2::/112"
FIRST = Request(PODS, SERVICES)


def put_node(host, name, support=ipv6.READY, own_range="", address="2001:db8::9"):
    annotations = {ipv6.SUPPORT: support or None}
    spec = {"podCIDRs": ["10.244.0.0/24", *filter(None, [own_range])]}
    status = {"conditions": [condition("Ready")], "addresses": [{"type": "InternalIP", "address": address}]}
    host.api.put(NODES, name, spec=spec, status=status)
    host.api.change(NODES, name, {"metadata": {"annotations": annotations}})


def add(host, request=FIRST):
    return ipv6_addition.add(host.config, request, print)


@pytest.fixture(autouse=True)
def first_node(host):
    put_node(host, "m1")


def test_every_host_without_ipv6_is_named_before_anything_changes(host):
    for name in ("a", "b"):
        put_node(host, name, support="it is off")
    with pytest.raises(Refusal) as refused:
        add(host)
    assert sorted(refused.value.message.splitlines()) == [f"node {name} cannot have IPv6: it is off" for name in "ab"]
    assert not host.api.writes


@pytest.mark.parametrize(
    ("asked", "message"),
    [
        (Request(PODS), "Services need an IPv6 range too"),
        (Request(PODS, "10.97.0.0/16"), "is not an IPv6 range"),
        (Request(PODS, "fd00:1::/112"), "overlaps the Service range"),
        (Request("fe80::/56", SERVICES), "link-local"),
        (Request("2001:db8::/56", SERVICES), "the address of node"),
        (Request(PODS, "2001:db8::/112"), "the address of node"),
        (Request("fd00:1::/64", SERVICES), "for only 1 of the 2 nodes"),
    ],
)
def test_an_unusable_range_changes_nothing(host, asked, message):
    put_node(host, "b")
    with pytest.raises(Refusal, match=message):
        add(host, asked)
    assert not host.api.writes


@pytest.mark.parametrize("address", ["fd00:1::7", "fd00:2::7", "10.245.0.7"])
def test_a_range_with_a_virtual_address_changes_nothing(host, address):
    config = replace(host.config, load_balancer_pool=(address,))
    add_range, asked = (ipv6_addition.add, FIRST) if ":" in address else (pod_ranges.add, "10.245.0.0/16")
    with pytest.raises(Refusal, match=f"contains {address}, an address of --load-balancer-pool"):
        add_range(config, asked, print)
    assert not host.api.writes


@pytest.mark.parametrize(("address", "is_named"), [("2003::7", True), ("fd00:9::7", False), ("", False)])
def test_the_risks_of_ipv6_are_confirmed_before_anything_changes(host, monkeypatch, address, is_named):
    def decline(risks):
        raise Refusal("\n".join(risks), "")

    monkeypatch.setattr("knarr.network.linux.ipv6.detect_address", lambda _: address)
    with pytest.raises(Refusal, match=f"{PODS} can never be removed") as first:
        ipv6_addition.add(host.config, FIRST, print, decline)
    assert "switched off" in first.value.message and "firewall" in first.value.message
    assert (f"public address {address}" in first.value.message) == is_named
    assert not host.api.all(SERVICE_CIDRS) and not ipv6.pod_ranges(host.api.find(NAMESPACES, "kube-system"))
    add(host)
    ipv6_addition.add(host.config, FIRST, print, decline)  # A repetition adds nothing.
    with pytest.raises(Refusal, match="can never be removed") as second:
        ipv6_addition.add(host.config, Request("fd00:3::/56"), print, decline)
    assert "firewall" not in second.value.message


def test_an_interrupted_addition_is_reported_and_finished_by_the_next(host, monkeypatch):
    call = ipv6_addition.call

    def fail_to_create(config, method, path, body=None):
        if (method, path) == ("POST", ipv6_addition.SERVICE_CIDRS):
            raise api_error(503)
        return {} if "dryRun" in path else call(config, method, path, body)

    monkeypatch.setattr(ipv6_addition, "call", fail_to_create)
    with pytest.raises(Refusal):
        add(host)
    assert "pods get only IPv4 on m1, for lack of an IPv6 range" in host.problem()
    put_node(host, "m1", own_range="fd00:1::/64")
    assert "Services have no IPv6 range" in host.problem()
    monkeypatch.setattr(ipv6_addition, "call", call)
    assert add(host) == [f"pod range {PODS} is already there", f"Service range {SERVICES} added"]
    assert add(host)[1] == f"Service range {SERVICES} is already there"
    assert [each["spec"]["cidrs"] for each in host.api.all(SERVICE_CIDRS)] == [[SERVICES]]
    assert not host.problem()
    assert host.lines("ipv6") == [f"pods {PODS}; Services {SERVICES}; this host 2001:db8::9"]


def test_a_host_that_joins_later_without_ipv6_is_reported_and_blocks_no_further_range(host):
    add(host)
    put_node(host, "m1", own_range="fd00:1::/64")
    put_node(host, "late", support="no kernel")
    assert "pods get only IPv4 on late: no kernel" in host.problem()
    with pytest.raises(Refusal, match="cannot change"):
        add(host, Request("fd00:3::/63", node_prefix=70))
    add(host, Request("fd00:3::/63"))
    said = []
    listed = [(str(each.network), *each[1:]) for each in pod_ranges.list_ranges(host.config, said.append)]
    assert listed[1:] == [(PODS, 1, 256), ("fd00:3::/63", 0, 2)]
    assert said == ["warning: pods get only IPv4 on late: no kernel"]


def test_a_lost_range_is_reported_and_restored(host):
    put_node(host, "m1", own_range="fd00:1::/64")
    put_node(host, "late", support="no kernel")
    assert "--restore" in host.problem()
    with pytest.raises(Refusal, match="the pod range of node m1"):
        add(host)
    add(host, FIRST._replace(restore=True))
    assert host.api.find(NAMESPACES, "kube-system")["metadata"]["annotations"][ipv6.POD_RANGES] == PODS


def test_settings_that_are_not_in_effect_are_a_problem(host):
    assert host.report()["ipv6"] is None
    host.configure(ipv6_cluster_cidr="fd00:3::/56", ipv6_service_cidr=SERVICES)
    put_node(host, "m1", support="it is off")
    assert "the cluster has no IPv6 yet: node m1 cannot have IPv6: it is off" in host.problem()
    put_node(host, "m1")
    add(host)
    assert f"have no effect: the cluster's pods have {PODS}, not fd00:3::/56" in host.problem()
