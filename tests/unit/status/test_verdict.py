"""Goal: `knarr status` lists every fault, and gives no all-clear for what it could not read. With --all it covers all
hosts and applications, and fails only for what lasts.
Method: the whole command runs on the healthy master of conftest.py, after one change each."""

import json
import time
from base64 import b64encode
from unittest.mock import AsyncMock, Mock

import pytest
from click.testing import CliRunner
from knarr.cli.verbs import down
from knarr.client.errors import ConnectionFailed
from knarr.client.resources import NODES, PERSISTENT_VOLUME_CLAIMS, PODS, SECRETS
from knarr.cluster import encryption
from knarr.cluster.refusal import Refusal
from knarr.conventions import node_reports, planned_stops
from knarr.conventions.faults import VERDICT_PATH, FaultType, ObjectRef, host_ref
from knarr.diagnosis import Diagnosis
from knarr.diagnosis.containers import Container
from knarr.kits.text.timestamps import format_time
from knarr.settings.registration import CONTROL_PLANE
from knarr.status import history_status
from knarr.volumes.conventions.directories import DIRECTORIES_ANNOTATION, DirectoryReport, format_reports
from knarr.volumes.disk.local_volumes import LocalVolumes

from tests.support.memory_api import api_error, condition

NO_FAULTS = {"findings": [], "unchecked": []}


def add_master(host, name, **metadata):
    api = host.add_member(name)
    api.responses[VERDICT_PATH] = NO_FAULTS
    host.api.put(NODES, name, metadata=metadata, status={"conditions": [condition("Ready")]})
    return api


def whole(host):
    """The exit code, each fault as `SEVERITY REASON NAME`, and what was not checked."""
    result = host.invoke("--all", "-o", "json")
    report = json.loads(result.output)
    faults = [f"{each['severity']} {each['reason']} {each['object']['name']}" for each in report["faults"]]
    return result.exit_code, faults, report["unchecked"]


def test_an_old_fault_hides_no_new_one(host):
    host.api.responses[history_status.PATH] = {"enabled": True, "problem": "no space"}
    host.set_conditions(condition("MemoryPressure"), condition("PIDPressure"))
    assert [each["reason"] for each in host.report()["faults"]] == ["MemoryPressure", "PIDPressure", "HistoryFailing"]
    assert [line.partition(":")[0] for line in host.problem().splitlines()] == ["error", "hint"] * 3


def test_a_slow_disk_of_the_store_fails_the_verdict(host):
    host.cluster["slow_sync_seconds"] = 4.5
    assert whole(host) == (1, ["error StoreDiskSlow m1"], [])


def test_a_fault_that_another_explains_is_left_out(host):
    host.state["roles"]["server"]["pid"] = None
    del host.servers["192.0.2.1:6443"]
    report = host.report()
    assert [each["reason"] for each in report["faults"]] == ["NotRunning"]
    assert report["unchecked"] == ["all that needs the API, which is not ready"]


@pytest.mark.parametrize(
    ("error", "output"),
    [(api_error(500), ""), (api_error(429), "-o json"), (api_error(503), "-o json"), (ConnectionFailed("cut"), "")],
    ids=repr,
)
@pytest.mark.parametrize("scope", ["", "--all"])
def test_no_failed_request_ends_in_an_all_clear(host, monkeypatch, tmp_path, scope, error, output):
    """Each request fails in turn, on a master that has most features in use."""
    flags = f"{scope} {output}".split()
    add_master(host, "m2")
    add_master(host, "m3")
    host.api.put(PERSISTENT_VOLUME_CLAIMS, "data", "a", spec={}, status={"phase": "Bound"})
    host.api.responses |= {
        "/knarr/v1/audit": {"backends": []},
        "/knarr/v1/login": {"providers": []},
        encryption.PATH: {"enabled": False, "finished": True, "masters": []},
    }
    host.configure(manifests_dir=str(tmp_path / "manifests"), load_balancer_pool=("192.0.2.200",))
    requests = []
    failing = None

    def intercept(api):
        call = api.call

        async def call_or_fail(method, path, *rest, **options):
            requests.append(path)
            if len(requests) - 1 == failing:
                raise error
            return await call(method, path, *rest, **options)

        monkeypatch.setattr(api, "call", call_or_fail)

    for api in host.servers.values():
        intercept(api)
    result = host.invoke(*flags)
    assert result.exit_code == 0, result.output
    assert len(requests) > 20
    for failing in range(len(requests)):
        requests.clear()
        result = host.invoke(*flags)
        assert result.exit_code == 1, requests[failing]


