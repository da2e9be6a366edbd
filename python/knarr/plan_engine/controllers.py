"""The controllers of a copy, and the admission of the pods that they create.

A copy does not run the controllers that depend on the date or on metrics (CronJobs, autoscalers, expiry), or that call
nodes or sign with the cluster's keys. It also omits the endpoint controllers, because the report computes endpoints.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime
from typing import Any, Final

from knarr.client.errors import AlreadyExists, ApiError, Conflict
from knarr.client.http import Outcomes
from knarr.client.protocol import Object
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PODS
from knarr.controllers.runtime.declare import Controller, Views
from knarr.controllers.runtime.hooks import Hooks
from knarr.controllers.runtime.plan import Plan, Write
from knarr.conventions.workload_kinds import WORKLOAD_KINDS
from knarr.plan_engine.records import Ref, State, owner_of

_NAMES: Final = (
    *("daemonset", "deployment", "job", "job_orphans", "replicaset", "replicationcontroller", "statefulset"),
    *("disruption", "node_lifecycle", "pod_garbage_collector", "stale_disruption", "taint_eviction"),
    *("ephemeral_volume", "persistentvolume_binder", "pv_protection", "pvc_protection"),
    *("device_taint_eviction", "resource_claim", "resource_claim_template"),
    *("garbage_collector", "namespace", "serviceaccount"),
)
_KNARRS_OWN: Final = ("restart_on_change", "rollback")
_KIND_BY_CONTROLLER: Final = {name.lower(): name for name, kind in WORKLOAD_KINDS.items() if kind.creates == "Pod"}
#: A workload is assumed to replace its pods for ever once it has created about this many pods per desired replica.
_REPLACEMENTS_MAX: Final = 5
_SPARE_PODS: Final = 10


def controller_names(*, is_knarr: bool) -> tuple[str, ...]:
    return (*_NAMES, *_KNARRS_OWN) if is_knarr else _NAMES


class PodCreation(Hooks):
    """Passes the controllers' new pods through the real cluster's admission, and records which are refused.

    `admit` gets a pod, and returns `{"pod": ...}`, `{"refusal": ...}` or `{}`. It is called once for each revision
    of a workload.
    """

    def __init__(self, admit: Callable[[Object], Object], state: State) -> None:
        super().__init__()
        self._admit = admit
        self._state = state
        self._verdicts: dict[tuple[Ref, str], tuple[Object, Object]] = {}
        self._created: Counter[Ref] = Counter()
        self.refusals: dict[Ref, str] = {}  # by direct owner: why its last attempt to create a pod was refused
        self.restless: set[Ref] = set()
        self.rolled_back: set[Ref] = set()

    def begin_change(self) -> None:
        self._verdicts.clear()
        self._created.clear()
        self.rolled_back.clear()

    def wrap(self, controller: Controller) -> Controller:
        def reconcile(views: Views, key: str, now: datetime) -> Plan:
            plan = controller.reconcile(views, key, now)
            assert isinstance(plan, Plan)
            if owner := _owner_for(controller.name, key):
                self.refusals.pop(owner, None)
                plan.writes = [each for write in plan.writes for each in self._admitted(owner, write)]
            for event in (*plan.events, *(each.on_success for each in plan.writes if each.on_success)):
                if event.reason == "RolledBack":
                    self.rolled_back.add(Ref("Deployment", event.regarding["namespace"], event.regarding["name"]))
            # Drop the Events that report a successful write. Nothing reads them, and they are a third of all writes.
            plan.writes = [replace(each, on_success=None) for each in plan.writes]
            return plan

        return replace(controller, reconcile=reconcile)

    def on_executed(self, controller: str, key: str, writes: list[Write], outcomes: Outcomes) -> None:
        if (owner := _owner_for(controller, key)) is None:
            return
        for write, outcome in zip(writes, outcomes, strict=True):
            if write.verb != "create" or write.resource not in (PODS, PERSISTENT_VOLUME_CLAIMS) or outcome is None:
                continue
            if not isinstance(outcome, ApiError):
                self._created[owner] += write.resource == PODS
            elif not isinstance(outcome, AlreadyExists | Conflict):
                self.refusals[owner] = outcome.message

    def _admitted(self, owner: Ref, write: Write) -> list[Write]:
        if write.verb != "create" or write.resource != PODS or write.subresource or owner_of(write.body) is None:
            return [write]
        workload = self._state.workloads.get(owner)
        if workload and self._created[owner] > _REPLACEMENTS_MAX * workload.wanted + _SPARE_PODS:
            self.restless.add(owner)
            return []
        revision = (write.body["metadata"].get("labels") or {}).get("controller-revision-hash", "")
        if (owner, revision) not in self._verdicts:
            sample = _sample(write.body, owner)
            self._verdicts[owner, revision] = sample, self._admit(sample)
        sample, verdict = self._verdicts[owner, revision]
        if "refusal" in verdict:
            self.refusals[owner] = verdict["refusal"]
            return []
        return [replace(write, body=with_changes(write.body, sample, verdict["pod"])) if verdict else write]


def _owner_for(controller: str, key: str) -> Ref | None:
    kind = _KIND_BY_CONTROLLER.get(controller.replace("-", ""))
    namespace, _, name = key.partition("/")
    return Ref(kind, namespace, name) if kind else None


def _sample(pod: Object, owner: Ref) -> Object:
    """A copy of a pod for a dry run.

    The copy uses generateName, because the dry run needs an unused name. blockOwnerDeletion is turned off, because
    setting it would need more permissions.
    """
    metadata = {key: value for key, value in pod["metadata"].items() if key != "name"}
    owners = [each | {"blockOwnerDeletion": False} for each in metadata["ownerReferences"]]
    identity = {"namespace": owner.namespace, "generateName": f"{owner.name}-", "ownerReferences": owners}
    return pod | {"apiVersion": "v1", "kind": "Pod", "metadata": metadata | identity}


def with_changes(pod: Object, sample: Object, admitted: Object) -> Object:
    """Find what admission changed in `sample`, and make the same changes to `pod`. The pod's unique fields stay."""
    metadata = dict(pod["metadata"])
    for name in ("labels", "annotations"):
        given = sample["metadata"].get(name) or {}
        added = {key: value for key, value in (admitted["metadata"].get(name) or {}).items() if given.get(key) != value}
        metadata[name] = (metadata.get(name) or {}) | added
    spec: dict[str, Any] = dict(pod["spec"])
    for name, value in admitted["spec"].items():
        if spec.get(name) == sample["spec"].get(name):
            spec[name] = value
        elif name == "volumes":  # Only append the added volumes, because each pod of a StatefulSet has its own claims.
            known = {each["name"] for each in sample["spec"].get(name, ())}
            spec[name] = [*spec.get(name, ()), *(each for each in value if each["name"] not in known)]
    return pod | {"metadata": metadata, "spec": spec}
