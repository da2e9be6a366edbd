"""Goal: `status`, `why`, the dashboard and the metrics say how old each volume's backup is, and which have none.
Method: a control plane in this process, with volumes that are annotated as a master does it."""

import json
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest
from knarr.apiserver import volume_metrics
from knarr.client.wire import finish
from knarr.cluster.api import admin_client
from knarr.cluster.config import Config
from knarr.kits.text.timestamps import format_time
from knarr.status import backup_risks, volume_status, volume_survey
from knarr.volumes.conventions.backups import DUE_ANNOTATION, EXCLUDED, PROVISIONED_BY, RESULT_ANNOTATION, BackupResult
from knarr.volumes.master.objects import CREATED

from tests.cluster.diagnosis.manifests import claim, deployment, item, mounting, pod
from tests.cluster.diagnosis.steps import create, explained, user_who_reads
from tests.support.polling import until
from tests.unit.dashboard.test_server import started

HOUR, DAY = 3600, 86400
NOW = int(time.time())
MADE = NOW - 20 * DAY
GOOD = BackupResult(time=format_time(MADE), id="a1", consistency="frozen")
FAILED = replace(GOOD, failed=format_time(NOW), error="the disk is full\x1b[2J", hint="free some space")
SOON, PAST = format_time(NOW + HOUR), format_time(NOW - 10 * DAY)
# The annotations of the volumes, by the namespace of their claim `data`.
VOLUMES = {
    "failing": {RESULT_ANNOTATION: FAILED.text(), DUE_ANNOTATION: SOON},
    "overdue": {RESULT_ANNOTATION: GOOD.text(), DUE_ANNOTATION: PAST},
    "none": {},
    "good": {RESULT_ANNOTATION: GOOD.text(), DUE_ANNOTATION: SOON},
    "excluded": {DUE_ANNOTATION: EXCLUDED},
    "foreign": {PROVISIONED_BY[0]: "example.com/disks", DUE_ANNOTATION: PAST},
}
MASTER = Config("/nonexistent", "a", "127.0.0.1")
USES_CLAIM = mounting({"persistentVolumeClaim": {"claimName": "data"}})


def volume(namespace, annotations):
    spec = {
        "capacity": {"storage": "1Gi"},
        "accessModes": ["ReadWriteOnce"],
        "hostPath": {"path": "/nonexistent"},
        "claimRef": {"namespace": namespace, "name": "data"},
    }
    metadata = {"annotations": dict([PROVISIONED_BY]) | annotations}
    return item("v1", "PersistentVolume", f"pv-{namespace}", spec, metadata)


@pytest.fixture(scope="module")
def client(knarr_cluster):
    client = knarr_cluster.client
    client.create(volume("unbound", VOLUMES["failing"]))
    for namespace, annotations in VOLUMES.items():
        create(client, namespace, volume(namespace, annotations), claim(""))
    for namespace in VOLUMES:
        client.wait("pvc/data", "jsonpath={.status.phase}=Bound", namespace=namespace, timeout=120)
    return client


@pytest.fixture
def status(client, monkeypatch):
    """Returns the text and the problem. `without`: the namespaces whose volumes the server does not list."""

    def read(config=MASTER, masters=(), without=()):
        def send(_config, request, **_options):
            return finish(request(client.http._http))

        monkeypatch.setattr(admin_client, "send_to_master", send)
        monkeypatch.setattr(volume_survey, "send_to_master", send)
        survey = volume_survey.VolumeSurvey(config)
        survey.volumes = [each for each in survey.volumes if each["metadata"]["name"][3:] not in without]
        found = json.loads(json.dumps(volume_status.status(config, masters, survey)))
        return [line[12:] for line in volume_status.lines(found)]

    return read


def test_status_lists_the_worst_volumes_first(status, monkeypatch):
    lines = status(replace(MASTER, volume_backup_dir="/backups"))
    assert lines == [
        "5 local (1 FAILING, 1 OVERDUE, 1 without a backup, 1 backed up, 1 excluded)",
        "failing/data: backed up 20d ago (pods frozen); FAILING: the disk is full\x1b[2J",
        "overdue/data: backed up 20d ago (pods frozen); OVERDUE by 10d",
        "none/data: no backup",
        "good/data: backed up 20d ago (pods frozen)",
        "excluded/data: no backup; excluded",
    ]
    monkeypatch.setattr(volume_status, "SHOWN_MAX", 2)
    assert status()[1:4] == [*lines[1:3], "and 3 more: see `knarr volume list`"]


