"""Sequences about one workload, with its nodes, its budget and its quota.

Where two controllers or two pods would race for one place, the step is left out: Kubernetes itself then has no fixed
outcome.
"""

from abc import abstractmethod
from collections.abc import Iterator
from typing import Any

from tests.peers.oracle.histories import manifests
from tests.peers.oracle.histories.author import Author, Move
from tests.peers.oracle.histories.stage import Step
from tests.peers.oracle.histories.state import CLAIM, OWN, Objects, condition, is_ready, name_of, phase, version
from tests.peers.oracle.scenarios import Object

BUDGET, QUOTA = "PodDisruptionBudget", "ResourceQuota"
REPLICAS = (0, 1, 2, 3, 3, 4, 4, 5, 6, 8)


class Workload(Author):
    """broken: the versions whose pods never get ready."""

    kind: str

    def __init__(self, seed: int, objects: Objects) -> None:
        super().__init__(seed, objects)
        self.versions = ["v1"]
        self.broken = {f"v{number}" for number in range(2, 30) if self.chance(0.35)}
        self.lost: set[str] = set()
        self.has_budget = self.chance(0.4)
        self.has_quota = self.chance(0.25)
        self.toleration_seconds = self.one(0, 0, manifests.DAY_SECONDS)

    @abstractmethod
    def spec(self) -> Object: ...

    def opening(self) -> Iterator[Step]:
        yield [["create", self.kind, "web", {"spec": self.spec()}]]
        yield from self.start()
        if self.has_budget:
            yield from self.budget()

    def moves(self) -> dict[Move, float]:
        return {
            self.start: 5,
            self.start_one: 2,
            self.turn_unready: 1,
            self.fail: 0.5,
            self.end: 3,
            self.end_one: 1,
            self.evict: 3 if self.has_budget else 0.5,
            self.delete_pod: 0.7,
            self.cordon: 0.4,
            self.lose_node: 0.6,
            self.recover_node: 1,
            self.budget: 0.7 * self.has_budget,
            self.quota: 2 * self.has_quota,
        }

    @property
    def workload(self) -> Object:
        return self.objects.all(self.kind)[0]

    def change(self, **spec: Any) -> Step:
        return [["patch", self.kind, "web", {"spec": spec}]]

    def common_spec(self) -> Object:
        return {
            "selector": manifests.SELECTOR,
            "template": manifests.template(self.toleration_seconds),
            "minReadySeconds": self.one(0, 0, manifests.DAY_SECONDS),
            "revisionHistoryLimit": self.one(0, 1, 10, 10),
        }

    def startable(self) -> list[Object]:
        return [pod for pod in self.live_pods() if not is_ready(pod) and version(pod) not in self.broken]

    def start(self) -> Iterator[Step]:
        """Only the newest pods start together, and the highest ordinal first. Otherwise one that gets ready may cause
        the deletion of the next."""
        pods = [pod for pod in reversed(self.startable()) if version(pod) == version(self.workload)]
        yield [self.action("report", "Pod", pod, "available") for pod in pods]

    def start_one(self) -> Iterator[Step]:
        yield self.on_any("report", "Pod", self.startable(), self.one("available", "available", "ready"))

    def turn_unready(self) -> Iterator[Step]:
        pods = [pod for pod in self.live_pods() if is_ready(pod) or phase(pod) == "Pending"]
        yield self.on_any("report", "Pod", pods, "unready")

    def fail(self) -> Iterator[Step]:
        yield self.on_any("report", "Pod", self.live_pods(), self.one(1, 1, "succeeded"))

    def end(self) -> Iterator[Step]:
        yield [self.action("remove", "Pod", pod) for pod in self.ending_pods()]

    def end_one(self) -> Iterator[Step]:
        yield self.on_any("remove", "Pod", self.ending_pods())

    def removable(self) -> list[Object]:
        return self.existing("Pod")

    def evict(self) -> Iterator[Step]:
        """Not under a budget that could not be computed: the server asks to retry, and the client would."""
        if all(budget["status"].get("observedGeneration") for budget in self.objects.all(BUDGET)):
            yield self.on_any("evict", "Pod", self.removable())

    def delete_pod(self) -> Iterator[Step]:
        yield self.on_any("delete", "Pod", self.removable())

    def lose_node(self) -> Iterator[Step]:
        """Its pods turn unready first. A controller does that when heartbeats stop, but these nodes send none."""
        node = self.random.choice(self.objects.all("Node"))
        if name_of(node) in self.lost:
            return
        self.lost.add(name_of(node))
        pods = [pod for pod in (*self.live_pods(), *self.ending_pods()) if pod["spec"]["nodeName"] == name_of(node)]
        pods.sort(key=lambda pod: version(pod) != version(self.workload))
        yield [self.action("report", "Pod", pod, "unready") for pod in pods if is_ready(pod)]
        yield [self.action("report", "Node", node, self.one("False", "Unknown"))]

    def recover_node(self) -> Iterator[Step]:
        yield self.on_any("report", "Node", [node for node in self.objects.all("Node") if not is_ready(node)], "True")

    def budget(self) -> Iterator[Step]:
        if self.objects.all(BUDGET):
            yield [["delete", BUDGET, "budget"]]
        spec = {
            "selector": manifests.SELECTOR,
            "unhealthyPodEvictionPolicy": self.one("IfHealthyBudget", "AlwaysAllow"),
        }
        if self.kind in ("Deployment", "StatefulSet") or self.chance(0.2):
            spec[self.one("minAvailable", "maxUnavailable")] = self.one(0, 1, 1, 2, "30%", "50%", "100%")
        else:  # the others need a scale subresource
            spec["minAvailable"] = self.one(1, 2)
        yield [["create", BUDGET, "budget", {"spec": spec}]]

    def quota(self) -> Iterator[Step]:
        spec = {"spec": {"hard": {"pods": str(max(1, len(self.objects.all("Pod")) + self.one(-1, 0, 0, 1, 2)))}}}
        if not self.objects.all(QUOTA):
            yield [["create", QUOTA, "quota", spec]]
        else:
            yield [
                self.one(["patch", QUOTA, "quota", spec], ["patch", QUOTA, "quota", spec], ["delete", QUOTA, "quota"])
            ]

    def next_template(self) -> Object:
        self.versions.append(f"v{len(self.versions) + 1}")
        return {"spec": {"containers": manifests.containers(self.versions[-1])}}

    def new_template(self) -> Iterator[Step]:
        yield self.change(template=self.next_template())

    def undo(self) -> Iterator[Step]:
        if earlier := [each for each in self.versions if each != version(self.workload)]:
            yield self.change(template={"spec": {"containers": manifests.containers(self.one(*earlier[-2:]))}})

    def other_replicas(self) -> int:
        return self.one(*(each for each in REPLICAS if each != self.workload["spec"]["replicas"]))

    def scale(self) -> Iterator[Step]:
        yield self.change(replicas=self.other_replicas())

    def scale_with_new_template(self) -> Iterator[Step]:
        yield self.change(replicas=self.other_replicas(), template=self.next_template())


