"""Goal: the policies of a namespace beyond its share fail closed, and cost no other namespace anything. Method: small
limits and a clock that stands still."""

import asyncio
import json
from typing import Any
from unittest.mock import Mock

import pytest
from knarr.client.resources import NETWORK_POLICIES
from knarr.kits.tasks import Latch
from knarr.network.copy_limits import CopyLimit, deny_all, policy_fields
from knarr.network.family import IPV4
from knarr.network.pacing import BURST_CPU_SECONDS, Pacer
from knarr.network.policy.peer_watches import COPIES_MAX, PeerWatches
from knarr.network.policy.policy_state import PolicyState
from knarr.network.policy.scopes import SCOPES_MAX, Scope
from knarr.network.watches import Watch

from tests.support.polling import until
from tests.unit.network.test_policies import NODE, pod, policy, rules_of

A, B = "10.244.0.2", "10.244.0.3"


def allowing(name: str, namespace: str, selectors: int) -> dict[str, Any]:
    """Each selector matches all pods of the namespace."""
    terms = [{"key": f"{name}{n}", "operator": "DoesNotExist"} for n in range(selectors)]
    return policy(name, namespace, ingress=[{"from": [{"podSelector": {"matchExpressions": [t]}} for t in terms]}])


def two_tenants(*policies: dict[str, Any]) -> PolicyState:
    state = PolicyState(NODE)
    state.put_pod(pod("web", A, namespace="a"))
    state.put_pod(pod("web", B, namespace="b"))
    for each in policies:
        state.put_policy(each)
    state.sync_all()
    return state


def allowed_counts(state: PolicyState) -> list[int]:
    return [len(rules_of(state.desired[IPV4].whole(), "ingress", address)) - 1 for address in (A, B)]


@pytest.mark.parametrize(
    "limit", ["policy_state.NAMESPACE_RULES_MAX", "policy_state.NAMESPACE_SETS_MAX", "peer_sets.MEMBERS_MAX"]
)
def test_a_policy_beyond_its_namespaces_share_allows_nothing(limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"knarr.network.policy.{limit}", 30)
    state = two_tenants(allowing("first", "a", 20), allowing("second", "a", 25), allowing("first", "b", 30))
    assert allowed_counts(state) == [20, 30] and state.problems.keys() == {("a", "second")}
    state.remove_policy(("a", "first"))
    state.sync_all()
    assert allowed_counts(state) == [25, 30] and not state.problems


def test_a_full_node_gives_each_namespace_its_minimum_until_there_is_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.network.policy.policy_state.NODE_RULES_MAX", 30)
    monkeypatch.setattr("knarr.network.policy.policy_state.NAMESPACE_RULES_MIN", 5)
    state = two_tenants(allowing("first", "a", 30))
    state.put_policy(allowing("first", "b", 5))
    state.put_policy(allowing("second", "b", 10))
    state.sync_all()
    assert allowed_counts(state) == [30, 5]
    state.put_policy(allowing("first", "a", 1))
    state.sync_all()
    state.sync_all()
    assert allowed_counts(state) == [1, 15]


