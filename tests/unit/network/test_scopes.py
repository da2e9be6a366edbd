"""Goal: a node watches few pods, but every one that its policies name. Method: policies with the expected scopes;
hypothesis compares the elements of a node that sees only its scopes with those of one that sees all pods."""

from itertools import product
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from knarr import _core
from knarr.network.policy.enforcer import POD_FIELDS
from knarr.network.policy.label_selector import LabelSelector
from knarr.network.policy.policies import parse_pod
from knarr.network.policy.policy_state import PolicyState
from knarr.network.policy.scopes import NAMESPACES_MAX, SCOPES_MAX, Scope, reduce_scopes, selector_text
from knarr.pods import selects

from tests.unit.network.kernel_model import KernelModel
from tests.unit.network.test_policies import NODE, pod, policy

WEB = {"matchLabels": {"app": "web"}}
BLOCK = {"ipBlock": {"cidr": "10.0.0.0/8"}}


@pytest.mark.parametrize(
    ("spec", "scopes"),
    [
        ({}, set()),
        ({"podSelector": WEB, "ingress": [{"from": [{"podSelector": {}}]}]}, set()),
        ({"ingress": [{"from": [BLOCK], "ports": [{"port": "http"}]}]}, set()),
        ({"ingress": [{"from": [{"podSelector": WEB}]}]}, {("d", "app=web")}),
        ({"ingress": [{"from": [{"podSelector": WEB}, {"podSelector": {}}]}]}, {("d", "")}),
        ({"ingress": [{"from": [{"podSelector": WEB, "namespaceSelector": {}}]}]}, {("", "app=web")}),
        ({"ingress": [{"from": [{"namespaceSelector": {"matchLabels": {"n": "1"}}}]}]}, {("n1", "")}),
        ({"ingress": [{"from": [{"namespaceSelector": WEB, "podSelector": WEB}]}]}, {("", "app=web")}),
        ({"egress": [{"to": [{"podSelector": WEB}], "ports": [{"port": "http"}]}]}, {("d", "app=web")}),
        ({"egress": [{"to": [BLOCK], "ports": [{"port": "http"}]}]}, {("", "")}),
        ({"egress": [{"ports": [{"port": "http"}]}]}, {("", "")}),
    ],
)
def test_only_the_peers_of_this_nodes_pods_are_watched(spec: dict[str, Any], scopes: set[Scope]) -> None:
    state = PolicyState(NODE)
    for number in range(NAMESPACES_MAX + 1):
        state.put_namespace({"metadata": {"name": f"n{number}", "labels": {"n": str(number), "app": "web"}}})
    state.put_policy(policy(policyTypes=["Ingress", "Egress"], **spec))
    state.put_policy(policy(namespace="elsewhere", ingress=[{"from": [{"podSelector": {}}]}]))
    state.put_pod(pod("db", "10.244.0.2"))
    state.sync_all()
    assert state.scopes == scopes
    state.remove_pod(("d", "db"))
    state.sync_all()
    assert state.scopes == set()


def test_too_many_scopes_become_wider_ones() -> None:
    assert reduce_scopes(Scope("d", f"a={n}") for n in range(SCOPES_MAX + 1)) == {Scope("d")}
    assert reduce_scopes(Scope(f"n{n}", "a=b") for n in range(SCOPES_MAX + 1)) == {Scope()}


KEYS = st.sampled_from(["a", "example.com/b", "in"])
VALUES = st.sampled_from(["x", "y", "", "in", "x,y", "x)", "x" * 64])
TERMS = st.fixed_dictionaries(
    {"key": KEYS, "operator": st.sampled_from(["In", "NotIn"]), "values": st.lists(VALUES, min_size=1, max_size=2)}
) | st.fixed_dictionaries({"key": KEYS, "operator": st.sampled_from(["Exists", "DoesNotExist"])})
LABELS = st.dictionaries(KEYS, VALUES, max_size=2)


@given(st.fixed_dictionaries({"matchLabels": LABELS, "matchExpressions": st.lists(TERMS, max_size=2)}), LABELS)
def test_the_text_of_a_selector_is_valid_and_selects_no_fewer(selector: Any, labels: dict[str, str]) -> None:
    assert _core.selector_matches(selector_text(selector), labels) >= selects(selector, labels)


