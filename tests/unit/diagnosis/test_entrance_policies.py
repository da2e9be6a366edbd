"""Goal: the table lets through whom the nodes let through. Method: examples, and generated policies, whose verdicts are
compared with the nftables rules that a node makes of them."""

import re
from ipaddress import ip_address

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from knarr.diagnosis.entrances.objects import Objects
from knarr.diagnosis.entrances.policies import Policies
from knarr.diagnosis.entrances.rows import Target
from knarr.network.policy.policy_state import PolicyState

from tests.unit.diagnosis.entrance_objects import (
    app,
    built_in_ingress,
    in_namespace,
    ingress,
    made,
    outcomes,
    pod,
    policy,
    row,
    service,
    table,
)
from tests.unit.diagnosis.fake_api import owned_by

NAMES = ("web.team:80", "port 30080 of the nodes", "http://shop.example/api")
SITE = [*built_in_ingress(), ingress(), service(type="NodePort", ports=[{"nodePort": 30080}]), pod(), pod("shop")]
DNS = [service("kube-dns", "kube-system"), pod("kube", "kube-system", labels={"app": "kube-dns"})]
FROM_SHOP = policy(ingress=[{"from": [app("shop")]}])


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ([], ["0 Isolated"] * 3),
        ([{}], ["1"] * 3),
        ([{"ports": [{"port": "http"}]}], ["1"] * 3),
        ([{"ports": [{"port": 8000, "endPort": 9000}]}], ["1"] * 3),
        ([{"ports": [{"port": 80}]}], ["0 PortNotAllowed"] * 3),
        ([{"ports": [{"port": 8080, "protocol": "UDP"}]}], ["0 PortNotAllowed"] * 3),
        ([{"from": [app("shop")]}], ["1", "0 ClientNotAllowed", "0 ClientNotAllowed"]),
        ([{"from": [app("shpo")]}], ["0 ClientNotAllowed"] * 3),
        ([{"from": [in_namespace("knarr-ingress")]}], ["1", "0 ClientNotAllowed", "1"]),
        ([{"from": [{"ipBlock": {"cidr": "192.0.2.0/24"}}]}], ["1", "1", "0 ClientNotAllowed"]),
    ],
)
def test_each_kind_of_entrance_has_its_own_clients(rules, expected):
    found = outcomes(*SITE, policy(ingress=rules))
    assert [found[name] for name in NAMES] == expected


@pytest.mark.parametrize(
    ("rules", "others", "expected"),
    [
        ([], [], "0 EgressNotAllowed"),
        ([{"to": [app("web")], "ports": [{"port": 80}]}], [], "0 EgressNotAllowed"),
        ([{"to": [app("web")]}], [], "1"),
        ([{"to": [app("web")]}], DNS, "0 DnsNotAllowed"),
        ([{"to": [app("web")]}, {"ports": [{"port": 53, "protocol": "UDP"}]}], DNS, "1"),
    ],
)
def test_a_client_needs_its_own_consent_and_dns(rules, others, expected):
    assert outcomes(*SITE, FROM_SHOP, policy("out", "shop", egress=rules), *others)[NAMES[0]] == expected


def test_what_cannot_be_known_is_a_doubt():
    foreign = {"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy"}
    assert outcomes(*SITE, policy(ingress=[]), foreign)[NAMES[0]] == "1 ?NotJudged"
    from_far = policy(ingress=[{"from": [in_namespace("far")]}])
    found = outcomes(*SITE, from_far, namespaces=["team"])
    assert found[NAMES[0]] == found[NAMES[2]] == "1 ?UnknownClient"


def test_clients_are_workloads_that_keep_their_names_in_a_rollout():
    replica = pod("shop", labels={"app": "shop", "pod-template-hash": "5f9"})
    replica["metadata"] |= owned_by("ReplicaSet", "shop-5f9")

    def clients(*policies):
        entrances = table(service(), pod(), replica, *policies)
        return set(map(str, entrances.clients(row(entrances, NAMES[0]))))

    assert clients() == {"the outside", "Pod team/web", "Deployment team/shop"}
    assert clients(FROM_SHOP) == {"Deployment team/shop"}
    assert clients(policy("out", "shop", egress=[])) == {"the outside", "Pod team/web"}


