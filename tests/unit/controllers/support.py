"""A simulated cluster of plain dicts, with the controllers' views of it. The writes of a plan are applied to the
dicts, and the views are updated.

It implements the parts of a server that matter to controllers: uids, revisions, preconditions, generations,
finalizers, and those merge and strategic patches that plans use.
"""

import contextlib
import copy
import json
import random
from datetime import UTC, datetime, timedelta
from typing import Any

from knarr._core import View
from knarr.client.errors import ApiError, NotFound
from knarr.client.protocol import Object, Resource
from knarr.client.resources import PODS
from knarr.controllers.runtime.declare import (
    Controller,
    Outdated,
    Question,
    Unanswered,
    bind_views,
    keys_to_wake,
    subscribe,
    view_requirements,
)
from knarr.controllers.runtime.plan import Delegation, Plan, Write
from knarr.controllers.runtime.wakes import Every, Related

START = datetime(2026, 1, 1, tzinfo=UTC)


class Refused(Exception):
    """A write whose preconditions fail, or that a test makes fail."""


class World:
    def __init__(self, *controllers: Controller, settings: dict[str, Any] | None = None) -> None:
        self.controllers = {controller.name: controller for controller in controllers}
        self.objects: dict[tuple[Resource, str, str], Object] = {}
        self.revision = 0
        self.now = START
        self.sources = {
            resource: View(fields, indexes=indexes, label_index=labels)
            for resource, (fields, indexes, labels) in view_requirements(controllers).items()
        }
        self.views = {controller.name: bind_views(controller, self.sources, settings) for controller in controllers}
        self.subscriptions = [(c, *entry) for c in controllers for entry in subscribe(c, self.sources)]
        self.events: list[tuple[str, str]] = []
        self.asked: list[str] = []
        self.allowed: set[tuple[str, str]] = set()  # users, each with a subresource
        self.stalled: set[Resource] = set()  # their views miss all changes
        self._again: set[tuple[str, str]] = set()

    def put(self, resource: Resource, item: Object) -> Object:
        """Create or replace an object, as a user would."""
        item = copy.deepcopy(item)
        meta = item.setdefault("metadata", {})
        key = (resource, meta.get("namespace", ""), meta["name"])
        before = self.objects.get(key)
        self.revision += 1
        meta["resourceVersion"] = str(self.revision)
        meta.setdefault("uid", before["metadata"]["uid"] if before else f"uid-{self.revision}")
        meta.setdefault("creationTimestamp", self._time())
        if before is None or before.get("spec") != item.get("spec"):
            meta["generation"] = (before["metadata"].get("generation", 0) if before else 0) + 1
        self.objects[key] = item
        self._tell(resource, "MODIFIED" if before else "ADDED", item)
        return item

    def remove(self, resource: Resource, namespace: str, name: str) -> None:
        item = self.objects.pop((resource, namespace, name))
        self.revision += 1
        item["metadata"]["resourceVersion"] = str(self.revision)
        self._tell(resource, "DELETED", item)

    def of(self, resource: Resource) -> list[Object]:
        return [item for (found, _, _), item in self.objects.items() if found == resource]

    def plan(self, controller: str, key: str) -> Plan:
        responses: dict[Question, Object | ApiError] = {}
        while True:
            try:
                return self.controllers[controller].reconcile(self.views[controller].answered(responses), key, self.now)
            except Unanswered as more:
                responses |= {question: self.respond(question) for question in more.questions}
            except Outdated:
                return Plan()

    def respond(self, question: Question) -> Object | ApiError:
        """The server's response to a get of an object, a list of pods, or an access review."""
        if question.path.endswith("/subjectaccessreviews"):
            spec = json.loads(question.body)["spec"]
            return {"status": {"allowed": (spec["user"], spec["resourceAttributes"]["subresource"]) in self.allowed}}
        for (resource, namespace, name), item in self.objects.items():
            if question.path == resource.path(namespace, name):
                return item
        if question.path.endswith("/pods"):
            return {"items": [pod for pod in self.of(PODS) if question.path == PODS.path(pod["metadata"]["namespace"])]}
        if "/volumeattachments?labelSelector=" in question.path:
            label = tuple(question.path.partition("=")[2].split("%3D"))
            items = (item for (resource, _, _), item in self.objects.items() if resource.plural == "volumeattachments")
            return {"items": [item for item in items if label in item["metadata"].get("labels", {}).items()]}
        return NotFound(404, "NotFound", question.path)

    def step(self, controller: str, key: str, fails: Any = None) -> Plan:
        """Plan and execute, like the runner: groups in order, none after a failure."""
        plan = self.plan(controller, key)
        if isinstance(plan, Delegation):
            self._again |= {(controller, each) for each in plan.keys}
        for event in plan.events:
            self.events.append((event.reason, event.message))
        failed = False
        for group in sorted({write.group for write in plan.writes}):
            for write in (write for write in plan.writes if write.group == group):
                try:
                    if fails is not None and fails():
                        raise Refused("quota exceeded")
                    answer = self.write(write)
                except Refused as error:
                    self._again.add((controller, key))
                    if plan.failed is not None and not failed and str(error) != "conflict":
                        with contextlib.suppress(Refused):
                            for then in plan.failed(str(error)):
                                self.write(then)
                    failed = True
                else:
                    if write.on_success is not None:
                        message = write.on_success.message.replace("{name}", answer.get("metadata", {}).get("name", ""))
                        self.events.append((write.on_success.reason, message))
            if failed:
                break
        return plan

    def settle(self, rounds: int = 200) -> int:
        """Process all keys until none is queued. Returns the number of planned writes. Raises an error if it does not
        end."""
        writes = 0
        for _ in range(rounds):
            keys = self.told()
            if not keys:
                return writes
            for controller, key in keys:
                plan = self.step(controller, key)
                writes += len(plan.writes)
        raise AssertionError(f"not settled after {rounds} rounds")

    def look_again(self, controller: str, key: str) -> None:
        self._again.add((controller, key))

    def told_any(self) -> bool:
        """Whether there is queued work, which stays queued."""
        self._again = set(self.told())
        return bool(self._again)

    def told(self) -> list[tuple[str, str]]:
        keys, self._again = self._again, set()
        for controller, resource, subscription, wakes in self.subscriptions:
            for key in self.sources[resource].take(subscription):
                if isinstance(wakes, Every):
                    keys |= {
                        (controller.name, each) for each in keys_to_wake(wakes, self.views[controller.name][wakes.row])
                    }
                elif isinstance(wakes, Related):
                    keys |= {(controller.name, each) for each in wakes.keys(self.views[controller.name], key)}
                elif wakes.only_if is None or wakes.only_if(self.views[controller.name], key):
                    keys.add((controller.name, key))
        return sorted(keys)

    def write(self, write: Write) -> Object:
        if write.verb == "absent" and any(item["metadata"]["uid"] == write.uid for item in self.of(write.resource)):
            raise Refused("conflict")
        if write.verb in ("deletecollection", "absent"):
            return {}
        if write.verb == "create" and write.subresource:
            self.asked.append(f"{write.resource.plural}/{write.name}/{write.subresource}")
            return {}
        if write.verb == "create":
            body = copy.deepcopy(write.body)
            meta = body.setdefault("metadata", {})
            if write.namespace:
                meta["namespace"] = write.namespace
            meta.setdefault("name", f"{meta.get('generateName', '')}{self.revision:05}")
            if (write.resource, write.namespace, meta["name"]) in self.objects:
                if write.exists_ok:
                    return {}
                raise Refused("already exists")
            return self.put(write.resource, body)
        key = (write.resource, write.namespace, write.name)
        before = self.objects.get(key)
        if before is None:
            if write.missing_ok:
                return {}
            raise Refused("not found")
        meta = before["metadata"]
        if (write.uid and write.uid != meta["uid"]) or (
            write.revision and str(write.revision) != meta["resourceVersion"]
        ):
            raise Refused("conflict")
        if write.verb == "delete":
            on_node = write.resource.plural == "pods" and before.get("spec", {}).get("nodeName")
            return self.end(before, write.resource, grace=30 if on_node and write.grace_period != 0 else 0)
        if write.verb == "update":
            after = copy.deepcopy(write.body)
            after["metadata"] = meta | {k: v for k, v in after["metadata"].items() if k in ("labels", "annotations")}
        else:
            patch = write.body
            if write.subresource == "status":
                # the status, and the metadata that belongs to it; the spec and the labels stay unchanged
                metadata = {k: v for k, v in patch.get("metadata", {}).items() if k == "annotations"}
                patch = {"metadata": metadata, "status": patch.get("status", {})}
            after = _merged(before, patch, strategic=write.patch_type == "strategic")
        if after == before:
            return before
        return self._kept(write.resource, after)

    def end(self, item: Object, resource: Resource = PODS, *, grace: int = 0) -> Object:
        """Mark as deleted. Without a grace period and finalizers, the object disappears at once. A kubelet calls this
        again without a grace period."""
        meta = {"deletionTimestamp": self._time(), **item["metadata"], "deletionGracePeriodSeconds": grace}
        return self._kept(resource, item | {"metadata": meta})

    def _kept(self, resource: Resource, item: Object) -> Object:
        meta = item["metadata"]
        if meta.get("deletionGracePeriodSeconds") == 0 and not meta.get("finalizers"):
            self.remove(resource, meta.get("namespace", ""), meta["name"])
            return item
        return self.put(resource, item)

    def _time(self) -> str:
        self.now += timedelta(milliseconds=1)
        return self.now.strftime("%Y-%m-%dT%H:%M:%SZ")

    def _tell(self, resource: Resource, kind: str, item: Object) -> None:
        if resource in self.sources and resource not in self.stalled:
            self.sources[resource].chunk(json.dumps({"type": kind, "object": item}).encode() + b"\n")


