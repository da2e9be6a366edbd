"""Goal: NetworkPolicies allow exactly what Kubernetes' documentation says. Method: policies and pods with the expected
elements; hypothesis compares the state after many changes with one that is made from the result alone. What the kernel
does with the elements is in tests/cluster/network/test_network_policies.py."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from knarr.conventions.tenants import REACH_POLICY, REACH_SELECTOR
from knarr.network.elements import Elements
from knarr.network.family import IPV4, IPV6
from knarr.network.policy.policies import RULES_MAX, PolicyChain, merge_ranges, parse_pod, parse_pod_at
from knarr.network.policy.policy_state import PolicyState

NODE = "here"
NAMED_PORTS = [{"port": f"p{n}"} for n in range(200)]


def pod(name: str, address: str, *, namespace: str = "d", node: str = NODE, **changes: Any) -> dict[str, Any]:
    labels = changes.pop("labels", {"app": name})
    ports = [{"name": "http", "containerPort": 8080}]
    spec = {"nodeName": node, "containers": [{"name": "c", "ports": ports}], **changes.pop("spec", {})}
    status = {"phase": "Running", "podIPs": [{"ip": address}], **changes}
    return {"metadata": {"namespace": namespace, "name": name, "labels": labels}, "spec": spec, "status": status}


def policy(name: str = "p", namespace: str = "d", **spec: Any) -> dict[str, Any]:
    return {"metadata": {"namespace": namespace, "name": name}, "spec": spec}


def settled(policies: list[dict[str, Any]], pods: list[dict[str, Any]], **namespaces: dict[str, str]) -> Elements:
    state = PolicyState(NODE)
    for name, labels in namespaces.items():
        state.put_namespace({"metadata": {"name": name, "labels": labels}})
    for each in policies:
        state.put_policy(each)
    for each in pods:
        state.put_pod(each)
    return state.sync_all().whole()


def rules_of(made: Elements, direction: str, address: str) -> list[str]:
    verdict = made.maps[direction][address]
    return next(chain.rules() for chain in made.chains if f"jump {chain.name}" == verdict)


def test_without_rules_only_the_selected_pods_of_this_node_are_cut_off() -> None:
    pods = [
        pod("web", "10.244.0.2"),
        pod("db", "10.244.0.3"),
        pod("web2", "10.244.1.2", node="there", labels={"app": "web"}),
    ]
    made = settled([policy(podSelector={"matchLabels": {"app": "web"}})], pods)
    assert made.maps.keys() == {"ingress", "itself"}
    assert made.maps["ingress"].keys() == {"10.244.0.2"}
    assert rules_of(made, "ingress", "10.244.0.2") == ["drop"]


@pytest.mark.parametrize(
    ("peer", "addresses"),
    [
        ({"podSelector": {"matchLabels": {"app": "web"}}}, {"10.244.0.2"}),
        ({"podSelector": {}}, {"10.244.0.2", "10.244.0.3"}),
        ({"namespaceSelector": {"matchLabels": {"team": "a"}}}, {"10.244.1.4", "10.244.1.5"}),
        (
            {"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": "web"}}},
            {"10.244.0.2", "10.244.1.4"},
        ),
        ({"namespaceSelector": {"matchLabels": {"team": "b"}}}, set()),
    ],
)
def test_peers_are_selected_by_their_own_labels_and_those_of_their_namespace(
    peer: dict[str, Any], addresses: set[str]
) -> None:
    pods = [
        pod("web", "10.244.0.2"),
        pod("db", "10.244.0.3"),
        pod("web", "10.244.1.4", namespace="other", node="there"),
        pod("db", "10.244.1.5", namespace="other", node="there"),
    ]
    made = settled([policy(podSelector={}, ingress=[{"from": [peer]}])], pods, d={}, other={"team": "a"})
    (peers,) = [entries for name, entries in made.maps.items() if name.startswith("pods_")]
    assert peers.keys() == addresses


def test_peers_and_ports_are_combined() -> None:
    block = {"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16", "10.1.2.0/24"]}}
    ports = [{"port": 80}, {"port": 70, "endPort": 90}, {"port": 53, "protocol": "UDP"}, {"protocol": "SCTP"}]
    made = settled(
        [policy(podSelector={}, policyTypes=["Egress"], egress=[{"to": [block], "ports": ports}])],
        [pod("web", "10.244.0.2")],
    )
    within = "ip daddr { 10.0.0.0-10.0.255.255, 10.2.0.0-10.255.255.255 }"
    assert rules_of(made, "egress", "10.244.0.2") == [
        f"{within} meta l4proto sctp return",
        f"{within} meta l4proto tcp th dport {{ 70-90 }} return",
        f"{within} meta l4proto udp th dport {{ 53 }} return",
        "drop",
    ]


def test_a_named_port_is_the_number_of_each_pod() -> None:
    other = pod("b", "10.244.0.3")
    other["spec"]["containers"][0]["ports"] = [{"name": "http", "containerPort": 81}, {"containerPort": 9}]
    made = settled([policy(podSelector={}, ingress=[{"ports": [{"port": "http"}]}])], [pod("a", "10.244.0.2"), other])
    (ports,) = [entries for name, entries in made.maps.items() if name.startswith("port_")]
    assert ports.keys() == {"10.244.0.2 . tcp . 8080", "10.244.0.3 . tcp . 81"}


def test_an_empty_rule_allows_everything_and_ipv6_networks_nothing() -> None:
    pods = [pod("web", "10.244.0.2")]
    assert rules_of(settled([policy(podSelector={}, ingress=[{}])], pods), "ingress", "10.244.0.2") == [
        "return",
        "drop",
    ]
    everybody = [{"from": [{"ipBlock": {"cidr": "0.0.0.0/0"}}]}]
    made = settled([policy(podSelector={}, ingress=everybody)], pods)
    assert rules_of(made, "ingress", "10.244.0.2") == ["return", "drop"]
    nobody = [{"from": [{"ipBlock": {"cidr": "2001:db8::/64"}}]}]
    assert rules_of(settled([policy(podSelector={}, ingress=nobody)], pods), "ingress", "10.244.0.2") == ["drop"]


@pytest.mark.parametrize(
    ("blocks", "ranges"),
    [
        ({"1.0.0.1/32": [], "2.0.0.0/24": [], "2.0.0.0/25": []}, "1.0.0.1, 2.0.0.0-2.0.0.255"),
        ({"0.0.0.0/0": ["255.0.0.0/8", "0.0.0.0/8"]}, "1.0.0.0-254.255.255.255"),
        ({"1.0.0.0/24": ["1.0.0.0/25"], "1.0.0.7/32": []}, "1.0.0.7, 1.0.0.128-1.0.0.255"),
        ({"2.0.0.0/24": ["1.0.0.0/8", "3.0.0.0/8"]}, "2.0.0.0-2.0.0.255"),
        ({"1.0.0.0/24": ["1.0.0.0/25", "1.0.0.128/25"]}, ""),
    ],
)
def test_the_ip_blocks_of_a_rule_become_one_set(blocks: dict[str, list[str]], ranges: str) -> None:
    peers = [{"ipBlock": {"cidr": cidr, "except": excepted}} for cidr, excepted in blocks.items()]
    made = settled([policy(podSelector={}, ingress=[{"from": peers}])], [pod("web", "10.244.0.2")])
    allowed = [f"ip saddr {{ {ranges} }} return"] if ranges else []
    assert rules_of(made, "ingress", "10.244.0.2") == [*allowed, "drop"]


def test_policies_of_one_pod_add_up() -> None:
    policies = [policy("a", podSelector={}, ingress=[{"ports": [{"port": 80}]}]), policy("b", podSelector={})]
    made = settled(policies, [pod("web", "10.244.0.2")])
    assert rules_of(made, "ingress", "10.244.0.2") == ["meta l4proto tcp th dport { 80 } return", "drop"]


@pytest.mark.parametrize(
    "changes",
    [{"spec": {"hostNetwork": True}}, {"phase": "Succeeded"}, {"podIPs": []}, {"podIPs": [{"ip": "fd00::1"}]}],
)
def test_pods_without_an_address_of_their_own_do_not_count(changes: dict[str, Any]) -> None:
    assert parse_pod(pod("web", "10.244.0.2", **changes), NODE) is None


@given(st.lists(st.tuples(st.integers(1, 40), st.integers(0, 9)).map(lambda pair: (pair[0], sum(pair)))))
def test_joined_ranges_have_the_same_numbers_and_do_not_overlap(ranges: list[tuple[int, int]]) -> None:
    made = merge_ranges(ranges)
    numbers = [number for first, last in made for number in range(first, last + 1)]
    assert numbers == sorted({number for first, last in ranges for number in range(first, last + 1)})


LABELS = st.fixed_dictionaries({}, optional={"app": st.sampled_from(["a", "b"])})
SELECTORS = st.sampled_from(
    [{}, {"matchLabels": {"app": "a"}}, {"matchExpressions": [{"key": "app", "operator": "Exists"}]}]
)
CHANGES = st.one_of(
    st.tuples(st.just("pod"), st.integers(0, 3), st.booleans(), LABELS),
    st.tuples(st.just("namespace"), st.integers(0, 1), st.booleans(), LABELS),
    st.tuples(st.just("policy"), st.integers(0, 2), st.booleans(), SELECTORS),
)


@given(st.lists(CHANGES, max_size=30))
def test_the_order_of_changes_does_not_matter(changes: list[tuple[str, int, bool, dict[str, Any]]]) -> None:
    state, final = PolicyState(NODE), dict[tuple[str, int], tuple[bool, dict[str, Any]]]()

    def change(state: PolicyState, what: str, number: int, there: bool, given: dict[str, Any]) -> None:
        namespace = f"n{number % 2}"
        if what == "pod":
            item = pod(f"p{number}", f"10.244.0.{number}", namespace=namespace, labels=given)
            state.put_pod(item) if there else state.remove_pod((namespace, f"p{number}"))
        elif what == "namespace":
            item = {"metadata": {"name": f"n{number}", "labels": given}}
            state.put_namespace(item) if there else state.remove_namespace(f"n{number}")
        else:
            peers = [{"podSelector": given}, {"namespaceSelector": given}]
            item = policy(str(number), namespace, podSelector=given, ingress=[{"from": peers}])
            state.put_policy(item) if there else state.remove_policy((namespace, str(number)))

    for what, number, there, given_ in changes:
        change(state, what, number, there, given_)
        final[what, number] = (there, given_)
        state.sync_all()
    fresh = PolicyState(NODE)
    for (what, number), (there, given_) in final.items():
        if there:
            change(fresh, what, number, there, given_)
    assert state.sync_all().whole() == fresh.sync_all().whole()


def test_pods_with_the_same_rules_share_a_chain() -> None:
    made = settled([policy(podSelector={})], [pod("a", "10.244.0.2"), pod("b", "10.244.0.3")])
    assert made.chains == {PolicyChain("ingress", ())}


@pytest.mark.parametrize(
    "rule",
    [
        {"from": [{"ipBlock": {"cidr": "everybody"}}]},
        {"from": [{"ipBlock": {"cidr": "0.0.0.0/0", "except": ["fd00::/8"]}}]},
        {"from": [{"ipBlock": {"cidr": "::/0", "except": ["10.0.0.0/8"]}}]},
        {"from": [{"ipBlock": {"cidr": f"fd00::{n}/128"}} for n in (1, 3)], "ports": NAMED_PORTS * 3},
        {"ports": [{"port": 0}]},
        {"from": [{"podSelector": {}}] * 1000, "ports": [{"port": n} for n in range(1, 10, 2)]},
        {"ports": [{"port": ""}]},
        {"from": [{"podSelector": {}}] * 1000, "ports": [{"port": n} for n in range(1, 2000, 2)]},
        {"from": [{"podSelector": {}}] * 200, "ports": NAMED_PORTS},
    ],
)
def test_a_policy_that_cannot_be_used_isolates_its_pods(rule: dict[str, Any]) -> None:
    state, warnings = PolicyState(NODE), list[str]()
    state.put_pod(pod("web", "10.244.0.2"))
    state.put_policy(policy(ingress=[rule]), warnings.append)
    assert rules_of(state.sync_all().whole(), "ingress", "10.244.0.2") == ["drop"]
    assert [each.partition(":")[0] for each in warnings] == ["this policy allows no ingress"]


def test_a_new_sandbox_does_not_inherit_the_rights_of_its_address() -> None:
    state = PolicyState(NODE)
    state.put_policy(policy("closed", policyTypes=["Egress"]))
    state.put_policy(policy("open", policyTypes=["Egress"], podSelector={"matchLabels": {"app": "old"}}, egress=[{}]))
    state.put_pod(pod("old", "10.244.0.2"))
    assert rules_of(state.sync_all().whole(), "egress", "10.244.0.2") == ["return", "drop"]
    state.set_running([parse_pod_at(pod("new", "", podIPs=[]), ("10.244.0.2",), here=True)])
    assert rules_of(state.sync_all().whole(), "egress", "10.244.0.2") == ["drop"]


def dual_stack_pod(name: str, number: int, ipv6_number: int, **changes: Any) -> dict[str, Any]:
    return pod(name, "", podIPs=[{"ip": f"10.244.0.{number}"}, {"ip": f"fd00::{ipv6_number}"}], **changes)


def test_each_family_gets_its_own_addresses_and_blocks_once_a_local_pod_has_it() -> None:
    state = PolicyState(NODE)
    blocks = [{"cidr": "192.0.2.0/24"}, {"cidr": "2001:db8::/126", "except": ["2001:db8::1/128"]}]
    peers = [{"podSelector": {}}, *({"ipBlock": each} for each in blocks)]
    state.put_policy(policy(ingress=[{"from": peers, "ports": [{"port": "http"}]}]))
    state.put_pod(pod("old", "10.244.0.2"))
    state.put_peer("watch", dual_stack_pod("far", 9, 9, node="there"))
    state.sync_all()
    assert list(state.desired) == [IPV4]
    state.put_pod(dual_stack_pod("new", 3, 3))
    made = state.sync_all(IPV6).whole()
    (ports,), (pods,) = ([name for name in made.maps if name.startswith(prefix)] for prefix in ("port_", "pods_"))
    assert {name: set(each) for name, each in made.maps.items()} == {
        "ingress": {"fd00::3"},
        "itself": {"fd00::3 . fd00::3"},
        pods: {"fd00::3", "fd00::9"},
        ports: {"fd00::3 . tcp . 8080", "fd00::9 . tcp . 8080"},
    }
    named = f"ip6 daddr . meta l4proto . th dport @{ports} return"
    allowed = [f"ip6 saddr @{pods} {named}", f"ip6 saddr {{ 2001:db8::, 2001:db8::2-2001:db8::3 }} {named}"]
    assert rules_of(made, "ingress", "fd00::3") == [*allowed, "drop"]
    assert "::" not in str([chain.rules() for chain in state.sync_all().whole().chains])


def test_a_new_sandbox_does_not_inherit_the_rights_of_its_ipv6_address() -> None:
    state = PolicyState(NODE)
    state.put_policy(policy(ingress=[{"from": [{"podSelector": {"matchLabels": {"app": "old"}}}]}]))
    state.put_pod(dual_stack_pod("old", 2, 2))
    state.set_running([parse_pod_at(pod("new", ""), ("10.244.0.3", "fd00::2"), here=True)])
    assert [each for name, each in state.sync_all(IPV6).whole().maps.items() if name.startswith("pods_")] == [{}]


def test_a_rule_for_each_of_many_addresses_stays_below_the_limit() -> None:
    blocks = [{"ipBlock": {"cidr": f"10.{n // 100}.{n % 100}.1/32"}} for n in range(RULES_MAX + 1)]
    rules = [{"from": [block], "ports": [{"port": 443}]} for block in blocks]
    made = settled([policy(ingress=rules)], [pod("web", "10.244.0.2")])
    allowed, _ = rules_of(made, "ingress", "10.244.0.2")
    assert allowed.count(",") == RULES_MAX and allowed.endswith("10.50.0.1 } meta l4proto tcp th dport { 443 } return")


def test_a_rule_without_peers_opens_its_ports_to_all_beside_one_with_peers() -> None:
    rules = [{"from": [{"podSelector": {}}], "ports": [{"port": 80}]}, {"ports": [{"port": 80}]}]
    made = settled([policy(ingress=rules)], [pod("web", "10.244.0.2")])
    assert rules_of(made, "ingress", "10.244.0.2") == ["meta l4proto tcp th dport { 80 } return", "drop"]


def test_a_tenants_reach_is_checked_apart_from_its_own_policies() -> None:
    pods = [pod("web", "10.244.0.2"), pod("other", "10.244.0.3", namespace="e")]
    selector = {"podSelector": REACH_SELECTOR, "policyTypes": ["Egress"]}
    reach = policy(REACH_POLICY, **selector, egress=[{"to": [{"podSelector": {}}]}])
    made = settled([reach, policy("imitation", **selector, egress=[{}]), policy(policyTypes=["Egress"])], pods)
    allowed, otherwise = rules_of(made, "reach", "10.244.0.2")
    assert (made.maps[allowed.split()[2].removeprefix("@")].keys(), otherwise) == ({"10.244.0.2"}, "drop")
    assert rules_of(made, "egress", "10.244.0.2") == ["drop"]
    assert made.maps["reach"].keys() == {"10.244.0.2"}