class Deployment(Workload):
    kind = "Deployment"

    def spec(self) -> Object:
        fixed = {"replicas": self.one(2, 3, 4, 6, 10), "progressDeadlineSeconds": 2 * manifests.DAY_SECONDS}
        if self.has_budget:  # it would race with the deletion of a ReplicaSet whose pods are still terminating
            fixed["revisionHistoryLimit"] = 20
        return self.common_spec() | fixed | {"strategy": self.strategy()}

    def strategy(self) -> Object:
        if self.chance(0.15):
            return {"type": "Recreate", "rollingUpdate": None}
        surge, unavailable = self.one(("25%", "25%"), ("25%", "25%"), (1, 0), (1, 1), (0, 1), (3, 2), ("100%", 0))
        return {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}

    def moves(self) -> dict[Move, float]:
        if any(condition(each, "ReplicaFailure") for each in self.objects.all("ReplicaSet")):
            # A second ReplicaSet would compete for the quota.
            return {self.quota: 2, self.start: 3, self.end: 2, self.end_one: 1, self.pause: 0.3}
        return super().moves() | {
            self.scale: 3,
            self.new_template: 2.5,
            self.scale_with_new_template: 1,
            self.undo: 1.5,
            self.pause: 3 if self.workload["spec"].get("paused") else 0.8,
            self.new_strategy: 0.4,
        }

    def other_replicas(self) -> int:
        """Under a quota, several ReplicaSets do not grow together."""
        replicas, now = super().other_replicas(), self.workload["spec"]["replicas"]
        active = [each for each in self.objects.all("ReplicaSet") if each["spec"]["replicas"]]
        return min(replicas, now) if self.objects.all(QUOTA) and len(active) > 1 else replicas

    def pause(self) -> Iterator[Step]:
        yield self.change(paused=not self.workload["spec"].get("paused"))

    def new_strategy(self) -> Iterator[Step]:
        yield self.change(strategy=self.strategy())


