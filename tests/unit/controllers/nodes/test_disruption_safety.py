"""Goal: a budget is never overdrawn: after each eviction of a ready pod, as many pods are ready as the budget requires.

Method: a seed chooses the order of evictions, deletions, replacements and the controller's steps, whose views lag
behind. The eviction subresource is modelled after rust/knarr-gateway/src/native/eviction.rs. No pod fails by itself,
because no budget could prevent that. A pod needs a second to get ready, and a history is shorter than the two minutes
for which an eviction counts. Faults are put in to show that the property can fail.
"""

from collections.abc import Callable
from dataclasses import replace
from datetime import datetime

import pytest
from knarr.client.protocol import Object
from knarr.client.resources import POD_DISRUPTION_BUDGETS, PODS, STATEFUL_SETS
from knarr.controllers.nodes import disruption
from knarr.controllers.runtime.declare import Views
from knarr.controllers.runtime.plan import Plan
from knarr.kits.text.timestamps import format_time

from tests.unit.controllers.lagging import Lagging
from tests.unit.controllers.nodes.test_disruption import put_budget, put_owner, put_pod

Reconcile = Callable[[Views, str, datetime], Plan]

SEEDS = range(80)
ACTIONS = 200
REPLICAS, REQUIRED = 4, 2
SPECS: list[Object] = [{"minAvailable": 2}, {"minAvailable": "50%"}, {"maxUnavailable": 2}, {"maxUnavailable": "30%"}]


class Overdrawn(AssertionError):
    pass


class History:
    """granted: pods that have their permission and are not deleted yet. Replacements get the same name or a new one."""

    def __init__(self, seed: int, reconcile: Reconcile) -> None:
        self.w = Lagging(replace(disruption.CONTROLLER, reconcile=reconcile), seed=seed, failures=0.1)
        self.rng = self.w.rng
        self.granted: list[str] = []
        self.evictions = 0
        self.same_names = self.rng.random() < 0.5
        self.owner = put_owner(self.w, STATEFUL_SETS, REPLICAS)
        self.w.settle()
        put_budget(self.w, **self.rng.choice(SPECS))
        for number in range(REPLICAS):
            put_pod(self.w, f"p{number}", self.owner)
        self.w.advance(1)
        self.w.settle()

    def play(self) -> None:
        actions = (self.evict, self.delete, self.replace, self.start, self.edit, self.stall)
        for action in self.rng.choices(actions, (8, self.rng.choice((1, 3)), 8, 8, 1, 3), k=ACTIONS):
            action()
            self.w.run(self.rng.randrange(8))

    def ready(self) -> list[str]:
        pods = (pod for pod in self.w.of(PODS) if pod["status"]["conditions"][0]["status"] == "True")
        names = (pod["metadata"]["name"] for pod in pods if "deletionTimestamp" not in pod["metadata"])
        return [name for name in names if name not in self.granted]

    def evict(self) -> None:
        """The first half of an eviction, which uses one of the allowed disruptions."""
        (budget,) = self.w.of(POD_DISRUPTION_BUDGETS)
        status = budget["status"]
        if status["observedGeneration"] < budget["metadata"]["generation"] or status["disruptionsAllowed"] <= 0:
            return
        ready = self.ready()
        name = self.rng.choice((ready[-1], self.rng.choice(ready)))  # often the newest, which a view may lack
        disrupted = status["disruptedPods"] | {name: format_time(self.w.now)}
        taken = {"disruptionsAllowed": status["disruptionsAllowed"] - 1, "disruptedPods": disrupted}
        self.w.put(POD_DISRUPTION_BUDGETS, budget | {"status": status | taken})
        self.granted.append(name)
        self.evictions += 1
        if len(self.ready()) < REQUIRED:
            raise Overdrawn(f"only {self.ready()} left after the eviction of {name}")

    def delete(self) -> None:
        """The second half."""
        if self.granted:
            self.w.end(self.w.objects[PODS, "n", self.granted.pop(self.rng.randrange(len(self.granted)))], grace=30)

    def replace(self) -> None:
        for pod in [pod for pod in self.w.of(PODS) if "deletionTimestamp" in pod["metadata"]][:1]:
            self.w.end(pod)
            name = pod["metadata"]["name"] if self.same_names else f"p{self.w.revision}"
            put_pod(self.w, name, self.owner, ready=False)

    def start(self) -> None:
        for pod in [pod for pod in self.w.of(PODS) if pod["status"]["conditions"][0]["status"] == "False"][:1]:
            self.w.advance(1)
            self.w.put(PODS, pod | {"status": {"conditions": [{"type": "Ready", "status": "True"}]}})

    def edit(self) -> None:
        (budget,) = self.w.of(POD_DISRUPTION_BUDGETS)
        self.w.put(
            POD_DISRUPTION_BUDGETS,
            budget | {"spec": {"selector": budget["spec"]["selector"], **self.rng.choice(SPECS)}},
        )

    def stall(self) -> None:
        self.w.stalled = set(self.rng.choice(((), (), (PODS,), (PODS,), (PODS,), (POD_DISRUPTION_BUDGETS,))))


def test_a_budget_is_never_overdrawn_and_is_whole_again_in_the_end() -> None:
    evictions = 0
    for seed in SEEDS:
        history = History(seed, disruption.reconcile)
        try:
            history.play()
        except Overdrawn as error:
            pytest.fail(f"seed {seed}: {error}")
        for action in (history.delete, history.replace, history.start) * REPLICAS:
            action()
        history.w.stalled = set()
        history.w.settle()
        history.w.advance(11)  # a replacement from the second of the eviction counts after ten seconds
        history.w.settle()
        status = history.w.of(POD_DISRUPTION_BUDGETS)[0]["status"]
        assert (status["disruptionsAllowed"], status["disruptedPods"]) == (REPLICAS - REQUIRED, {}), f"seed {seed}"
        evictions += history.evictions
    assert evictions > 5 * len(SEEDS)


def without_revision(views: Views, key: str, now: datetime) -> Plan:
    plan = disruption.reconcile(views, key, now)
    plan.writes = [replace(write, revision=0) for write in plan.writes]
    return plan


def without_memory(views: Views, key: str, now: datetime) -> Plan:
    views.memory.clear()
    return disruption.reconcile(views, key, now)


@pytest.mark.parametrize("faulty", [without_revision, without_memory])
def test_a_faulty_controller_overdraws_a_budget(faulty: Reconcile) -> None:
    with pytest.raises(Overdrawn):
        for seed in range(1000):
            History(seed, faulty).play()
