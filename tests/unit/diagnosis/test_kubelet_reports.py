"""Goal: `why` understands what a real kubelet reports. Method: the statuses and Events that `tests/manual.sh kubelet`
has recorded, served to a user who may read nothing else."""

import json
import re
from datetime import datetime, timedelta
from types import SimpleNamespace

import pytest
from knarr.agent.node.status import conditions
from knarr.client.errors import Forbidden
from knarr.client.resources import EVENTS, NODES, PODS
from knarr.client.wire import finish
from knarr.conventions.node_reports import KEY, Report, encode
from knarr.conventions.pod_causes import PodCause
from knarr.diagnosis import diagnose, run
from knarr.volumes.disk.local_volumes import VolumeUnavailable

from tests.peers.kubelet.cases.base import TIME
from tests.peers.kubelet.compare import recorded
from tests.support.memory_api import MemoryApi

EXPECTED = {
    "cgroup-out-of-memory": "OutOfMemory",
    "change-image": "ContainerStopped",
    "end-volume-full": "Evicted",
    "env-missing-map-key": "MissingKey",
    "hook-start-fails": "HookFailed",
    "image-invalid-name": "InvalidImageName",
    "init-config-error": "MissingSecret",
    "probe-liveness": "ProbeFailed",
    "probe-startup-fails": "ProbeFailed",
    "rejected-cpu": "NodeRejected",
    "resize-deferred": "ResizePending",
    "rule-all": "ContainerStopped",
    "status-deadline": "DeadlineExceeded",
    "status-readiness-gate": "ReadinessGate",
    "status-start-error": "CannotStart",
}


class Recorded(MemoryApi):
    """Serves the pod and the Events of one observation, and denies every other request."""

    def __init__(self, observation):
        super().__init__()
        self.pod = observation["pod"]
        self.responses[PODS.path("cases", "recorded")] = self.pod
        self.responses[EVENTS.path("cases")] = {"items": list(map(self.event, observation["events"]))}
        self.failures = {"(?<!/pods/recorded)(?<!/events)$": Forbidden(403, "Forbidden", "denied")}

    def event(self, text):
        type_, reason, field, message = re.fullmatch(r"(\w+) ([\w-]+) ?(\S*): (.*)", text, re.S).groups()
        about = {"uid": self.pod["metadata"]["uid"], "fieldPath": field}
        return {
            "metadata": {},
            "involvedObject": about,
            "type": type_,
            "reason": reason,
            "message": message,
            "lastTimestamp": TIME,
        }


@pytest.fixture(scope="module")
def diagnoses():
    """The pod and its diagnosis at each step, by case."""
    now = datetime.fromisoformat(TIME) + timedelta(minutes=6)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(run, "clock", SimpleNamespace(now=lambda: now))
        return {
            name: [(step["pod"], finish(diagnose(Recorded(step), PODS, "recorded", "cases"))) for step in case["steps"]]
            for name, case in recorded().items()
        }


@pytest.mark.parametrize("name", EXPECTED)
def test_the_cause_is_named(diagnoses, name):
    assert EXPECTED[name] in [finding.reason for _, diagnosis in diagnoses[name] for finding in diagnosis.findings]


def test_a_failed_or_pending_pod_always_has_a_finding(diagnoses):
    for name, steps in diagnoses.items():
        for pod, diagnosis in steps:
            if pod["status"]["phase"] in ("Failed", "Pending"):
                assert diagnosis.status != "healthy" and diagnosis.findings, name


def finding_of_volume(error):
    spec = {"nodeName": "n", "containers": [{"name": "c"}], "volumes": [{"name": "v", "ephemeral": {}}]}
    metadata = {"name": "recorded", "namespace": "cases", "uid": "u", "creationTimestamp": TIME}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": {"phase": "Running"}}
    client = Recorded({"pod": pod, "events": [f"Warning FailedMount: {error}"]})
    (finding,) = finish(diagnose(client, PODS, "recorded", "cases")).findings
    return finding


@pytest.mark.parametrize("purpose", ["moved", "restored", "backed up"])
def test_a_pod_whose_volume_is_held_only_has_to_wait(purpose):
    finding = finding_of_volume(VolumeUnavailable("pvc-1", f"it is being {purpose}", "wait", PodCause.VOLUME_BUSY))
    assert (finding.severity, finding.message) == ("progressing", f"the local volume pvc-1 is being {purpose}")
    assert finding.hint.startswith("wait; ")


def test_a_missing_local_volume_gets_a_cure_that_its_event_cannot_choose():
    finding = finding_of_volume(VolumeUnavailable("pvc-1", "it is missing", "run `reboot`"))
    assert finding.reason == "VolumeUnavailable" and "mount the volume's disk" in finding.hint
    assert "it is missing" in finding.evidence[0] and "reboot" not in str(finding)


TOO_LARGE = "the pod has 300 containers; the limit is 250"


