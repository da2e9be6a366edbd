"""Goal: a pod's status is the one that kubelet reports. Method: compute it for a sequence of observations."""

from dataclasses import replace

import pytest
from knarr.agent.pods import step as steps
from knarr.agent.pods.observed import Failure, ObservedState, ProbeState, Rejection
from knarr.agent.pods.status import Host, pod_status
from knarr.conventions.docker_habits import HAND_OVER

from tests.unit.agent.pods.test_step import EXITED, NOW, box, init, pod, ran, seen

HOST = Host(("10.0.0.1",), "containerd")


def after(subject, *observations):
    for observed in observations:
        subject = subject | {"status": pod_status(subject, observed, HOST, NOW)}
    return subject


def reasons(subject):
    status = subject["status"]
    entries = (*status.get("initContainerStatuses", ()), *status["containerStatuses"])
    return [state["reason"] for entry in entries for state in entry["state"].values()]


def test_a_rejected_pod_keeps_its_status() -> None:
    rejected = after(pod(), ObservedState(rejection=Rejection("OutOfpods", "full")))
    assert pod_status(rejected, ObservedState(), HOST, NOW + 1) == rejected["status"]


def test_a_pod_that_is_deleted_before_it_has_run_fails() -> None:
    """A Job waits for this phase before it replaces the pod."""
    pulling = seen(failures={"c": Failure("ImagePullBackOff", "", NOW)})
    ended = after(pod(deleted=True), pulling, replace(pulling, sandboxes=(box(ready=False),), cleaned=True))
    assert (ended["status"]["phase"], reasons(ended)) == ("Failed", ["ContainerStatusUnknown"])
    assert ended["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 137
    assert after(ended, ObservedState(cleaned=True)) == ended


def test_a_pod_does_not_end_before_it_has_handed_over_its_files() -> None:
    """A Deployment starts the successor at a final phase, and that would find its claim empty."""
    subject = after(pod(), seen(ran("c")))
    subject["metadata"] = pod(deleted=True)["metadata"] | {"annotations": {HAND_OVER: "{}"}}
    stopped = seen(ran("c", EXITED), boxes=(box(ready=False),))
    assert after(subject, stopped)["status"]["phase"] == "Running"
    assert steps.step(after(subject, stopped), stopped, NOW).actions == (steps.Cleanup(),)
    assert after(subject, stopped, replace(stopped, cleaned=True))["status"]["phase"] == "Succeeded"


@pytest.mark.parametrize(
    ("containers", "expected"),
    [
        ((), ["ContainerStatusUnknown", "PodInitializing", "PodInitializing"]),
        ((ran("i", EXITED, 1),), ["Error", "PodInitializing", "PodInitializing"]),
        ((ran("i", EXITED), ran("j", EXITED)), ["Completed", "Completed", "ContainerStatusUnknown"]),
    ],
)
def test_in_a_failed_pod_only_containers_whose_turn_never_came_still_wait(containers, expected) -> None:
    ended = after(pod(init=(init("i"), init("j"))), seen(*containers, rejection=steps.DEADLINE))
    assert (ended["status"]["phase"], reasons(ended)) == ("Failed", expected)


def test_a_pod_that_repeats_its_init_containers_is_pending_but_stays_initialized() -> None:
    again = seen(ran("i", attempt=1, sandbox=1), ran("c", EXITED, 255), boxes=(box(1), box(ready=False)))
    status = after(pod(init=(init("i"),)), again)["status"]
    assert status["phase"] == "Pending"
    assert {each["type"]: each["status"] for each in status["conditions"]}["Initialized"] == "True"


@pytest.mark.parametrize(
    ("name", "before"),
    [
        ("c", seen(ran("c", attempt=4))),
        ("c", seen(ran("c", attempt=4), ran("c", EXITED, 1, attempt=3))),
        ("c", seen(ran("c", EXITED, 1, attempt=4))),
        ("c", seen(ran("c", EXITED, 1, attempt=4), failures={"c": Failure("CrashLoopBackOff", "", NOW)})),
        ("side", seen(ran("side", attempt=4))),
    ],
)
@pytest.mark.parametrize("reports", [0, 1, 2])
def test_the_restart_count_goes_on_when_the_runtime_has_lost_its_records(name, before, reports) -> None:
    subject = pod(init=(init("side", sidecar=True),) if name == "side" else ())
    lost = after(subject, before, *[seen()] * reports)
    assert steps.step(lost, seen(), NOW).actions == (steps.StartContainer(name, 5),)


@pytest.mark.parametrize(("policy", "code"), [("OnFailure", 0), ("Never", 0), ("Never", 143)])
def test_a_container_that_was_stopped_for_a_restart_does_not_end_its_pod(policy, code) -> None:
    """For a failed liveness probe, a new image or a resize. Otherwise a Job would count it as done."""
    stopped = seen(ran("c", EXITED, code), restarting=frozenset("c"))
    hooked = seen(ran("c", EXITED, code), ran("c", attempt=1), hooks=frozenset({"c1"}))
    for observed in (stopped, hooked):
        subject = after(pod(policy=policy), seen(ran("c")), observed)
        # The API server would reject the running state after a terminated one.
        assert (subject["status"]["phase"], reasons(subject)) == ("Running", ["ContainerCreating"])
    assert reasons(after(pod(policy=policy, deleted=True), stopped)) == ["Error" if code else "Completed"]
    pulling = replace(stopped, failures={"c": Failure("ErrImagePull", "", NOW)})
    assert reasons(after(pod(policy=policy), pulling)) == ["ErrImagePull"]
    without_sandbox = replace(stopped, sandboxes=(box(ready=False),), cleaned=True)
    assert after(pod(policy=policy), without_sandbox)["status"]["phase"] == ("Failed" if code else "Succeeded")


def test_an_out_of_memory_kill_that_the_runtime_reports_late_becomes_the_reason() -> None:
    killed = ran("c", EXITED, 137)
    assert reasons(after(pod(policy="Never"), seen(killed), seen(replace(killed, reason="OOMKilled")))) == ["OOMKilled"]


@pytest.mark.parametrize(("started", "reason"), [(False, "PodInitializing"), (True, "ContainerStatusUnknown")])
def test_a_sidecars_clean_exit_does_not_mean_that_it_had_started(started, reason) -> None:
    subject = pod(init=(init("s", sidecar=True, startupProbe={}),), deleted=True)
    running = seen(ran("s"), probes={"s0": ProbeState(started=started)})
    assert reasons(after(subject, running, seen(ran("s", EXITED), cleaned=True))) == ["Completed", reason]


def test_the_init_containers_up_to_the_last_that_ran_are_terminated_in_a_failed_pod() -> None:
    subject = pod(init=(init("i"), init("j"), init("k")))
    lost = seen(ran("i", EXITED), rejection=steps.DEADLINE)
    ended = after(subject, seen(ran("i", EXITED), ran("j")), lost)
    assert reasons(ended) == ["Completed", "ContainerStatusUnknown", "PodInitializing", "PodInitializing"]


def test_an_init_container_without_a_record_has_completed_once_a_main_container_exists() -> None:
    status = after(pod(init=(init("i"), init("s", sidecar=True))), seen(ran("c")))["status"]
    regular, sidecar = status["initContainerStatuses"]
    assert (regular["state"]["terminated"]["reason"], regular["ready"]) == ("Completed", True)
    assert "waiting" in sidecar["state"]


def test_an_exit_outlasts_the_runtimes_record_of_it() -> None:
    ended = after(pod(policy="Never"), seen(replace(ran("c", EXITED, 3, attempt=2), image_ref="sha256:a")))
    before, [kept] = ended["status"]["containerStatuses"], after(ended, seen())["status"]["containerStatuses"]
    assert [kept] == before and (kept["restartCount"], kept["imageID"]) == (2, "sha256:a")


def test_the_last_state_outlasts_the_record_of_the_previous_run() -> None:
    second = replace(ran("c", attempt=1), user=(1, 2, (3,)))
    [entry] = after(pod(), seen(ran("c", EXITED, 3)), seen(second), seen(second))["status"]["containerStatuses"]
    assert entry["lastState"]["terminated"]["exitCode"] == 3
    assert entry["user"] == {"linux": {"uid": 1, "gid": 2, "supplementalGroups": [3]}}


def test_the_fields_of_other_writers_and_the_last_address_stay() -> None:
    others = {"nominatedNodeName": "n", "resize": "Proposed", "resourceClaimStatuses": [{"name": "gpu"}]}
    status = after(pod() | {"status": others}, seen(), seen(boxes=()))["status"]
    assert status.items() >= others.items() and status["podIPs"] == [{"ip": "10.0.0.1"}]


def test_a_rejected_pod_shows_only_the_reason() -> None:
    status = after(pod(), ObservedState(rejection=Rejection("OutOfpods", "full")))["status"]
    assert status.keys() == {"phase", "reason", "message", "observedGeneration", "startTime", "qosClass"}
