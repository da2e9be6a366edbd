"""Goal: what a user writes into one object causes bounded work, and affects no other namespace. Method: single plans
over plain dicts; their writes, requests and calls are counted."""

import json
from datetime import UTC, datetime
from itertools import islice
from typing import Any
from unittest.mock import patch

import pytest
from knarr._core import View
from knarr.client.protocol import Object, Resource
from knarr.client.resources import (
    CONTROLLER_REVISIONS,
    DAEMON_SETS,
    DEPLOYMENTS,
    HORIZONTAL_POD_AUTOSCALERS,
    JOBS,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PODS,
    REPLICA_SETS,
    SECRETS,
    STATEFUL_SETS,
)
from knarr.controllers import _pods, load
from knarr.controllers._discovery import find_resource
from knarr.controllers.access import serviceaccount_token
from knarr.controllers.deletion import garbage_collector
from knarr.controllers.runtime.declare import META_PATHS, Catalog, Meta, Unanswered, Views
from knarr.controllers.runtime.objects import controller_reference
from knarr.controllers.workloads import _revisions, horizontal_pod_autoscaler
from knarr.controllers.workloads._deployment import rollout
from knarr.controllers.workloads._statefulset.claims import TEMPLATES_MAX
from knarr.kits.cron import Schedule, latest_due_run
from knarr.kits.objects import find_condition

from tests.unit.controllers.support import START, World

LABELS = {"app": "w"}


def workload(resource: Resource, padding: int = 0, **spec: Any) -> World:
    w = World(*load([resource.kind.lower()]))
    template = {"metadata": {"labels": LABELS}, "spec": {"containers": [{"name": "c", "args": ["x" * padding]}]}}
    spec = {"selector": {"matchLabels": LABELS}, "template": template, "podManagementPolicy": "Parallel"} | spec
    w.put(resource, {"metadata": {"namespace": "n", "name": "w", "uid": "w"}, "spec": spec})
    return w


def claim_templates(count: int) -> list[Object]:
    return [{"metadata": {"name": f"d{number}"}, "spec": {}} for number in range(count)]


@pytest.mark.parametrize("resource", [REPLICA_SETS, STATEFUL_SETS, DAEMON_SETS, JOBS], ids=lambda each: each.kind)
def test_large_pods_are_created_a_few_at_a_time(resource: Resource, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_pods, "PLAN_BYTES_MAX", 35_000)
    w = workload(resource, 10_000, replicas=10, parallelism=10)
    for number in range(10):
        w.put(NODES, {"metadata": {"name": f"n{number}"}})
    w.step(resource.kind.lower(), "n/w")
    assert len(w.of(PODS)) == 3
    w.settle()
    assert len(w.of(PODS)) == 10


@pytest.mark.parametrize("pods_exist", [False, True])
def test_claims_count_towards_the_size_of_a_plan(pods_exist: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_pods, "PLAN_BYTES_MAX", 10_000)
    w = workload(
        STATEFUL_SETS, replicas=5, volumeClaimTemplates=claim_templates(4), updateStrategy={"type": "OnDelete"}
    )
    for number in range(5 * pods_exist):
        metadata = {"namespace": "n", "name": f"w-{number}", "labels": LABELS}
        w.put(PODS, {"metadata": metadata, "status": {"phase": "Pending"}})
    w.step("statefulset", "n/w")
    assert len(w.of(PERSISTENT_VOLUME_CLAIMS)) == 8
    w.settle()
    assert (len(w.of(PODS)), len(w.of(PERSISTENT_VOLUME_CLAIMS))) == (5, 20)


@pytest.mark.parametrize(("templates", "labels"), [(TEMPLATES_MAX + 1, 1), (TEMPLATES_MAX, 4000)])
def test_a_stateful_set_with_too_many_claims_only_gets_an_event(templates: int, labels: int) -> None:
    selector = {"matchLabels": {f"label-{number}": "" for number in range(labels)}}
    w = workload(STATEFUL_SETS, volumeClaimTemplates=claim_templates(templates), selector=selector)
    assert w.settle() == 0
    assert [reason for reason, _ in w.events] == ["TooManyClaims"]


def test_an_autoscaler_with_too_many_metrics_measures_none() -> None:
    w = World(horizontal_pod_autoscaler.CONTROLLER)
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "w"}
    metrics = [{"type": "External"}] * (horizontal_pod_autoscaler.METRICS_MAX + 1)
    spec = {"scaleTargetRef": target, "maxReplicas": 2, "metrics": metrics}
    w.put(HORIZONTAL_POD_AUTOSCALERS, {"metadata": {"namespace": "n", "name": "w"}, "spec": spec})
    with patch.object(w, "respond", side_effect=[{"spec": {"replicas": 1}, "status": {"selector": "app=w"}}]):
        w.settle()
    active = find_condition(w.of(HORIZONTAL_POD_AUTOSCALERS)[0]["status"]["conditions"], "ScalingActive") or {}
    assert (active["status"], active["reason"]) == ("False", "TooManyMetrics")


