"""Goal: `why` names the mistakes in volumes that the API accepts. Method: objects from memory, with runc's errors."""

import pytest
from knarr.agent.node.status import conditions
from knarr.client.resources import NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from knarr.conventions.node_reports import KEY, Report, encode

from tests.unit.diagnosis.fake_api import (
    FakeApi,
    claim_volume,
    container,
    event,
    exited,
    node,
    pod,
    stored,
    waiting,
)

RELATIVE = {"name": "data", "hostPath": {"path": "./data"}}
CLAIM = stored("PersistentVolumeClaim", "data", {"volumeName": "v"}, {"phase": "Bound"})
EMPTY = {"name": "data", "emptyDir": {}}
MOUNT_ERROR = exited(128, "StartError", "runc create failed: error mounting to rootfs: no such file or directory")


def mounting(path, name="data", **fields):
    return [container(volumeMounts=[{"name": name, "mountPath": path}], **fields)]


def reasons(*objects):
    return [each.reason for each in FakeApi(objects).why().findings]


def test_a_claim_that_no_container_mounts_is_a_warning():
    api = FakeApi([pod(volumes=[claim_volume("data")]), CLAIM])
    for diagnosis in (api.why(), api.why(PODS, "p")):
        assert [(each.severity, each.reason) for each in diagnosis.findings] == [("warning", "ClaimNotMounted")]


@pytest.mark.parametrize(
    "use",
    [
        {"containers": mounting("/data")},
        {"initContainers": mounting("/data")},
        {"containers": [container(volumeDevices=[{"name": "data", "devicePath": "/dev/data"}])]},
    ],
)
def test_any_use_of_a_claim_counts(use):
    assert reasons(pod(volumes=[claim_volume("data")], **use), CLAIM) == []


@pytest.mark.parametrize(
    ("state", "severity"),
    [
        (MOUNT_ERROR, "error"),
        (waiting("CreateContainerError", "invalid mount"), "error"),
        (waiting("ContainerCreating"), "error"),
        (None, "warning"),
    ],
)
def test_a_relative_host_path_is_named(state, severity):
    failure = event("e", "FailedMount", 'MountVolume.SetUp failed for volume "data" : hostPath type check failed')
    objects = [pod(containers=mounting("/data"), state=state, volumes=[RELATIVE]), failure]
    (finding,) = FakeApi(objects).why().findings
    assert (finding.reason, finding.severity) == ("RelativeHostPath", severity) and "./data" in finding.message


@pytest.mark.parametrize(
    ("error", "mount", "reason"),
    [
        ('exec: "/app/web": stat /app/web: no such file or directory', "/app/", "ProgramHidden"),
        ('exec: "./web": stat ./web: no such file or directory', "/app", "ProgramHidden"),
        ('exec: "web": executable file not found in $PATH', "/usr/local", "ProgramHidden"),
        ("executable file `/app/web` not found in $PATH: No such file or directory", "/app", "ProgramHidden"),
        ('exec: "/application/web": stat /application/web: no such file or directory', "/app", "CannotStart"),
        ('exec: "web": executable file not found in $PATH', "/app", "CannotStart"),
        ('exec: "/app/web": permission denied', "/app", "CannotStart"),
    ],
)
def test_a_volume_is_blamed_only_if_it_lies_over_the_missing_program(error, mount, reason):
    state = exited(128, "StartError", error)
    assert reasons(pod(containers=mounting(mount, workingDir="/app"), state=state, volumes=[EMPTY])) == [reason]


@pytest.mark.parametrize(("log", "is_hidden"), [("can't open file '/app/main.py'", True), ("no database", False)])
def test_a_volume_over_a_missing_script_is_named(log, is_hidden):
    crashed = pod(containers=mounting("/app", command=["python", "/app/main.py"]), state=exited(2), volumes=[EMPTY])
    (finding,) = FakeApi([crashed], log).why().findings
    assert ("the volume data hides" in finding.hint) == is_hidden


def test_containers_that_differ_in_their_mounts_have_their_own_findings():
    def failing(name, path, volume):
        return pod(name, mounting(path, volume["name"]), MOUNT_ERROR, volumes=[volume])

    other_source = {"name": "data", "hostPath": {"path": "/srv"}}
    assert len(reasons(failing("a", "/a", EMPTY), failing("b", "/b", EMPTY), failing("c", "/a", other_source))) == 3
    tokens = [failing(each, "/token", {"name": f"kube-api-access-{each}", "projected": {}}) for each in "ab"]
    claims = [failing(each, "/a", claim_volume(each) | {"name": "data"}) for each in "ab"]
    assert reasons(*tokens) == reasons(*claims) == ["CannotStart"]


@pytest.mark.parametrize(
    ("key", "value", "source", "status"),
    [
        ("kubernetes.io/hostname", "gone", "local", "unhealthy"),
        ("kubernetes.io/hostname", "gone", "csi", "unhealthy"),
        ("kubernetes.io/hostname", "n", "local", "healthy"),
        ("kubernetes.io/hostname", "host-of-other", "local", "healthy"),
        ("topology.kubernetes.io/zone", "empty", "csi", "healthy"),
    ],
)
def test_a_claim_whose_node_has_left_is_unhealthy(key, value, source, status):
    term = {"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}
    spec = {source: {}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
    volume = stored("PersistentVolume", "v", spec, {"phase": "Bound"})
    claim = stored("PersistentVolumeClaim", "data", {"volumeName": "v"}, {"phase": "Bound"})
    api = FakeApi([volume, claim, node("other", {"kubernetes.io/hostname": "host-of-other"})])
    for diagnosis in (api.why(PERSISTENT_VOLUME_CLAIMS, "data"), api.why(PERSISTENT_VOLUMES, "v"), api.why()):
        assert diagnosis.status == status
        assert [each.reason for each in diagnosis.findings] == ["VolumeNodeMissing"] * (status == "unhealthy")


@pytest.mark.parametrize(("volume", "is_restorable"), [("pvc-0a", True), ("by-hand", False)])
def test_a_claim_that_names_a_deleted_volume_points_to_its_restore(volume, is_restorable):
    claim = stored("PersistentVolumeClaim", "data", {"volumeName": volume}, {"phase": "Pending"})
    (finding,) = FakeApi([claim]).why(PERSISTENT_VOLUME_CLAIMS, "data").findings
    assert ("`knarr volume restore data -n " in finding.hint) == is_restorable


def test_disk_pressure_names_the_namespace_and_the_claim():
    reported = conditions(["DiskPressure"], "", ["db"], "db/data (80% of the disk)")
    node = stored("Node", "full", status={"conditions": reported})
    node["metadata"]["annotations"] = {KEY: encode([Report("DiskPressure", {"namespaces": "db"})])}
    (finding,) = FakeApi([node]).why(NODES, "full").findings
    assert finding.evidence[0].endswith("share: db; the largest claims are db/data (80% of the disk)")
    assert "separate pod" in finding.hint