class StatefulSet(Workload):
    kind = "StatefulSet"

    def __init__(self, seed: int, objects: Objects) -> None:
        super().__init__(seed, objects)
        self.policy = self.one("OrderedReady", "Parallel")
        self.has_claims = self.chance(0.4)
        self.has_quota &= self.policy == "OrderedReady"

    def opening(self) -> Iterator[Step]:
        if self.has_claims:
            yield [["create", "StorageClass", f"{OWN}-x", manifests.storage_class(manifests.DRIVER, self.chance(0.5))]]
        yield from super().opening()

    def spec(self) -> Object:
        spec = {"replicas": self.one(1, 2, 3), "podManagementPolicy": self.policy, "updateStrategy": self.strategy()}
        if self.has_claims:
            spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}} | manifests.claim(f"{OWN}-x", 1)]
            spec["persistentVolumeClaimRetentionPolicy"] = self.retention()
        return self.common_spec() | spec

    def strategy(self) -> Object:
        if self.chance(0.2):
            return {"type": "OnDelete", "rollingUpdate": None}
        limits = {"partition": self.one(0, 0, 0, 1, 2), "maxUnavailable": self.one(1, 1, 2, "70%")}
        return {"type": "RollingUpdate", "rollingUpdate": limits}

    def retention(self) -> Object:
        return {key: self.one("Retain", "Delete") for key in ("whenScaled", "whenDeleted")}

    def moves(self) -> dict[Move, float]:
        return super().moves() | {
            self.start: 9,
            self.end: 6,
            self.scale: 2,
            self.new_template: 2,
            self.scale_with_new_template: 0.5,
            self.undo: 1,
            self.new_strategy: 0.8,
            self.move_ordinals: 0.3,
            self.provision: 12 * self.has_claims,
            self.delete_claim: 1 * self.has_claims,
            self.new_retention: 0.7 * self.has_claims,
        }

    def other_replicas(self) -> int:
        return self.one(*(each for each in range(5) if each != self.workload["spec"]["replicas"]))

    def new_strategy(self) -> Iterator[Step]:
        yield self.change(updateStrategy=self.strategy())

    def move_ordinals(self) -> Iterator[Step]:
        yield self.change(ordinals={"start": self.one(0, 1, 2)})

    def new_retention(self) -> Iterator[Step]:
        yield self.change(persistentVolumeClaimRetentionPolicy=self.retention())

    def delete_claim(self) -> Iterator[Step]:
        yield self.on_any("delete", CLAIM, self.existing(CLAIM))


class DaemonSet(Workload):
    kind = "DaemonSet"
    nodes = "abc"

    def __init__(self, seed: int, objects: Objects) -> None:
        super().__init__(seed, objects)
        self.has_quota = False
        self.has_failed = False

    def spec(self) -> Object:
        return self.common_spec() | {"updateStrategy": self.strategy()}

    def strategy(self) -> Object:
        """Which nodes come first in a rollout is chance, so it takes all of them at once."""
        if self.chance(0.25):
            return {"type": "OnDelete", "rollingUpdate": None}
        surge, unavailable = self.one((0, 3), (3, 0))
        return {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}

    def moves(self) -> dict[Move, float]:
        return super().moves() | {self.new_template: 2.5, self.undo: 1, self.new_strategy: 0.6, self.taint: 1.5}

    def new_strategy(self) -> Iterator[Step]:
        yield self.change(updateStrategy=self.strategy())

    def fail(self) -> Iterator[Step]:
        """Only once, because a second failure on a node begins a back-off."""
        if not self.has_failed:
            self.has_failed = True
            yield from super().fail()

    def taint(self) -> Iterator[Step]:
        node = self.random.choice(self.objects.all("Node"))
        if is_ready(node) and not node["spec"].get("unschedulable"):
            taints = [] if node["spec"].get("taints") else [{"key": "repair", "effect": "NoSchedule"}]
            selected = None if "sequence" in node["metadata"]["labels"] else OWN
            patch = self.one({"spec": {"taints": taints}}, {"metadata": {"labels": {"sequence": selected}}})
            yield [self.action("patch", "Node", node, patch)]