def test_a_failed_read_is_named(host):
    host.api.failures["persistentvolumeclaims"] = api_error(429, "too many requests")
    text, problem = host.run()
    assert "\nnot checked the volumes: too many requests" in text
    assert problem.startswith("error: could not check the volumes: too many requests\nhint: try again")


def test_the_whole_verdict_needs_a_master(host):
    host.become_node()
    assert "run it on a master" in host.run("--all")[1]


def test_the_whole_verdict_has_the_faults_of_other_nodes_and_each_only_once(host):
    host.set_conditions(condition("MemoryPressure"))
    host.api.put(NODES, "n2", status={"conditions": [condition("Ready", "Unknown")]})
    assert whole(host) == (1, ["error MemoryPressure m1", "error NodeNotReady n2"], [])
    assert host.invoke("--all").output.startswith("The cluster: 2 problems\n")


def test_the_printed_findings_include_those_of_each_namespace():
    fault = FaultType("Broken")
    crowd = [fault.finding(ObjectRef("v1", "Pod", "team", f"p{number}"), "it is broken") for number in range(40)]
    own = fault.finding(ObjectRef("v1", "Pod", "shop", "db"), "the database is broken")
    parts = {"subject": None, "namespace": "", "status": "unhealthy", "summary": "", "checked": {}, "unchecked": ()}
    text = str(Diagnosis(findings=(*crowd, own), **parts))
    assert "the database is broken" in text and "and 16 more" in text


def test_down_needs_consent_to_end_a_pod_whose_directory_is_gone(host, monkeypatch):
    stops = []
    host.configure(runtime="cri")
    host.save_state()
    monkeypatch.setattr(down, "saved_settings", lambda _: True)
    monkeypatch.setattr(down, "load", lambda _: host.config)
    monkeypatch.setattr(down.lifecycle, "warn_of_lost_majority", lambda *_: False)
    monkeypatch.setattr(down.lifecycle, "down", lambda *_: stops.append("stopped"))

    def stop(pod, *flags):
        reports = format_reports({"pvc-1": DirectoryReport("absent", "/volumes/pvc-1", pod)})
        host.api.put(NODES, "m1", metadata={"annotations": {DIRECTORIES_ANNOTATION: reports}})
        return CliRunner().invoke(down.command, ["--data-dir", host.config.data_dir, *flags]).exception

    assert "pod db-0 may hold the only copy" in stop("db-0").message and not stops
    assert stop("db-0", "--yes") is stop("") is None and len(stops) == 2

    monkeypatch.setattr("knarr.status.open_files.call", Mock(side_effect=Refusal("no master responds")))
    assert stop("db-0") is None and len(stops) == 3
    records = LocalVolumes(host.config.paths.data_dir).records
    records.mkdir()
    (records / "pvc-1.json").write_text("{}")
    assert "the directory of the volume pvc-1 is gone" in stop("db-0").message and len(stops) == 3


def test_the_whole_verdict_keeps_the_notes_of_why(host, monkeypatch):
    async def diagnose_all(_http):
        parts = {"subject": None, "namespace": "", "status": "healthy", "summary": "", "checked": {}, "unchecked": ()}
        return Diagnosis(findings=(), notes=("only some nodes were asked",), **parts)

    monkeypatch.setattr("knarr.diagnosis.run.diagnose_all", diagnose_all)
    result = host.invoke("--all")
    assert result.exit_code == 0 and "note: only some nodes were asked" in result.output


def test_a_change_in_progress_does_not_fail_the_whole_verdict(host):
    metadata = {"creationTimestamp": format_time(time.time())}
    host.api.put(PODS, "new", "a", metadata=metadata, spec={"containers": []}, status={"phase": "Pending"})
    code, faults, unchecked = whole(host)
    assert (code, [each.split()[0] for each in faults], unchecked) == (0, ["progressing"], [])


