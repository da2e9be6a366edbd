"""Goal: `why` tells of a rollback, of one that cannot help, and of annotations without effect. Method: a table."""

import pytest
from knarr.client.resources import DEPLOYMENTS, STATEFUL_SETS
from knarr.client.rollouts import REVISION
from knarr.conventions.rollouts import (
    COMPLETED_REVISION,
    RESTART_ON_CHANGE,
    RESTARTED,
    ROLLBACK_ON_FAILURE,
    ROLLED_BACK,
    Rollback,
)

from tests.unit.diagnosis.fake_api import FakeApi, stored

ON = {ROLLBACK_ON_FAILURE: "true"}
NOTED = ON | {ROLLED_BACK: str(Rollback(2, 1))}
STUCK = [{"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded"}]
SPEC = {"replicas": 0, "selector": {"matchLabels": {"app": "web"}}}


def workload(annotations, conditions=(), kind="Deployment", **spec):
    status = {"observedGeneration": 1, "conditions": list(conditions)}
    return stored(kind, "web", SPEC | spec, status, {"generation": 1, "annotations": {REVISION: "3"} | annotations})


def replica_set(revision, labels=None, **spec):
    owner = {"kind": "Deployment", "name": "web", "uid": "Deployment-web", "controller": True}
    labels = {"app": "web", **(labels or {})}
    metadata = {"annotations": {REVISION: revision}, "labels": labels, "ownerReferences": [owner]}
    return stored("ReplicaSet", f"web-{revision}", SPEC | spec, metadata=metadata)


def template(annotations):
    return {"metadata": {"annotations": annotations}}


@pytest.mark.parametrize(
    ("objects", "reason", "text"),
    [
        ([workload(NOTED)], "RolledBack", "knarr rollout history deployment/web --revision=2 -n team"),
        ([workload(NOTED), replica_set("2", template=template({RESTARTED: "x"}))], "RolledBack", "`knarr undo ID"),
        ([workload(NOTED, STUCK)], "RollbackStuck", "`knarr undo ID"),
        (
            [workload({}, STUCK, replicas=1, template=template({RESTARTED: "x"})), replica_set("2", replicas=1)],
            "RestartFailing",
            "`knarr undo ID",
        ),
        ([workload(ON, STUCK), replica_set("3")], "NotRolledBack", "no revision is known"),
        ([workload(ON, STUCK), replica_set("3", {COMPLETED_REVISION: "1"})], "NotRolledBack", "`knarr undo ID"),
        ([workload(ON, STUCK, paused=True)], "NotRolledBack", "it is paused"),
        ([workload({RESTART_ON_CHANGE: "yes"})], "InvalidAnnotation", 'neither "true" nor "false"'),
        ([workload({}, template=template(ON))], "InvalidAnnotation", "move it"),
        ([workload(ON, kind="StatefulSet")], "InvalidAnnotation", "only Deployments"),
        ([workload({"knarr.dev/restart-on-changes": "true"})], "InvalidAnnotation", f"mean {RESTART_ON_CHANGE}?"),
        ([workload({"knarr.io/rollbackOnFailure": "true"})], "InvalidAnnotation", f"mean {ROLLBACK_ON_FAILURE}?"),
        ([workload({"restart-on-change": "true"})], "InvalidAnnotation", f"mean {RESTART_ON_CHANGE}?"),
    ],
)
def test_it_is_a_finding(objects, reason, text):
    resource = DEPLOYMENTS if objects[0]["kind"] == "Deployment" else STATEFUL_SETS
    (finding,) = [each for each in FakeApi(objects).why(resource, "web").findings if each.reason == reason]
    assert text in " ".join((finding.message, finding.hint, *finding.evidence))


@pytest.mark.parametrize("annotations", [ON, NOTED | {REVISION: "4"}])
def test_a_later_rollout_that_works_has_none(annotations):
    assert not FakeApi([workload(annotations)]).why(DEPLOYMENTS, "web").findings


@pytest.mark.parametrize("name", ["example.com/restart-on-change", RESTARTED, COMPLETED_REVISION])
def test_another_annotation_is_not_taken_for_a_misspelling(name):
    assert not FakeApi([workload({name: "true"})]).why(DEPLOYMENTS, "web").findings
