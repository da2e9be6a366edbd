"""Goal: `knarr status` has the faults of volumes that `why -A` has, and neither hides a read that failed.
Method: objects in memory, as agents and tasks write them."""

import json

import pytest
from knarr.client.errors import ApiError
from knarr.client.resources import CONFIG_MAPS, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from knarr.client.wire import finish
from knarr.cluster.refusal import Refusal
from knarr.diagnosis import diagnose, diagnose_all
from knarr.status import claim_status, forgotten_volumes, master_status, volume_status
from knarr.status.volume_survey import VolumeSurvey
from knarr.volumes.conventions import tasks as volume_tasks
from knarr.volumes.conventions.backups import DUE_ANNOTATION, PROVISIONED_BY, RESULT_ANNOTATION
from knarr.volumes.conventions.directories import DIRECTORIES_ANNOTATION, LEFT_BEHIND_ANNOTATION

from tests.support.memory_api import api_error, condition

PAST = "2020-01-01T00:00:00Z"
SCHEDULED = {"annotations": {"volume.kubernetes.io/selected-node": "m1"}}


def add_node(host, name, annotations, **ready):
    metadata = {"labels": {"kubernetes.io/hostname": name}, "annotations": annotations}
    host.api.put(NODES, name, metadata=metadata, spec={}, status={"conditions": [condition("Ready") | ready]})