def findings_of(status, events=(), **spec):
    metadata = {"name": "recorded", "namespace": "cases", "uid": "u", "creationTimestamp": TIME}
    spec |= {"nodeName": "n", "containers": [{"name": "c"}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": status}
    return finish(diagnose(Recorded({"pod": pod, "events": events}), PODS, "recorded", "cases")).findings


@pytest.mark.parametrize(
    ("message", "cure"),
    [
        (PodCause.DISK_SHARE.message("any words"), "separate pod"),
        (PodCause.OTHER_SHARE.message("any words"), "another node"),
        (TOO_LARGE, "split"),
    ],
)
def test_a_wait_for_a_node_limit_is_explained_from_the_status_or_the_event(message, cure):
    events = [f"Warning NodeLimitExceeded: No container can start: {message}"]
    status = {"phase": "Pending", "reason": "NodeLimitExceeded", "message": message}
    for (finding,) in (findings_of(status), findings_of({"phase": "Pending"}, events)):
        assert (finding.severity, finding.reason) == ("error", "NodeLimitExceeded")
        assert message in finding.evidence[0] and cure in finding.hint and "reboot" not in finding.hint
    assert [each.reason for each in findings_of({"phase": "Pending", "startTime": TIME}, events)] == ["NotReady"]


@pytest.mark.parametrize(("state", "severities"), [("waiting", ["warning"]), ("running", [])])
def test_a_blocked_ephemeral_container_is_a_warning(state, severities):
    status = {"phase": "Running", "startTime": TIME, "conditions": [{"type": "Ready", "status": "True"}]}
    status["ephemeralContainerStatuses"] = [{"name": "e", "state": {state: {}}}]
    events = [f"Warning NodeLimitExceeded: No ephemeral container can start: {TOO_LARGE}"]
    assert [each.severity for each in findings_of(status, events, ephemeralContainers=[{"name": "e"}])] == severities


def test_a_limit_from_before_the_start_does_not_explain_an_ephemeral_container():
    status = {"phase": "Running", "startTime": "2999-01-01T00:00:00Z"}
    status["conditions"] = [{"type": "Ready", "status": "True"}]
    status["ephemeralContainerStatuses"] = [{"name": "e", "state": {"waiting": {}}}]
    events = [f"Warning NodeLimitExceeded: No container can start: {TOO_LARGE}"]
    assert not findings_of(status, events, ephemeralContainers=[{"name": "e"}])


def test_an_eviction_for_the_disk_share_gets_its_cure():
    (finding,) = findings_of(
        {"phase": "Failed", "reason": "Evicted", "message": PodCause.DISK_SHARE.message("any words. Run `reboot`")}
    )
    assert "separate pod" in finding.hint


def test_a_node_names_the_namespace_that_is_beyond_its_disk_share():
    status = {"conditions": conditions((), "", ["db"])}
    client = MemoryApi()
    client.put(NODES, "n", status=status)
    (finding,) = finish(diagnose(client, NODES, "n", "")).findings
    assert finding.reason == "NamespaceBeyondShare" and finding.evidence[0].endswith("share: db")


def test_a_node_with_a_short_disk_names_its_unused_images():
    status = {"conditions": conditions(["DiskPressure"], "", unused_images="2 GiB")}
    reports = encode([Report("DiskPressure", {"unusedImages": "2 GiB"})])
    client = MemoryApi()
    client.put(NODES, "n", status=status, metadata={"annotations": {KEY: reports}})
    (finding,) = finish(diagnose(client, NODES, "n", "")).findings
    assert finding.evidence[0].endswith("unused loaded images take 2 GiB") and "knarr image prune" in finding.hint


def test_an_image_error_names_the_volumes_image():
    step = json.loads(json.dumps(recorded()["image-invalid-name"]["steps"][-1]))
    spec = step["pod"]["spec"]
    invalid, spec["containers"][0]["image"] = spec["containers"][0]["image"], "valid:1"
    spec["volumes"] = [{"name": "v", "image": {"reference": invalid}}]
    assert f"{invalid} is not a valid name" in str(finish(diagnose(Recorded(step), PODS, "recorded", "cases")))


def test_a_pull_that_goes_on_is_named():
    spec = {"nodeName": "n", "containers": [{"name": "c", "image": "web:1"}]}
    metadata = {"name": "recorded", "namespace": "cases", "uid": "u", "creationTimestamp": TIME}
    waiting = {"name": "c", "state": {"waiting": {"reason": "ContainerCreating"}}}
    status = {"phase": "Pending", "containerStatuses": [waiting]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": status}
    client = Recorded({"pod": pod, "events": ['Normal Pulling spec.containers{c}: Pulling image "web:1"']})
    (finding,) = finish(diagnose(client, PODS, "recorded", "cases")).findings
    assert (finding.reason, finding.severity) == ("Pulling", "progressing") and "web:1" in finding.evidence[0]