def test_the_whole_verdict_has_what_only_another_master_sees(host):
    second = add_master(host, "m2")
    add_master(host, "m3")
    assert whole(host) == (0, [], [])
    finding = FaultType("ClusterBackupFailing").finding(host_ref("m2"), "the last backup failed", "mount its disk")
    second.responses[VERDICT_PATH] = {"findings": [finding.to_dict()], "unchecked": ["the history: refused"]}
    assert whole(host) == (1, ["error ClusterBackupFailing m2"], ["on m2, the history: refused"])
    assert "error: on m2: the last backup failed\n" in host.invoke("--all").output
    assert not host.problem()


@pytest.mark.parametrize(
    ("stopped_seconds_ago", "code", "severity"),
    [(None, 1, "error"), (100, 0, "progressing"), (400, 1, "error"), (-4000, 1, "error")],
)
def test_a_master_that_was_stopped_on_purpose_is_excused_for_a_while(host, stopped_seconds_ago, code, severity):
    add_master(host, "m2")
    add_master(host, "m3")
    mark = stopped_seconds_ago and format_time(time.time() - stopped_seconds_ago)
    host.api.put(NODES, "m3", metadata={"annotations": {planned_stops.STOPPED_AT: mark}})
    host.api.put(NODES, "m3", status={"conditions": [condition("Ready", "Unknown")]})
    host.cluster["members"][2]["heard"] = False
    del host.servers["192.0.2.3:6443"]
    assert whole(host) == (code, [f"{severity} MasterDown m3", f"{severity} NodeNotReady m3"], [])
    assert "master m3 is down" in host.problem()


@pytest.mark.parametrize(
    ("joined_seconds_ago", "heartbeat_seconds_ago", "severity"),
    [
        (100, None, "progressing"),
        (100, 9000, "progressing"),  # It replaces a lost master.
        (100, 50, "error"),  # It has started, and failed since.
        (400, None, "error"),
        (-4000, None, "error"),
    ],
)
def test_a_joining_master_has_time_for_its_first_start(host, joined_seconds_ago, heartbeat_seconds_ago, severity):
    add_master(host, "m2")
    host.add_member("m3", heard=False)
    del host.servers["192.0.2.3:6443"]
    joined = str(int(time.time() - joined_seconds_ago))
    host.api.put(SECRETS, "knarr-host-m3", "kube-system", data={"valid-from": b64encode(joined.encode()).decode()})
    expected = [f"{severity} MasterDown m3"]
    if heartbeat_seconds_ago:
        ready = condition("Ready", "Unknown") | {"lastHeartbeatTime": format_time(time.time() - heartbeat_seconds_ago)}
        host.api.put(NODES, "m3", status={"conditions": [ready]})
        expected.append(f"{severity} NodeNotReady m3")
    assert whole(host) == (int(severity == "error"), expected, [])


@pytest.mark.parametrize(
    ("is_planned", "expected"),
    [(True, (0, ["progressing MasterDown m3"], [])), (False, (1, ["error MasterDown m3"], []))],
)
def test_a_master_that_ends_while_it_is_asked_is_down_and_not_unchecked(host, is_planned, expected):
    def end():
        del host.servers["192.0.2.3:6443"]
        raise api_error(503)

    add_master(host, "m2")
    mark = format_time(time.time()) if is_planned else None
    add_master(host, "m3", annotations={planned_stops.STOPPED_AT: mark}).responses[VERDICT_PATH] = end
    assert whole(host) == expected


