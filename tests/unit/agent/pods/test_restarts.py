"""Goal: restart policies and rules are obeyed at every stage. Method: decisions and statuses for given records.
The final states are compared with kubelet's in test_kubelet_recording.py."""

import pytest
from knarr.agent.pods import interrupted
from knarr.agent.pods import step as steps
from knarr.agent.pods.observed import CrashBackoff
from knarr.agent.pods.status import Host, pod_status

from tests.unit.agent.pods.test_step import EXITED, NOW, box, init, pod, ran, seen

ALL = "RestartAllContainers"


def rule(action, operator, *codes):
    return {"action": action, "exitCodes": {"operator": operator, "values": list(codes)}}


def with_rules(subject, *rules, policy="Never"):
    for container in subject["spec"]["containers"]:
        container |= {"restartPolicy": policy, "restartPolicyRules": list(rules)}
    return subject


def outcome(subject, observed):
    """The actions, the phase, and whether the pod says that all containers are restarting."""
    status = pod_status(subject, observed, Host(("10.9.9.9",)), NOW)
    actions = steps.step(subject | {"status": status}, observed, NOW).actions
    restarting = any(c["type"] == "AllContainersRestarting" and c["status"] == "True" for c in status["conditions"])
    return (
        [f"{type(each).__name__} {getattr(each, 'name', '')}".strip() for each in actions],
        status["phase"],
        restarting,
    )


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        (0, (["StartContainer c"], "Running", False)),
        (1, (["StopSandbox"], "Failed", False)),
        (2, (["Supersede"], "Running", True)),
    ],
)
def test_the_first_matching_rule_decides(code, expected):
    subject = with_rules(pod(), rule("Restart", "In", 0), rule(ALL, "NotIn", 1))
    assert outcome(subject, seen(ran("c", EXITED, code))) == expected


def test_a_restart_of_the_whole_pod_goes_on_from_each_stage():
    subject = with_rules(pod("a", "b", init=(init("i"),), policy="Never"), rule(ALL, "NotIn", 0))
    ended, old = (ran("i", EXITED), ran("a", EXITED, 3)), frozenset({"i0", "a0", "b0"})
    assert outcome(subject, seen(*ended, ran("b"))) == (["Supersede"], "Running", True)
    assert outcome(subject, seen(*ended, ran("b"), superseded=old)) == (["KillContainer b"], "Running", True)
    ended += (ran("b", EXITED, 137),)  # The kill matches b's rule, but starts no second restart.
    assert outcome(subject, seen(*ended, superseded=old)) == (["StartContainer i"], "Running", False)
    assert outcome(subject, seen(*ended, superseded=old, boxes=(box(ready=False),)))[0] == ["CreateSandbox"]
    assert outcome(subject, seen(*ended, ran("i", attempt=1), superseded=old)) == ([], "Pending", False)
    again = seen(*ended, ran("i", EXITED, attempt=1), superseded=old)
    assert outcome(subject, again) == (["StartContainer a", "StartContainer b"], "Running", False)
    failed = seen(*ended, ran("i", EXITED, 1, attempt=1), superseded=old)
    assert outcome(subject, failed) == (["StopSandbox"], "Failed", False)


def test_a_container_that_may_restart_gets_a_new_sandbox_whatever_the_pods_policy():
    observed = seen(ran("c", EXITED, 137), boxes=(box(ready=False),))
    assert outcome(with_rules(pod(policy="Never"), policy="OnFailure"), observed)[0] == ["CreateSandbox"]


def test_stopping_the_sidecars_does_not_revive_a_finished_pod():
    sidecars = tuple(init(name, True, restartPolicyRules=[rule(ALL, "NotIn", 0)]) for name in "st")
    observed = seen(ran("s"), ran("t", EXITED, 143), ran("c", EXITED))
    assert outcome(pod(init=sidecars, policy="Never"), observed)[0] == ["KillContainer s"]


def test_a_kill_for_a_new_image_restarts_only_that_container():
    observed = seen(ran("a", EXITED, 143), ran("b"), restarting=frozenset("a"))
    assert outcome(with_rules(pod("a", "b"), rule(ALL, "NotIn", 0)), observed)[0] == ["StartContainer a"]


def test_repeated_restarts_of_the_whole_pod_back_off():
    observed = seen(ran("c", EXITED, 3), superseded=frozenset({"c0"}), backoffs={"c": CrashBackoff(10, NOW)})
    decision = steps.step(with_rules(pod(), rule(ALL, "In", 3)), observed, NOW)
    assert (decision.actions, decision.wake_at) == ((), NOW + 10)


@pytest.mark.parametrize(("longest", "backoffs"), [(2, {}), (15, {"c": CrashBackoff(10, NOW)})])
def test_the_node_limits_the_back_off(longest, backoffs):
    observed = seen(ran("c", EXITED, 1), backoffs=backoffs, backoff_max=longest)
    (start,) = steps.step(pod(), observed, NOW + 10).actions
    assert start.backoff.delay == longest


def test_a_damaged_record_of_a_restart_keeps_its_readable_ids(tmp_path):
    (file := tmp_path / interrupted.RESTART_FILE).write_bytes(b"abc\n\xff\xfe")
    assert "abc" in interrupted.read(file)
