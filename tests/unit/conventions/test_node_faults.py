"""Goal: what an agent reports comes back as findings, all at once, and only while it is current. Method: the agent's
side writes into a Node, and `node_findings` reads it."""

import re
import time

import pytest
from knarr.agent.node import fault_reports
from knarr.agent.node.fault_reports import FaultReports
from knarr.agent.node.status import conditions
from knarr.conventions import node_faults
from knarr.conventions.faults import FaultType
from knarr.conventions.node_faults import DISK_FULL, DNS_UPSTREAM_DOWN, node_findings
from knarr.conventions.node_reports import KEY, reports_of

FULL = {"path": "/mnt/volumes", "holds": "volumes-dir"}
DISK_FACTS = (["db", "web"], "db/data (37% of the disk)", "2 GiB")
TASKS = {"type": "TasksFailing", "status": "True", "reason": "TaskFailed", "message": "registries: line 3; a: b"}


def node_with(reports=None, entries=None, **annotations):
    node = {
        "metadata": {"name": "n", "annotations": annotations},
        "status": {"conditions": entries or conditions((), "")},
    }
    if reports:
        write(reports, node)
    return node


def write(reports, node):
    patch = reports.metadata_patch(node)
    for field, entries in patch.items():
        merged = node["metadata"].get(field, {}) | entries
        node["metadata"][field] = {key: value for key, value in merged.items() if value}
    return bool(patch)


def reporting(*faults):
    reports = FaultReports(lambda: None)
    for fault, fields in faults:
        reports.report(fault, [fields])
    return reports


def reasons(node):
    return [each.reason for each in node_findings(node, 0)]


def test_all_faults_of_a_node_show_until_it_goes_silent():
    reports = reporting((DISK_FULL, FULL), (DNS_UPSTREAM_DOWN, {"servers": "192.0.2.53", "file": "/etc/resolv.conf"}))
    node = node_with(reports, [TASKS, *conditions(["MemoryPressure"], "it is starting")])
    assert reasons(node) == ["NodeNotReady", "MemoryPressure", "TasksFailing", "DiskFull", "DnsUpstreamDown"]
    full = node_findings(node, 0)[3]
    assert (full.message, full.fields) == ("node n has a disk that is full, at /mnt/volumes", FULL)
    node["status"]["conditions"][-1]["status"] = "Unknown"
    assert reasons(node) == ["NodeNotReady"]


@pytest.mark.parametrize("severity", ["error", "warning"])
def test_a_code_of_a_newer_agent_shows_with_its_severity_and_fields(severity):
    (finding,) = node_findings(node_with(reporting((FaultType("FanStopped", severity), {"fan": "2"}))), 0)
    assert (finding.reason, finding.severity, finding.evidence) == ("FanStopped", severity, ("fan: 2",))


@pytest.mark.parametrize("text", ["{", "7", '{"a": 1}', "[7]", "[{}]", '[{"code": "X", "fields": 1}]'])
def test_a_damaged_annotation_is_no_all_clear_and_the_agent_replaces_it(text):
    node = node_with(**{KEY: text})
    assert reasons(node) == ["NodeReportDamaged"]
    assert write(reporting(), node) and reasons(node) == []


def test_the_node_is_written_only_when_a_report_changes():
    changes = []
    reports = FaultReports(lambda: changes.append(None))
    node = node_with()
    for instances, is_change in (([], False), ([FULL], True), ([FULL], False), ([], True)):
        changes.clear()
        reports.report(DISK_FULL, instances)
        assert bool(changes) == write(reports, node) == is_change
        assert (KEY in node["metadata"].get("labels", {})) == bool(instances)


def test_a_restart_ends_a_fault_only_once_its_probe_has_passed_or_stays_silent(monkeypatch):
    node = node_with(reporting((DISK_FULL, FULL), (DNS_UPSTREAM_DOWN, {}), (node_faults.FORWARDING_DROPPED, {})))
    since = reports_of(node)[0].since
    monkeypatch.setattr(fault_reports, "format_time", lambda _: "later")
    restarted = reporting()
    assert not write(restarted, node)
    restarted.report(DISK_FULL, [FULL])
    restarted.report(DNS_UPSTREAM_DOWN, [])
    write(restarted, node)
    assert reasons(node) == ["DiskFull", "ForwardingDropped"] and reports_of(node)[0].since == since
    later = time.monotonic() + fault_reports.INHERITED_SECONDS + 1
    monkeypatch.setattr(time, "monotonic", lambda: later)
    write(restarted, node)
    assert reasons(node) == ["DiskFull"]


@pytest.mark.parametrize("pressures", [(), ("DiskPressure",)])
def test_the_facts_of_conditions_come_from_fields(pressures):
    entries = [TASKS, *conditions(pressures, "", *DISK_FACTS)]
    reports = reporting()
    reports.describe_conditions(bool(pressures), *DISK_FACTS, ["registries", "sweeper"])
    new = node_with(reports, [each | {"message": "reworded"} for each in entries])
    facts = {"namespaces": "db, web", "largestClaims": "db/data (37% of the disk)", "unusedImages": "2 GiB"}
    assert node_faults.disk_facts(new) == facts
    assert sorted(reasons(new)) == [*(pressures or ["NamespaceBeyondShare"]), "TasksFailing"]
    assert node_faults.failing_task_names(new) == ["registries", "sweeper"]


def test_the_hint_for_a_silent_node_leads_to_its_status_before_its_removal():
    node = node_with(entries=[{"type": "Ready", "status": "Unknown"}], **{"knarr.dev/volumes": "/volumes"})
    (finding,) = node_findings(node, 0)
    assert re.search("`knarr status` on it .* the master's address.*knarr host remove n$", finding.hint)


def test_the_hint_for_a_silent_node_with_volumes_restores_them():
    annotations = {"knarr.dev/volumes": "/volumes", "knarr.dev/created-volumes": "pvc-1"}
    (finding,) = node_findings(node_with(entries=[{"type": "Ready", "status": "Unknown"}], **annotations), 0)
    assert finding.hint.endswith("knarr host remove n --restore")