def test_a_template_is_hashed_once_for_all_collisions() -> None:
    with patch.object(_revisions, "_fnv1", wraps=_revisions._fnv1) as hashed:
        names = list(islice(_revisions.data_hashes({"spec": "x" * 1000}, 0), 100))
    assert len(set(names)) == 100
    assert sum(len(call.args[1]) for call in hashed.call_args_list) < 2000


def test_the_longest_revision_history_is_cut_to_whole_entries() -> None:
    (found,) = workload(DEPLOYMENTS).views["deployment"][rollout.Deployment].all()
    current = {rollout.REVISION: "77", rollout.HISTORY: "12," * 80_000}
    assert rollout.annotation_changes(found, current, 78, exists=True)[rollout.HISTORY] == "12," * 666 + "77"


def test_the_last_of_many_missed_times_is_found_in_few_steps() -> None:
    schedule = Schedule("* * * 1-6 *", "UTC")
    since, july, now = (int(datetime(2026, month, 1, tzinfo=UTC).timestamp()) for month in (1, 7, 12))
    with patch.object(schedule, "after", wraps=schedule.after) as after:
        assert latest_due_run(schedule, since, now).latest == july - 60
    assert after.call_count < 100


def test_the_requests_for_many_token_secrets_are_one_round() -> None:
    w = World(controller := serviceaccount_token.CONTROLLER)
    for name in "abc":
        metadata = {"namespace": "n", "name": name, "annotations": {"kubernetes.io/service-account.name": name}}
        w.put(SECRETS, {"metadata": metadata, "type": serviceaccount_token.TYPE})
    with pytest.raises(Unanswered) as asked:
        controller.reconcile(w.views[controller.name], "/n", START)
    assert len(asked.value.questions) == 3


def test_a_reference_cannot_choose_what_a_controller_requests() -> None:
    with pytest.raises(Unanswered) as asked:
        find_resource(Views({}), {"apiVersion": "apps/v1/deployments?watch=1", "kind": "X"})
    assert asked.value.questions[0].path == "/apis/apps%2Fv1/deployments%3Fwatch%3D1"


@pytest.mark.parametrize(
    ("owner", "owned"),
    [(STATEFUL_SETS, CONTROLLER_REVISIONS), (DAEMON_SETS, CONTROLLER_REVISIONS), (DEPLOYMENTS, REPLICA_SETS)],
    ids=lambda each: each.kind,
)
def test_an_unreadable_dependent_in_another_namespace_stops_no_workload(owner: Resource, owned: Resource) -> None:
    w, deep = workload(owner), json.loads('{"a":' * 150 + "0" + "}" * 150)
    metadata = {"namespace": "other", "name": "x", "ownerReferences": [controller_reference(owner, "w", "w")]}
    w.put(owned, {"metadata": metadata, "data": deep, "spec": {"template": deep}})
    w.step(owner.kind.lower(), "n/w")
    assert [each["metadata"]["namespace"] for each in w.of(owned)] == ["other", "n"]


def collected(*pods: Object) -> list[tuple[int, str, str]]:
    """The garbage collector's writes for the uid w, in their order. pods: the metadata of each."""
    w = World()
    view = w.sources[PODS] = View(list(META_PATHS))
    for metadata in pods:
        w.put(PODS, {"metadata": metadata})
    views = Views({}, Catalog({PODS: view.lens(Meta, META_PATHS)}, complete=True))
    return sorted((each.group, each.verb, each.name) for each in garbage_collector.reconcile(views, "w", START).writes)


def test_dependents_in_another_namespace_hold_up_no_deletion() -> None:
    owners = [controller_reference(PODS, name, name) for name in ("w", "unknown")]
    own = {"namespace": "n", "name": "own", "ownerReferences": owners[:1]}
    foreign = {"namespace": "other", "name": "foreign", "ownerReferences": owners}
    assert collected(own, foreign) == [(0, "absent", "unknown"), (0, "delete", "own"), (1, "delete", "foreign")]
    orphaning = {"namespace": "n", "name": "w", "uid": "w", "deletionTimestamp": "now", "finalizers": ["orphan"]}
    assert collected(orphaning, own, foreign) == [(1, "patch", "own"), (2, "patch", "w")]