class GradualDaemonSet(DaemonSet):
    """Its rollouts take a few nodes at a time. No step tells its nodes apart, so it does not matter which."""

    nodes = "1234"

    def strategy(self) -> Object:
        surge, unavailable = self.one((0, 1), (0, 2), (0, "30%"), (1, 0), (2, 0), ("30%", 0))
        return {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}

    def moves(self) -> dict[Move, float]:
        return super().moves() | {self.taint: 0, self.cordon: 0, self.lose_node: 0}

    def are_available_pods_alike(self) -> bool:
        return len({self.objects.label("Pod", pod) for pod in self.existing("Pod") if is_ready(pod)}) < 2

    def new_template(self) -> Iterator[Step]:
        if self.are_available_pods_alike():
            yield from super().new_template()

    def undo(self) -> Iterator[Step]:
        if self.are_available_pods_alike() or len(self.versions) == 2:
            yield from super().undo()


class Job(Workload):
    kind = "Job"

    def __init__(self, seed: int, objects: Objects) -> None:
        super().__init__(seed, objects)
        self.is_indexed = self.chance(0.5)
        self.has_quota &= not self.is_indexed

    def spec(self) -> Object:
        spec = {
            "template": manifests.template(self.toleration_seconds, restartPolicy="Never"),
            "parallelism": self.one(1, 2, 3, 4),
            "completions": self.one(4, 6, 9) if self.is_indexed else self.one(None, 4, 6, 9),
            "completionMode": "Indexed" if self.is_indexed else "NonIndexed",
            "backoffLimit": self.one(1, 3, 6, 6),
            "suspend": self.chance(0.15),
        }
        if self.chance(0.4):
            action = self.one("FailJob", "Ignore", "Count")
            rules = [{"action": action, "onExitCodes": {"operator": "In", "values": [42]}}]
            rules += self.one([], [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}])
            spec["podFailurePolicy"] = {"rules": rules}
        else:
            spec["podReplacementPolicy"] = self.one("Failed", "TerminatingOrFailed")
        if self.is_indexed and self.chance(0.4):
            spec |= {"backoffLimitPerIndex": self.one(0, 1), "maxFailedIndexes": self.one(None, 1, 2)}
        if self.is_indexed and self.chance(0.3):
            rule = self.one({"succeededCount": 3}, {"succeededIndexes": "0,2"})
            spec["successPolicy"] = {"rules": [rule]}
        return spec

    def moves(self) -> dict[Move, float]:
        return super().moves() | {
            self.fail: 2,
            self.succeed: 3,
            self.suspend: 4 if self.workload["spec"].get("suspend") else 1,
            self.scale: 1.5,
            self.lose_node: 0,
            self.lose_idle_node: 0.6,
        }

    def removable(self) -> list[Object]:
        """A back-off counts from when a pod turned unready. For others it would begin with their deletion."""
        return [pod for pod in self.live_pods() if phase(pod) == "Running" and not is_ready(pod)]

    def evict(self) -> Iterator[Step]:
        if not self.removable():
            yield from self.turn_unready()
        yield from super().evict()

    def lose_idle_node(self) -> Iterator[Step]:
        yield [self.action("report", "Pod", pod, "unready") for pod in self.live_pods() if phase(pod) == "Pending"]
        yield from self.lose_node()

    def fail(self) -> Iterator[Step]:
        yield self.on_any("report", "Pod", self.live_pods(), self.one(1, 1, 42))

    def succeed(self) -> Iterator[Step]:
        yield self.on_any("report", "Pod", self.live_pods(), "succeeded")

    def suspend(self) -> Iterator[Step]:
        yield self.change(suspend=not self.workload["spec"].get("suspend"))

    def scale(self) -> Iterator[Step]:
        """Which of several equal pods goes is chance, and matters if they have indexes or different nodes."""
        active = [pod for pod in self.existing("Pod") if phase(pod) in ("Pending", "Running")]
        are_alike = not self.is_indexed and len({pod["spec"].get("nodeName") for pod in active}) < 2
        yield self.change(parallelism=self.one(0, *range(1 if are_alike else max(1, len(active)), 6)))