def test_status_names_a_volume_whose_node_has_left(client, status):
    hostname = "kubernetes.io/hostname"
    term = {"matchExpressions": [{"key": hostname, "operator": "In", "values": ["lost"]}]}
    stranded = volume("stranded", VOLUMES["good"])
    stranded["spec"]["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
    create(client, "stranded", stranded, claim(""))
    try:
        client.wait("pvc/data", "jsonpath={.status.phase}=Bound", namespace="stranded", timeout=120)
        client.create({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n", "labels": {hostname: "lost"}}})
        assert "stranded/data: backed up 20d ago (pods frozen)" in status()
        client.delete("node/n")
        lines = status()
        assert lines[1] == "stranded/data: backed up 20d ago (pods frozen); its node lost has LEFT: see `knarr why -A`"
    finally:
        client.delete("pvc/data", namespace="stranded")
        client.delete("pv/pv-stranded")
        client.wait("pv/pv-stranded", "delete", timeout=120)


def test_status_says_that_backups_are_off(status):
    lines = status(without=("failing", "overdue"))
    assert "set `volume-backup-dir`" in lines[-1]
    assert status(without=VOLUMES.keys() - {"foreign"}) == []


@pytest.mark.parametrize(
    ("settings", "annotations", "running_seconds", "is_fault"),
    [
        ({}, {}, DAY, True),
        ({}, {}, 60, False),
        ({}, {DUE_ANNOTATION: EXCLUDED}, DAY, False),
        ({}, {DUE_ANNOTATION: SOON}, DAY, False),
        ({"volume_backup_dir": None}, {}, DAY, False),
        ({"volume_backup_schedule_cron": "none"}, {}, DAY, False),
    ],
)
def test_a_volume_that_the_schedule_has_missed_is_a_fault(
    monkeypatch, settings, annotations, running_seconds, is_fault
):
    monkeypatch.setattr(backup_risks, "role_process", lambda *_: SimpleNamespace(age_seconds=lambda: running_seconds))
    used = volume("shop", {CREATED: "true"} | annotations) | {"status": {"phase": "Bound"}}
    never_mounted = volume("idle", {}) | {"status": {"phase": "Bound"}}
    for each in (used, never_mounted):
        each["metadata"]["creationTimestamp"] = PAST
    config = replace(MASTER, **{"volume_backup_dir": "/backups"} | settings)
    survey = SimpleNamespace(
        config=config, is_ready_master=True, volumes=SimpleNamespace(volumes=[used, never_mounted])
    )
    found = [(each.reason, each.object.namespace) for each in backup_risks.unscheduled(survey)]
    assert found == ([("VolumeBackupNotScheduled", "shop")] if is_fault else [])


def test_status_names_the_masters_that_should_make_backups(client, status):
    targets = item("v1", "ConfigMap", "knarr-volume-backups", data={"b": "{}", "c": "{}"})
    client.create(targets, namespace="kube-system")
    try:
        down = {"name": "b", "problem": "refused"}
        assert "start b or c" in status(masters=[down])[-1]
        assert status(masters=[down, {"name": "c", "problem": ""}])[-1] == "excluded/data: no backup; excluded"
        assert "has left the cluster" in status(masters=[{"name": "d", "problem": ""}])[-1]
    finally:
        client.delete(targets, namespace="kube-system")


def test_status_fails_as_soon_as_the_master_that_backs_up_is_removed(client, monkeypatch):
    monkeypatch.setattr(volume_status, "_masters_that_back_up", lambda _: ["b"])

    def faults(masters, volumes, config=MASTER):
        monkeypatch.setattr(admin_client, "call", lambda *_, **__: {"masters": [{"name": name} for name in masters]})
        survey = SimpleNamespace(volumes=[client.get(f"pv/pv-{name}") for name in volumes])
        return volume_status.stopped_backups(config, survey)

    [fault] = faults(["a"], ["good"])
    assert "b has left the cluster" in fault.message and "volume-backup-dir" in fault.hint
    assert faults(["a", "b"], ["good"]) == []
    assert faults(["a"], ["none", "excluded"]) == []  # No backup is scheduled.
    restored_copy = replace(MASTER, volume_backup_schedule_cron="none")
    assert faults(["a"], ["good"], restored_copy) == []


@pytest.mark.parametrize(
    ("namespace", "reason", "note"),
    [
        ("failing", "BackupFailing", "backed up 20d ago (pods frozen)"),
        ("overdue", "BackupOverdue", "backed up 20d ago (pods frozen)"),
        ("none", "", "no backup; none is scheduled (see the setting volume-backup-dir)"),
        ("good", "", "backed up 20d ago (pods frozen)"),
        ("excluded", "", "no backup; it is excluded"),
    ],
)
def test_why_has_a_note_on_each_claim_and_a_finding_on_a_fault(client, namespace, reason, note):
    health = "unhealthy" if reason else "healthy"
    for target in ("pvc/data", None):
        assert explained(client, namespace, target, reason, status=health).notes == (f"claim data: {note}",)
    explained(client, namespace, f"pv/pv-{namespace}", reason, f"note: claim {namespace}/data: {note}", status=health)


def test_why_on_the_cluster_leaves_out_other_volumes(client):
    notes = client.why(namespace="*").to_dict()["notes"]
    assert [each.split()[1] for each in notes] == [f"{each}/data:" for each in VOLUMES if each != "foreign"]


def test_a_workload_with_a_failing_backup_gets_a_warning(client):
    client.apply([deployment(**USES_CLAIM), pod(name="solo", **USES_CLAIM)], namespace="failing")
    for target in ("deployment/web", "pod/solo"):
        texts = "the disk is full", "free some space", "note: claim data: backed up 20d ago"
        explained(client, "failing", target, "BackupFailing", *texts, status="healthy")


def test_a_user_who_cannot_read_volumes_gets_the_events(knarr_cluster, client):
    def record(reason, seconds_ago, message):
        about = {"kind": "PersistentVolumeClaim", "namespace": "good", "name": "data", "uid": uid}
        fields = {"reason": reason, "message": message, "lastTimestamp": format_time(NOW - seconds_ago)}
        client.create(item("v1", "Event", reason.lower(), involvedObject=about, **fields), namespace="good")

    uid = client.get("pvc/data", namespace="good").metadata.uid
    with user_who_reads(client, knarr_cluster.kubeconfig, "pods", "persistentvolumeclaims") as user:
        assert not explained(user, "good", "pvc/data", "", status="healthy").notes
    with user_who_reads(client, knarr_cluster.kubeconfig, "pods", "persistentvolumeclaims", "events") as user:
        record("BackupMade", 20 * DAY, "it is made")
        explained(user, "good", "pvc/data", "", "note: claim data: backed up 20d ago", status="healthy")
        record("BackupFailed", 0, "the hook failed")
        explained(user, "good", "pvc/data", "BackupFailing", "the hook failed", "backed up 20d ago")
        record("BackupIntervalNotMet", 0, 'knarr.dev/backup-every "often" is not a duration; to fix: use one')
        for every, is_reported in (("often", True), ("1h", False), (None, False)):
            client.patch("pvc/data", {"metadata": {"annotations": {"knarr.dev/backup-every": every}}}, namespace="good")
            assert ("is not a duration" in str(user.why("pvc/data", namespace="good"))) == is_reported


async def test_the_dashboard_has_a_column_a_card_and_the_problems(knarr_cluster, client):
    async def rows(resource, **params):
        table = await dashboard.get("table", resource=resource, **params)
        names = [each["name"] for each in table["columns"]]
        return "Backup" in names and {
            row["namespace"] or row["name"]: (row["cells"][names.index("Backup")], row["tones"].get("Backup"))
            for row in table["rows"]
        }

    async def problems():
        return (await dashboard.get("problems"))["value"]

    async with started(knarr_cluster) as dashboard:
        assert await until(lambda: rows("persistentvolumeclaims")) == {
            "failing": ("20d ago, failing", "bad"),
            "overdue": ("20d ago, overdue", "bad"),
            "none": ("none", None),
            "good": ("20d ago", None),
            "excluded": ("none, excluded", None),
            "foreign": ("", None),
        }
        assert await until(lambda: rows("persistentvolumes", filter="none,")) == {
            "pv-excluded": ("none, excluded", None)
        }
        page = await dashboard.get("object", resource="persistentvolumeclaims", namespace="failing", name="data")
        assert page["cards"][1]["title"] == "Backup" and "free some space" in json.dumps(page["cards"][1])
        assert {"BackupFailing", "BackupOverdue"} <= {each["reason"] for each in (await until(problems))["findings"]}


def test_the_metrics_have_each_claim_that_is_not_excluded(client, monkeypatch):
    monkeypatch.setattr(volume_metrics, "PAGE_SIZE", 2)
    lines = client.http.request("GET", "/metrics").decode().splitlines()
    expected = {"failing": (MADE, 1, 0), "overdue": (MADE, 0, 1), "none": (0, 0, 0), "good": (MADE, 0, 0)}
    assert {line for line in lines if line.startswith("knarr_volume_backup_")} == {
        f'knarr_volume_backup_{name}{{namespace="{namespace}",persistentvolumeclaim="data"}} {value}'
        for namespace, values in expected.items()
        for name, value in zip(("last_success_timestamp_seconds", "failing", "overdue"), values, strict=True)
    }