def _merged(before: Any, patch: Any, *, strategic: bool) -> Any:
    """A merge patch, with the strategic rules for owner references and, if it is a strategic one, finalizers."""
    if not isinstance(patch, dict):
        return copy.deepcopy(patch)
    after = dict(before) if isinstance(before, dict) else {}
    for key, value in patch.items():
        if key == "ownerReferences" and value:
            gone = {owner["uid"] for owner in value if owner.get("$patch") == "delete"}
            kept = [o for o in after.get(key, []) if o["uid"] not in gone | {o["uid"] for o in value}]
            after[key] = kept + [owner for owner in value if "$patch" not in owner]
        elif key.startswith("$deleteFromPrimitiveList/"):
            field = key.partition("/")[2]
            after[field] = [one for one in after.get(field, []) if one not in value]
        elif strategic and key == "finalizers":
            after[key] = [*after.get(key, []), *(one for one in value if one not in after.get(key, []))]
        elif value is None:
            after.pop(key, None)
        else:
            after[key] = _merged(after.get(key), value, strategic=strategic)
    return after


def make_ready(w: World, chance: float = 1.0, rng: random.Random | None = None) -> bool:
    """The kubelet: pods become ready, and deleted ones disappear. Returns whether there was anything to do."""
    busy = False
    for pod in w.of(PODS):
        meta, status = pod["metadata"], pod.get("status", {})
        if "deletionTimestamp" in meta:
            w.end(pod)
        elif status.get("phase") != "Running":
            busy = True
            if rng is None or rng.random() < chance:
                ready = {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}
                spec = pod["spec"] | {"nodeName": _asked_for(pod) or "n1"}
                w.put(PODS, pod | {"spec": spec, "status": {"phase": "Running", "conditions": [ready]}})
    return busy


def _asked_for(pod: Object) -> str:
    """The node that a pod of a DaemonSet names."""
    affinity = (pod["spec"].get("affinity") or {}).get("nodeAffinity") or {}
    terms = (affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or {}).get("nodeSelectorTerms") or ()
    return next((field["values"][0] for term in terms for field in term.get("matchFields") or ()), "")


def settle(w: World) -> None:
    for _ in range(60):
        w.settle()
        make_ready(w)
        if not w.told_any():
            return
    raise AssertionError("pods and their owners do not come to rest")
