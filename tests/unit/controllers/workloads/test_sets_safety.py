"""What must hold after every write of the StatefulSet and DaemonSet controllers, while their views lag behind, writes
fail, and users change their minds. Each seed is one history. A fault is put in for each property, to show that it can
fail."""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

import pytest
from knarr.client.protocol import Object
from knarr.client.resources import (
    CONTROLLER_REVISIONS,
    DAEMON_SETS,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PODS,
    STATEFUL_SETS,
)
from knarr.controllers.runtime.declare import Controller, Views
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.workloads import daemonset, statefulset
from knarr.controllers.workloads._daemonset import rollout
from knarr.controllers.workloads._statefulset import claims
from knarr.kits.text.timestamps import format_time

from tests.unit.controllers.lagging import Lagging, Written
from tests.unit.controllers.workloads import test_daemonset, test_statefulset

SEEDS = range(40)
SEEDS_FOR_FAULTS = range(400)  # the first failure ends the search
POLICIES = ("Retain", "Delete")


def terminating(item: Object) -> bool:
    return "deletionTimestamp" in item["metadata"]


def owners(item: Object) -> list[Object]:
    return list(item["metadata"].get("ownerReferences") or ())


def node_of(pod: Object) -> str:
    if "affinity" not in pod["spec"]:
        return "n0"
    (required,) = pod["spec"]["affinity"]["nodeAffinity"].values()
    return str(required["nodeSelectorTerms"][0]["matchFields"][0]["values"][0])


class History(Lagging, ABC):
    """With kubelets. running: the pods whose containers they have started and not yet stopped, by uid."""

    def __init__(self, controller: Controller, seed: int) -> None:
        super().__init__(controller, seed=seed, check=self.verify)
        self.running: dict[str, Object] = {}

    @abstractmethod
    def verify(self, written: Written) -> None: ...

    def others_act(self, chance: float) -> None:
        for pod in self.of(PODS):
            if self.rng.random() >= chance:
                continue
            if terminating(pod):
                self.running.pop(pod["metadata"]["uid"], None)
                self.end(pod)
            elif pod.get("status", {}).get("phase", "Pending") == "Pending":
                ready = {"type": "Ready", "status": "True", "lastTransitionTime": format_time(self.now)}
                status = {"phase": "Running", "conditions": [ready]}
                self.put(PODS, pod | {"spec": pod["spec"] | {"nodeName": node_of(pod)}, "status": status})
                self.running[pod["metadata"]["uid"]] = pod

    def go_on(self) -> None:
        """A short while, which may end in the middle of a plan."""
        for _ in range(self.rng.randint(1, 3)):
            self.run(self.rng.randint(0, 25))
            self.others_act(0.5)
            self.advance(self.rng.choice((0, 20)))

    def come_to_rest(self) -> None:
        self.failures = 0.0
        for _ in range(100):
            self.run(50)  # a pod's creation is retried until a kubelet frees its name
            self.others_act(1.0)
            self.advance(60)
            if not self.told_any():
                return
        raise AssertionError("no rest")


def deletes(spec: Object, kind: str, ordinal: int) -> bool:
    """Whether the policy lets an owner of this kind take the claim along."""
    policy = spec["persistentVolumeClaimRetentionPolicy"]
    if kind == "StatefulSet":
        return bool(policy["whenDeleted"] == "Delete")
    return policy["whenScaled"] == "Delete" and not 0 <= ordinal - spec["ordinals"]["start"] < spec["replicas"]


def ordinal(item: Object) -> int:
    return int(item["metadata"]["name"].rpartition("-")[2])