NAMESPACES = [
    made("Namespace", name, metadata={"labels": {"kubernetes.io/metadata.name": name, "zone": name}}) for name in "xy"
]
PODS = [
    pod("a", "x", address="10.244.0.2"),
    pod("b", "x", address="10.244.0.3", ports=[{"name": "http", "containerPort": 80}]),
    pod("a", "y", address="10.244.1.2", ports=[{"name": "http", "containerPort": 80, "protocol": "UDP"}]),
]
POD_SELECTORS = st.sampled_from(
    [{}, app("a")["podSelector"], {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["a"]}]}]
)
SELECTING_PEERS = st.fixed_dictionaries(
    {},
    optional={"podSelector": POD_SELECTORS, "namespaceSelector": st.sampled_from([{}, {"matchLabels": {"zone": "y"}}])},
).filter(bool)
BLOCKS = [{"cidr": "0.0.0.0/0"}, {"cidr": "10.244.0.0/16", "except": ["10.244.0.3/32"]}, {"cidr": "::/0"}]
PEERS = st.lists(SELECTING_PEERS | st.sampled_from([{"ipBlock": each} for each in BLOCKS]), max_size=2)
PORTS = st.lists(
    st.builds(
        lambda port, protocol: port | {"protocol": protocol},
        st.sampled_from([{}, {"port": 80}, {"port": "http"}, {"port": 81, "endPort": 8080}]),
        st.sampled_from(["TCP", "UDP"]),
    ),
    max_size=2,
)
SPECS = st.fixed_dictionaries(
    {
        "podSelector": POD_SELECTORS,
        "policyTypes": st.sampled_from([["Ingress"], ["Egress"], ["Ingress", "Egress"]]),
        "ingress": st.lists(st.fixed_dictionaries({"from": PEERS, "ports": PORTS}), max_size=2),
        "egress": st.lists(st.fixed_dictionaries({"to": PEERS, "ports": PORTS}), max_size=2),
    }
)
MATCH = re.compile(r"(ip daddr \. meta l4proto \. th dport|ip saddr|ip daddr|meta l4proto|th dport) (\{.*?\}|\S+) ")


def is_forwarded(elements, source, destination, protocol, port):
    """Run a packet through a node's chains."""
    packet = {"ip saddr": source, "ip daddr": destination, "meta l4proto": protocol, "th dport": str(port)}
    chains = {each.name: each.rules() for each in elements.chains}

    def matches(field, wanted):
        value = " . ".join(packet[each] for each in field.split(" . "))
        if wanted.startswith("@"):
            return value in elements.maps.get(wanted[1:], ())
        if not wanted.startswith("{"):
            return value == wanted
        parse = int if field == "th dport" else ip_address
        ranges = (each.split("-") for each in wanted.strip("{ }").split(", "))
        return any(parse(each[0]) <= parse(value) <= parse(each[-1]) for each in ranges)

    def passes(verdict):
        if verdict in ("return", "drop"):
            return verdict == "return"
        rule = next(each for each in chains[verdict.split()[1]] if all(matches(*part) for part in MATCH.findall(each)))
        return passes(MATCH.sub("", rule))

    ends = (("egress", source), ("ingress", destination))
    return all(passes(elements.maps.get(direction, {}).get(address, "return")) for direction, address in ends)


@settings(max_examples=150, deadline=None)
@given(st.lists(st.tuples(st.sampled_from("xy"), SPECS), min_size=1, max_size=3))
def test_the_table_agrees_with_the_rules_of_a_node(specs):
    items = [made("NetworkPolicy", f"p{at}", spec, namespace=namespace) for at, (namespace, spec) in enumerate(specs)]
    node = PolicyState("n")
    for put, objects in ((node.put_namespace, NAMESPACES), (node.put_policy, items), (node.put_pod, PODS)):
        for each in objects:
            put(each)
    elements = node.sync_all().whole()
    objects = Objects([*NAMESPACES, *PODS, *items])
    policies = Policies(objects)
    everybody = [*objects.replicas("x"), *objects.replicas("y")]
    for server in everybody:
        for protocol, port in (("TCP", 80), ("TCP", 8080), ("UDP", 80)):
            target = Target(server, protocol, port)
            wanted = {
                (each.sample.namespace, "Pod", each.sample.name)
                for each in everybody
                if is_forwarded(elements, each.sample.address, server.sample.address, protocol.lower(), port)
            }
            assert {each for each in policies.clients(target) if each.kind} == wanted
            assert not (wanted and policies.ruling(target, "cluster").end)