def test_a_policy_that_is_too_large_to_keep_still_isolates_its_pods(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("MAX", "MIN"):
        monkeypatch.setattr(f"knarr.network.copy_limits.NAMESPACE_BYTES_{name}", 1000)
    state, record, limit = two_tenants(), Mock(), CopyLimit(policy_fields, deny_all)
    watch = Watch(Mock(), NETWORK_POLICIES, record, Latch(), state.put_policy, state.remove_policy, limit=limit)
    for version, (selectors, allowed) in enumerate([(3, 3), (100, 0), (4, 4)]):
        items = [allowing("k", "a", selectors), allowing("k", "b", 2)]
        for each in items:
            each["metadata"]["resourceVersion"] = str(version)
        watch.sink.page(json.dumps({"items": items}).encode())
        state.sync_all()
        assert allowed_counts(state) == [allowed, 2]
    assert record.call_count == 1


def test_sets_that_grow_with_new_pods_stay_within_the_share(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.network.policy.peer_sets.MEMBERS_MAX", 30)
    state = two_tenants(allowing("wide", "a", 20), allowing("usual", "b", 2))
    for n in range(100):
        state.put_peer("watch", pod(f"p{n}", f"10.244.1.{n}", namespace="ab"[n % 2], node="there"))
    sets = [part for name, part in state.sync_all().whole().maps.items() if name.startswith("pods_")]
    assert allowed_counts(state) == [0, 2] and list(map(len, sets)) == [51, 51]


def test_a_policy_for_all_pods_counts_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.network.policy.policy_state.NAMESPACE_RULES_MAX", 21)
    own = policy("db", "a", podSelector={"matchLabels": {"app": "db"}}, ingress=[{"ports": [{"port": 80}]}])
    state = two_tenants(allowing("all", "a", 20), own)
    state.put_pod(pod("db", "10.244.0.4", namespace="a"))
    made = state.sync_all().whole()
    common = made.maps["ingress"][A].replace("jump", "goto")
    assert rules_of(made, "ingress", "10.244.0.4") == ["meta l4proto tcp th dport { 80 } return", common]
    assert len(rules_of(made, "ingress", A)) == 21 and not state.problems


def test_many_selectors_widen_only_the_watches_of_their_namespace() -> None:
    state = two_tenants(allowing("k", "a", SCOPES_MAX), allowing("k", "b", 1))
    assert state.scopes == {Scope("a"), Scope("b", "!k0")}


def test_a_namespace_without_time_waits_unless_its_pods_come_or_go() -> None:
    state = two_tenants(allowing("k", "a", 1), allowing("k", "b", 1))
    state.pacer = Pacer(lambda: 0.0, lambda: 0.0)
    state.pacer.charge("a", 2 * BURST_CPU_SECONDS)
    for namespace in "ab":
        state.put_policy(allowing("k", namespace, 2))
    list(state.sync_round())
    assert allowed_counts(state) == [1, 2]
    state.remove_pod(("a", "web"))
    list(state.sync_round())
    assert state.isolated == {B}


async def test_a_namespace_without_time_has_only_its_last_version_parsed() -> None:
    now, parsed = 0.0, list[str]()
    pacer = Pacer(lambda: now, lambda: 0.0)
    pacer.charge("a", BURST_CPU_SECONDS + 0.001)
    watch = Watch(
        Mock(), NETWORK_POLICIES, Mock(), Latch(), lambda item, _: parsed.append(item["spec"]), Mock(), pacer=pacer
    )
    for version, namespace in enumerate("aaab"):
        meta = {"namespace": namespace, "name": "p", "resourceVersion": str(version)}
        watch.sink.page(json.dumps({"items": [{"metadata": meta, "spec": f"{namespace}{version}"}]}).encode())
    assert parsed == ["b3"] and not watch.has_handled(("a", "p"), "2")
    now = 1.0
    await until(lambda: watch.has_handled(("a", "p"), "2"))
    assert parsed == ["b3", "a2"]


@pytest.mark.parametrize("copies", [COPIES_MAX, COPIES_MAX + 1])
async def test_many_watches_that_deliver_the_same_pod_become_one(copies: int) -> None:
    watch = Mock(informer=Mock(run=asyncio.Event().wait), sink=Mock(versions={("a", "web")}))
    peers, other = PeerWatches(lambda _: watch, Latch()), Scope("b", "k")
    scopes = {other, *(Scope("a", f"!k{n}") for n in range(copies))}
    peers.set_needed(scopes)
    peers.widen_if_duplicated(Scope("a", "!k0"), ("a", "web"))
    peers.set_needed(scopes)
    assert peers.scopes == (scopes if copies == COPIES_MAX else {other, Scope("a")})
    peers.pause()