class StatefulHistory(History):
    """decided_on: the set as the server had it when the running plan was made."""

    decided_on: Object

    def plan(self, controller: str, key: str) -> Plan:
        (self.decided_on,) = self.of(STATEFUL_SETS)
        return super().plan(controller, key)

    def write(self, write: Write) -> Object:
        if (write.verb, write.resource) == ("create", PODS):
            write = replace(write, body=write.body | {"status": {"phase": "Pending"}})
        return super().write(write)

    def others_act(self, chance: float) -> None:
        """With a garbage collector for claims."""
        super().others_act(chance)
        alive = {item["metadata"]["uid"] for item in self.objects.values()}
        for claim in self.of(PERSISTENT_VOLUME_CLAIMS):
            if owners(claim) and not alive & {owner["uid"] for owner in owners(claim)} and self.rng.random() < chance:
                self.remove(PERSISTENT_VOLUME_CLAIMS, "n", claim["metadata"]["name"])

    def verify(self, written: Written) -> None:
        write, spec = written.write, self.decided_on["spec"]
        pods = (self.running | {pod["metadata"]["uid"]: pod for pod in self.of(PODS)}).values()
        for identities in (
            [pod["spec"]["hostname"] for pod in pods],
            [pod["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"] for pod in pods],
        ):
            assert len(set(identities)) == len(identities), "two pods of one identity"
        assert (write.verb, write.resource) != ("delete", PERSISTENT_VOLUME_CLAIMS)
        before = {claim["metadata"]["name"]: owners(claim) for claim in written.before(PERSISTENT_VOLUME_CLAIMS)}
        for claim in self.of(PERSISTENT_VOLUME_CLAIMS):
            for owner in owners(claim):
                if claim["metadata"]["name"] not in before:  # it is new and empty
                    assert deletes(written.seen(STATEFUL_SETS)[0]["spec"], owner["kind"], ordinal(claim))
                elif owner not in before[claim["metadata"]["name"]]:
                    allowed = deletes(spec, owner["kind"], ordinal(claim))
                    known = owner["kind"] == "Pod" or owner["uid"] == self.decided_on["metadata"]["uid"]
                    assert allowed and known, "an owner against the policy"
                elif write.verb == "delete" and owner["uid"] == write.uid:
                    assert deletes(spec, "Pod", ordinal(claim)), "a claim is lost against the policy"

    def create_again(self) -> None:
        """`kubectl delete --cascade=orphan`, and a new set with the same spec. A request that is already on its
        way cannot be called back, so it is waited for."""
        while self._running:
            self.run(1)
        (found,) = self.of(STATEFUL_SETS)
        for resource in (PODS, PERSISTENT_VOLUME_CLAIMS, CONTROLLER_REVISIONS):
            for item in self.of(resource):
                others = [owner for owner in owners(item) if owner["kind"] != "StatefulSet"]
                self.put(resource, item | {"metadata": item["metadata"] | {"ownerReferences": others}})
        self.remove(STATEFUL_SETS, "n", "db")
        self.put(STATEFUL_SETS, {"metadata": {"name": "db", "namespace": "n"}, "spec": found["spec"]})


def stateful_history(seed: int, controller: Controller = statefulset.CONTROLLER) -> None:
    w = StatefulHistory(controller, seed)
    rng = w.rng
    spec: Object = {"podManagementPolicy": rng.choice(("OrderedReady", "Parallel")), "ordinals": {"start": 0}}
    spec |= test_statefulset.kept(rng.choice(POLICIES), "Delete")
    replicas, image = 3, "a"
    w.put(STATEFUL_SETS, test_statefulset.body(replicas, image, **spec))
    w.come_to_rest()
    w.failures = rng.choice((0.0, 0.2))
    for _ in range(10):
        match rng.choice(("scale", "scale", "policy", "policy", "image", "start", "fail", "again")):
            case "scale":
                replicas = rng.randint(0, 4)
            case "policy":
                spec |= test_statefulset.kept(rng.choice(POLICIES), rng.choice(POLICIES))
            case "image":
                image = rng.choice("abc")
            case "start":
                spec["ordinals"] = {"start": rng.randint(0, 2)}
            case "fail" if w.of(PODS):
                pod = rng.choice(w.of(PODS))
                w.running.pop(pod["metadata"]["uid"], None)
                w.put(PODS, pod | {"status": {"phase": "Failed"}})
            case "again":
                w.create_again()
        test_statefulset.change(w, replicas, image, **spec)
        w.go_on()
    w.come_to_rest()
    first = spec["ordinals"]["start"]
    assert test_statefulset.images(w) == {f"db-{number}": image for number in range(first, first + replicas)}
    for claim in w.of(PERSISTENT_VOLUME_CLAIMS):
        for owner in owners(claim):
            assert deletes(w.of(STATEFUL_SETS)[0]["spec"], owner["kind"], ordinal(claim)), "an owner is left"