@pytest.mark.parametrize(
    ("running_seconds", "unready_seconds", "severity"),
    [
        ([60], 60, "progressing"),
        ([100], 100, "error"),
        ([60], 5, "error"),
        ([60, 100], 100, "error"),
        ([100, 60], 100, "error"),
    ],
)
def test_a_new_container_has_time_to_boot(host, monkeypatch, running_seconds, unready_seconds, severity):
    def ago(seconds):
        return format_time(time.time() - seconds)

    monkeypatch.setattr(Container, "add_log", AsyncMock())
    probe = {"tcpSocket": {"port": 80}, "periodSeconds": 10, "failureThreshold": 3}
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": "u", "controller": True}
    for number, seconds in enumerate(running_seconds):
        status = {
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": ago(unready_seconds)}],
            "containerStatuses": [{"name": "c", "restartCount": 0, "state": {"running": {"startedAt": ago(seconds)}}}],
        }
        spec = {"nodeName": "m1", "restartPolicy": "Always"}
        spec["containers"] = [{"name": "c", "image": "web", "readinessProbe": probe}]
        metadata = {"ownerReferences": [owner]}
        host.api.put(PODS, f"web-{number}", "shop", metadata=metadata, spec=spec, status=status)
    assert whole(host) == (int(severity == "error"), [f"{severity} ProbeFailed web"], [])


@pytest.mark.parametrize(
    ("name", "expected"),
    [("m3", ["progressing MasterDown m3", "progressing NodeNotReady m3"]), ("n1", ["progressing NodeNotReady n1"])],
)
def test_a_stopped_host_that_comes_back_during_the_verdict_is_excused(host, name, expected):
    def come_back():
        host.api.put(NODES, name, metadata={"annotations": {planned_stops.STOPPED_AT: None}})
        host.api.put(NODES, name, status={"conditions": [condition("Ready")]})
        return NO_FAULTS

    add_master(host, "m2").responses[VERDICT_PATH] = come_back  # The other masters are asked last.
    add_master(host, "m3", labels={CONTROL_PLANE: ""})
    host.api.put(NODES, name, metadata={"annotations": {planned_stops.STOPPED_AT: format_time(time.time())}})
    host.api.put(NODES, name, status={"conditions": [condition("Ready", "Unknown")]})
    if name == "m3":
        del host.servers["192.0.2.3:6443"]
    assert whole(host) == (0, expected, [])


def test_a_planned_stop_does_not_excuse_another_host(host):
    for name, mark in (("n2", format_time(time.time())), ("n3", None)):
        metadata = {"annotations": {planned_stops.STOPPED_AT: mark}}
        host.api.put(NODES, name, metadata=metadata, status={"conditions": [condition("Ready", "Unknown")]})
    assert whole(host) == (1, ["error NodeNotReady n3", "progressing NodeNotReady n2"], [])


@pytest.mark.parametrize(("joined_seconds_ago", "code", "severity"), [(30, 0, "progressing"), (200, 1, "error")])
def test_two_masters_are_a_fault_unless_the_third_may_be_on_its_way(host, joined_seconds_ago, code, severity):
    host.api.put(NODES, "m1", metadata={"creationTimestamp": format_time(time.time() - 9000)})
    add_master(host, "m2", creationTimestamp=format_time(time.time() - joined_seconds_ago))
    assert whole(host) == (code, [f"{severity} TooFewMasters cluster"], [])
    assert "with two masters" in host.lines("warning")[0] and not host.problem()


def test_without_a_majority_the_applications_are_unchecked(host):
    add_master(host, "m2")
    host.cluster["standing"] |= {"leader": None, "leads": False}
    host.api.responses["/readyz"] = api_error(503, "no leader")
    assert whole(host) == (1, ["error NoMajority cluster"], ["all that needs the API, which is not ready"])


@pytest.mark.parametrize("flags", [(), ("--all",)])
@pytest.mark.parametrize("ready", ["False", "Unknown"])
def test_only_the_hints_for_other_hosts_lead_to_their_status(host, flags, ready):
    annotations = {"knarr.dev/volumes": "/v", node_reports.KEY: '[{"code": "FanStopped"}]'}
    status = {"conditions": [condition("Ready", ready), condition("TasksFailing")]}
    for name in ("m1", "worker"):
        host.api.put(NODES, name, metadata={"annotations": annotations}, status=status)
    faults = json.loads(host.invoke(*flags, "-o", "json").output)["faults"]
    assert "NodeNotReady" in [each["reason"] for each in faults if each["object"]["name"] == "m1"]
    assert {each["object"]["name"] for each in faults if "knarr status" in each["hint"]} == (
        {"worker"} if flags else set()
    )