@pytest.mark.parametrize("sizes", [[480], [1] * 300, [10] * 40])
def test_the_watches_of_peers_leave_most_of_the_clients_limit(sizes: list[int]) -> None:
    terms = [{"key": f"k{n}", "operator": "In", "values": ["a"] * size} for n, size in enumerate(sizes)]
    text = ",".join([selector_text({"matchExpressions": terms}), *POD_FIELDS])
    assert 2 * SCOPES_MAX * (1 + text.count(",") + len(text) // 256) < 10_000 / 3


VALID_LABELS = st.dictionaries(st.sampled_from("ab"), st.sampled_from("xyz"))
VALID_TERMS = st.builds(
    lambda key, operator, values: {"key": key, "operator": operator, "values": values if "In" in operator else []},
    st.sampled_from("ab"),
    st.sampled_from(["In", "NotIn", "Exists", "DoesNotExist", "Unknown"]),
    st.lists(st.sampled_from("xyz"), min_size=1, max_size=2),
)


@given(st.just({}) | VALID_LABELS, st.lists(VALID_TERMS, max_size=3))
def test_a_parsed_selector_matches_what_the_servers_does(equal: dict[str, str], terms: list[Any]) -> None:
    selector = {"matchLabels": equal, "matchExpressions": terms}
    for values in product(["", *"xyz"], repeat=2):
        labels = {key: value for key, value in zip("ab", values, strict=True) if value}
        assert LabelSelector.of(selector).matches(labels) == selects(selector, labels)


FEW_LABELS = st.dictionaries(st.just("app"), st.sampled_from("ab"))
SELECTORS = FEW_LABELS.map(lambda labels: {"matchLabels": labels} if labels else {})
PEERS = st.just(BLOCK) | st.fixed_dictionaries({"podSelector": SELECTORS}, optional={"namespaceSelector": SELECTORS})
RULES = st.fixed_dictionaries({}, optional={"to": st.lists(PEERS, max_size=2), "ports": st.just([{"port": "http"}])})
CHANGES = st.one_of(
    st.tuples(st.just("pod"), st.integers(0, 5), st.none() | st.tuples(FEW_LABELS, st.integers(2, 5))),
    st.tuples(st.just("namespace"), st.integers(0, 1), st.none() | FEW_LABELS),
    st.tuples(st.just("policy"), st.integers(0, 2), st.none() | st.tuples(SELECTORS, RULES)),
    st.tuples(st.just("sandbox"), st.just(0), st.none() | st.tuples(FEW_LABELS, st.integers(2, 5))),
)


class Node:
    """A State with the watches that it asks for. Pods 0 and 1 run on it."""

    def __init__(self) -> None:
        self.state, self.pods = PolicyState(NODE), dict[int, Any]()

    def change(self, kind: str, number: int, content: Any) -> None:
        state, namespace = self.state, f"n{number % 2}"
        if kind == "namespace":
            item = {"metadata": {"name": namespace, "labels": content}}
            state.remove_namespace(namespace) if content is None else state.put_namespace(item)
        elif kind == "policy" and content is None:
            state.remove_policy((namespace, str(number)))
        elif kind == "policy":
            spec = {"podSelector": content[0], "policyTypes": ["Egress"], "egress": [content[1]]}
            state.put_policy(policy(str(number), namespace, **spec))
        else:
            where = {"namespace": namespace, "node": NODE if number < 2 else "there"}
            item = content and pod(f"p{number}", f"10.244.0.{content[1]}", labels=content[0], **where)
            if kind == "sandbox":
                state.set_running([parse_pod(item, NODE)] if item else [])
            elif number < 2:
                state.put_pod(item) if item else state.remove_pod((namespace, f"p{number}"))
            else:
                self.pods[number] = item

    def watch(self, scopes: set[Scope]) -> None:
        delivered = set()
        for scope in scopes:
            for item in filter(None, self.pods.values()):
                meta = item["metadata"]
                if scope.namespace in ("", meta["namespace"]) and _core.selector_matches(scope.labels, meta["labels"]):
                    self.state.put_peer(str(scope), item)
                    delivered.add((meta["namespace"], meta["name"], str(scope)))
        for key in [key for key in self.state.pods if len(key) == 3 and key not in delivered]:
            self.state.remove_pod(key)


@given(st.lists(st.lists(CHANGES, min_size=1, max_size=5), min_size=3, max_size=10))
def test_a_node_that_follows_its_scopes_allows_the_same_as_a_fresh_one_with_all_pods(rounds: list[Any]) -> None:
    node, kernel, final = Node(), KernelModel(), dict[tuple[str, int], Any]()
    for changes in rounds:
        for kind, number, content in changes:
            node.change(kind, number, content)
            final[kind, number] = content
        node.state.sync_all()
        node.watch(node.state.scopes)
        kernel.follow(node.state.sync_all())
        fresh = Node()
        for (kind, number), content in sorted(final.items()):
            fresh.change(kind, number, content)
        fresh.watch({Scope()})
        expected = fresh.state.sync_all().whole()
        # The ports of a pod outside the scopes matter only to a rule that has no selector for its peers.
        peers = {address for name, part in expected.maps.items() if name.startswith("pods_") for address in part}
        for name in [name for name in expected.maps if name.startswith("port_") and Scope() not in node.state.scopes]:
            omitted = expected.maps[name].keys() - kernel.maps[name].keys()
            rules = [rule for chain in expected.chains for rule in chain.rules() if f"@{name}" in rule]
            assert all("@pods_" in rule for rule in rules) and peers.isdisjoint(key.split()[0] for key in omitted)
            expected.maps[name] = {key: "" for key in expected.maps[name] if key not in omitted}
        kernel.check(expected)