def test_a_statefulset_has_one_pod_of_each_identity_and_obeys_its_retention_policy() -> None:
    for seed in SEEDS:
        stateful_history(seed)


def with_writes(controller: Controller, change: Callable[[Write], Write]) -> Controller:
    def reconcile(views: Views, key: str, now: datetime) -> Plan:
        plan = controller.reconcile(views, key, now)
        assert isinstance(plan, Plan)
        return replace(plan, writes=[change(write) for write in plan.writes])

    return replace(controller, reconcile=reconcile)


def test_deleting_pods_by_force_is_noticed() -> None:
    faulty = with_writes(statefulset.CONTROLLER, lambda write: replace(write, grace_period=0))
    with pytest.raises(AssertionError, match="two pods of one identity"):
        for seed in SEEDS_FOR_FAULTS:
            stateful_history(seed, faulty)


@pytest.mark.parametrize(
    ("skipped", "message"), [("confirm_unchanged", "against the policy"), ("members_with_stale_owners", "is left")]
)
def test_careless_owners_of_claims_are_noticed(skipped: str, message: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(claims, skipped, lambda *_: [])
    with pytest.raises(AssertionError, match=message):
        for seed in SEEDS_FOR_FAULTS:
            stateful_history(seed)


class DaemonHistory(History):
    """Nothing but the controller takes a pod away. unavailable, surge: the limits, in nodes."""

    unavailable = surge = math.inf
    min_ready = 0

    def available(self, pod: Object) -> bool:
        if terminating(pod) or "status" not in pod:
            return False
        since = datetime.fromisoformat(pod["status"]["conditions"][0]["lastTransitionTime"])
        return since + timedelta(seconds=self.min_ready) <= self.now

    def verify(self, written: Written) -> None:
        pods = [pod for pod in self.of(PODS) if not terminating(pod)]
        served = {node_of(pod) for pod in pods if self.available(pod)}
        assert len(self.of(NODES)) - len(served) <= self.unavailable, "above maxUnavailable"
        assert len(pods) - len({node_of(pod) for pod in pods}) <= self.surge, "above maxSurge"


def daemon_history(seed: int) -> None:
    w = DaemonHistory(daemonset.CONTROLLER, seed)
    rng = w.rng
    for number in range(5):
        w.put(NODES, test_daemonset.node(f"n{number}"))
    given, nodes = rng.choice(((1, 1), (2, 2), ("50%", 3)))
    bounds, limits = rng.choice((((given, 0), (nodes, 0)), ((0, given), (0, nodes))))
    w.min_ready = rng.choice((0, 30))
    w.put(DAEMON_SETS, test_daemonset.body("a", *bounds))
    test_daemonset.set_spec(w, minReadySeconds=w.min_ready)
    w.come_to_rest()
    w.unavailable, w.surge = limits
    w.failures = rng.choice((0.0, 0.2))
    images = rng.choices("abc", k=6)
    for image in images:
        test_daemonset.change(w, image, *bounds)
        w.go_on()
    w.come_to_rest()
    assert test_daemonset.placed(w) == {f"n{number}": [images[-1]] for number in range(5)}


def test_the_update_of_a_daemonset_stays_within_its_limits() -> None:
    for seed in SEEDS:
        daemon_history(seed)


@pytest.mark.parametrize("limit", ["maxUnavailable", "maxSurge"])
def test_overlooking_nodes_in_mid_update_is_noticed(limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    name = "_plan_without_surge" if limit == "maxUnavailable" else "_plan_with_surge"
    right = getattr(rollout, name)

    def faulty(pairs: dict[str, rollout.PodPair], *rest: Any) -> rollout.RolloutStep:
        step: rollout.RolloutStep = right({node: pair for node, pair in pairs.items() if pair and not pair[0]}, *rest)
        return step

    monkeypatch.setattr(rollout, name, faulty)
    monkeypatch.setattr(daemonset.Census, "_try_settle", lambda *_: False)  # so that `pairs` has all nodes
    with pytest.raises(AssertionError, match=f"above {limit}"):
        for seed in SEEDS_FOR_FAULTS:
            daemon_history(seed)
