"""The single rules by which a Job judges its pods."""

import pytest
from knarr.controllers.workloads._job import backoff, indexes, policy
from knarr.controllers.workloads._job.pods import (
    FAILURES,
    IGNORED,
    INDEX,
    TRACKING,
    Job,
    Pod,
    PodBuilder,
    PodDetail,
    PodFailure,
)

from tests.unit.controllers.rows import moment, row, stamp


@pytest.mark.parametrize(
    ("requirement", "code", "action"),
    [
        ({"operator": "In"}, 7, "Ignore"),
        ({"operator": "In"}, 8, ""),
        ({"operator": "NotIn"}, 8, "Ignore"),
        ({"operator": "NotIn"}, 0, ""),
        ({"operator": "Later"}, 8, ""),
        ({"operator": "In", "containerName": "main"}, 7, "Ignore"),
        ({"operator": "In", "containerName": "other"}, 7, ""),
    ],
)
def test_a_rule_on_exit_codes_matches_only_its_failed_container(requirement, code, action):
    rules = [{"action": each, "onExitCodes": requirement | {"values": [7]}} for each in ("Later", "Ignore")]
    pod = row(PodFailure, containers=[{"name": "main", "state": {"terminated": {"exitCode": code}}}])
    assert policy.match_failure_policy({"rules": rules}, pod) == (action, not action, "")


@pytest.mark.parametrize(
    ("rule", "succeeded", "is_met"),
    [
        ({}, "0", False),
        ({"succeededCount": 0}, "", False),
        ({"succeededCount": 2}, "0", False),
        ({"succeededCount": 2}, "0,4", True),
        ({"succeededIndexes": "9"}, "0", False),
        ({"succeededIndexes": "1-3"}, "0-2", False),
        ({"succeededIndexes": "1-3"}, "1-3", True),
        ({"succeededIndexes": "1-3", "succeededCount": 2}, "0,1", False),
        ({"succeededIndexes": "1-3", "succeededCount": 2}, "1,2", True),
    ],
)
def test_when_a_success_policy_is_met(rule, succeeded, is_met):
    assert bool(policy.match_success_policy({"rules": [rule]}, 5, indexes.parse(succeeded, 5))) == is_met


@pytest.mark.parametrize(
    ("fields", "state", "seconds"),
    [
        ({}, "terminated", 50),
        ({"init_ended_at": stamp(60)}, "terminated", 60),
        ({}, "running", 1),
        ({"ended_at": None}, "terminated", 1),
        ({"phase": "Running"}, "terminated", 1),
        ({"ready": "False", "deleted": stamp(40)}, "running", 20),
        ({"ready": "True", "deleted": stamp(40), "grace": 30}, "running", 10),
    ],
)
def test_the_back_off_starts_at_the_best_known_end_of_a_pod(fields, state, seconds):
    times = {"phase": "Failed", "created": stamp(1), "ready_since": stamp(20), "ended_at": stamp(50)}
    outcome = row(PodFailure, containers=[{"state": {"terminated": {}}}], init_containers=[{"state": {state: {}}}])
    assert backoff.ended_at(row(PodDetail, **times | fields), outcome) == moment(seconds)


@pytest.mark.parametrize(
    ("phases", "fields", "failures"),
    [
        ("Failed Failed Running", {"finalizers": [TRACKING]}, 2),
        ("Failed Failed Running", {}, 2),
        ("Failed Failed", {"deleted": stamp(0)}, 0),
        ("Failed Failed", {"deleted": stamp(0), "finalizers": [TRACKING]}, 2),
        ("Succeeded Failed Succeeded Failed", {"finalizers": [TRACKING]}, 1),
    ],
)
def test_failures_since_the_last_success_count_once(phases, fields, failures):
    pods = [row(Pod, str(number), phase=phase, **fields) for number, phase in enumerate(phases.split())]
    streak = backoff.FailureStreak()
    for _ in range(2):
        streak.update(pods, lambda pod: pod.ended, lambda pod: moment(int(pod.name)))
        assert streak.failures == failures


@pytest.mark.parametrize(
    ("failed", "annotations"), [(None, {}), ((2, 0), {FAILURES: "2"}), ((0, 1), {FAILURES: "0", IGNORED: "1"})]
)
def test_an_indexed_pod_keeps_its_template_and_inherits_failures(failed, annotations):
    spec = {"containers": [{"name": "main", "env": [{"name": "A"}, {"name": "JOB_COMPLETION_INDEX", "value": "own"}]}]}
    template = {"metadata": {"finalizers": [TRACKING]}, "spec": spec}
    pod = PodBuilder(row(Job, spec={"completionMode": "Indexed", "template": template})).pod(3, failed)
    assert pod["metadata"]["annotations"] == {INDEX: "3"} | annotations
    assert pod["metadata"]["finalizers"] == [TRACKING]
    assert pod["spec"] == spec | {"hostname": "x-3"}


def test_a_pod_without_an_index_keeps_the_annotations_of_its_template():
    job = row(Job, spec={"template": {"metadata": {"annotations": {"a": "b"}}}})
    assert PodBuilder(job).pod(None, None)["metadata"]["annotations"] == {"a": "b"}