def add_claim(host, name, node="m1", annotations=None, **metadata):
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
    spec = {"local": {}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
    spec["claimRef"] = {"namespace": "db", "name": name}
    own = {"annotations": dict([PROVISIONED_BY]) | (annotations or {})}
    bound = {"phase": "Bound"}
    host.api.put(PERSISTENT_VOLUMES, f"pvc-{name}", metadata=own, spec=spec, status=bound)
    spec = {"volumeName": f"pvc-{name}"}
    host.api.put(PERSISTENT_VOLUME_CLAIMS, name, "db", metadata=metadata, spec=spec, status=bound)


def add_pod(host, claim):
    container = {"name": "c", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": claim}}
    spec = {"nodeName": "m1", "containers": [container], "volumes": [volume], "restartPolicy": "Always"}
    host.api.put(PODS, claim, "db", spec=spec, status={"phase": "Running", "conditions": [condition("Ready")]})


@pytest.fixture
def faulty(host):
    host.api.page_size = 2
    host.configure(volume_backup_dir="/backups")
    add_node(host, "m1", {DIRECTORIES_ANNOTATION: json.dumps({"pvc-missing": {"state": "absent"}})})
    marks = {"unconfirmed.knarr.dev/pvc-diverged": "db/diverged", "unconfirmed.knarr.dev/pvc-old": "db/held"}
    add_node(host, "back", marks | {DIRECTORIES_ANNOTATION: '{"pvc-diverged": {"state": "present", "written": 9}}'})
    add_node(host, "down", {}, status="Unknown", lastTransitionTime=PAST)
    add_claim(host, "good")
    add_claim(host, "missing")
    add_claim(host, "left", "removed")
    add_claim(host, "down", "down")
    add_claim(host, "diverged", annotations={LEFT_BEHIND_ANNOTATION: '{"back": 8}'})
    add_claim(host, "failing", annotations={RESULT_ANNOTATION: '{"error": "full"}'})
    add_claim(host, "late", annotations={DUE_ANNOTATION: PAST})
    add_claim(host, "deleted", deletionTimestamp=PAST, finalizers=["kubernetes.io/pvc-protection"])
    add_pod(host, "deleted")
    host.api.put(PERSISTENT_VOLUME_CLAIMS, "held", "db", metadata=SCHEDULED, spec={}, status={"phase": "Pending"})
    task = volume_tasks.new_task({"operation": "restore", "claims": ["db/absent"]})
    task["data"]["state"] = json.dumps({"phase": "failed", "error": "no disk", "ended": 1})
    host.api.put(CONFIG_MAPS, task["metadata"]["name"], "kube-system", metadata=task["metadata"], data=task["data"])
    return host


def test_status_has_each_fault_as_why_has_it(faulty):
    found = claim_status.faults(VolumeSurvey(faulty.config))
    assert found[0].reason == "Finalizer"
    assert {(each.reason, each.object.name, each.severity) for each in found} == {
        ("Finalizer", "deleted", "error"),
        ("VolumeMissing", "missing", "error"),
        ("VolumeNodeMissing", "pvc-left", "error"),
        ("VolumeNodeNotReady", "pvc-down", "error"),
        ("VolumeDiverged", "diverged", "error"),
        ("VolumeRestoreFailed", "absent", "error"),
        ("BackupFailing", "failing", "error"),
        ("BackupOverdue", "late", "error"),
        ("EarlierVolumeFound", "held", "error"),
        ("ForgottenVolume", "back", "warning"),
    }
    of_why = [(each.reason, each.object, each.hint) for each in finish(diagnose_all(faulty.api)).findings]
    assert [of_why.count((each.reason, each.object, each.hint)) for each in found] == [1] * len(found)


def test_a_missing_directory_explains_only_its_own_failed_backup(faulty):
    add_claim(faulty, "missing", annotations={RESULT_ANNOTATION: '{"error": "it is missing"}'})
    failed = [each for each in claim_status.faults(VolumeSurvey(faulty.config)) if each.reason == "BackupFailing"]
    assert {each.object.name: each.explained_by for each in failed} == {"missing": ("VolumeMissing",), "failing": ()}


def test_why_on_a_running_pod_names_its_missing_directory(faulty):
    add_pod(faulty, "missing")
    diagnosis = finish(diagnose(faulty.api, PODS, "missing", "db"))
    assert (diagnosis.status, diagnosis.findings[0].reason) == ("unhealthy", "VolumeMissing")


def test_one_survey_reads_each_list_once(faulty):
    faulty.api.page_size = 100
    survey = VolumeSurvey(faulty.config)
    assert claim_status.faults(survey) and claim_status.status(survey)
    assert volume_status.status(faulty.config, [], survey) and forgotten_volumes.status(survey)
    assert len(faulty.api.requests) == len(set(faulty.api.requests))


@pytest.mark.parametrize("plural", ["persistentvolumes", "persistentvolumeclaims", "nodes", "configmaps", "pods"])
def test_a_failed_read_raises(faulty, plural):
    faulty.api.failures[f"/{plural}$"] = api_error(500, "broken")
    with pytest.raises((ApiError, Refusal), match="broken"):
        claim_status.faults(VolumeSurvey(faulty.config))


@pytest.mark.parametrize("path", ["persistentvolumes/", "nodes$", "configmaps$"])
@pytest.mark.parametrize(("code", "status"), [(403, "healthy"), (500, "unknown")])
def test_why_reports_a_failed_read_of_volumes_unless_it_is_forbidden(faulty, path, code, status):
    faulty.api.failures[path] = api_error(code, "broken")
    assert finish(diagnose(faulty.api, PERSISTENT_VOLUME_CLAIMS, "good", "db")).status == status


def test_why_reports_a_forbidden_list_once_another_check_needs_it(faulty):
    faulty.api.failures["nodes$"] = api_error(403, "no")
    faulty.api.put(PODS, "waits", "db", spec={"containers": []}, status={"phase": "Pending"})
    assert any("may not list nodes" in each for each in finish(diagnose_all(faulty.api)).unchecked)


@pytest.mark.parametrize(("spec", "is_held"), [(None, False), ({}, True), ({"volumeName": "pvc-new"}, False)])
def test_a_forgotten_directory_is_an_error_while_it_holds_a_claim(host, spec, is_held):
    add_node(host, "m1", {"unconfirmed.knarr.dev/pvc-old": "db/data"})
    if spec is not None:
        host.api.put(PERSISTENT_VOLUME_CLAIMS, "data", "db", metadata=SCHEDULED, spec=spec)
    listed = {"name": "pvc-old", "node": "m1", "namespace": "db", "claim": "data", "holdsClaim": is_held}
    assert forgotten_volumes.status(VolumeSurvey(host.config)) == [listed]
    errors = [each.hint for each in claim_status.faults(VolumeSurvey(host.config)) if each.severity == "error"]
    assert ["restore data -n db --from pvc-old" in hint for hint in errors] == [True] * is_held
    host.api.put(PERSISTENT_VOLUMES, "pvc-old", spec={})
    assert forgotten_volumes.status(VolumeSurvey(host.config)) == []


@pytest.mark.parametrize(("masters", "reasons"), [(["m1"], ["VolumeBackupsStopped"]), (["m1", "m2"], [])])
def test_backups_have_stopped_once_their_master_has_left(host, masters, reasons):
    host.configure(volume_backup_schedule_cron="0 * * * *")
    add_node(host, "m1", {})
    add_claim(host, "data", annotations={DUE_ANNOTATION: "2999-01-01T00:00:00Z"})
    host.api.put(CONFIG_MAPS, "knarr-volume-backups", "kube-system", data={"m2": "{}"})
    host.api.responses[master_status.PATH] = {
        "masters": [{"name": name, "address": "192.0.2.1:6443"} for name in masters]
    }
    assert [each["reason"] for each in host.report()["faults"]] == reasons
