"""knarr status: shows the processes of this host and their health."""

import json
import sys
from typing import TYPE_CHECKING

import click

from knarr.checks.volumes import absent_disk_findings
from knarr.cli import options
from knarr.cli.client_setup import use_utf8_output
from knarr.cli.colors import highlight
from knarr.cluster import encryption
from knarr.cluster.api.admin_client import STOPPING, require_master
from knarr.cluster.config import load
from knarr.cluster.hosts.membership import expects_heartbeats
from knarr.cluster.pki.rotation_state import RETIRED
from knarr.cluster.pod_ranges import shortage_findings
from knarr.cluster.settings import store_quota
from knarr.kits.text.printing import echo, join_lines, print_data
from knarr.status import (
    address_status,
    audit_status,
    backup_risks,
    backup_status,
    claim_status,
    counts,
    expiry_status,
    forgotten_volumes,
    history_status,
    host_status,
    ingress_status,
    ipv6_status,
    login_status,
    manifest_status,
    master_status,
    parts_status,
    security_status,
    upgrade_status,
    volume_status,
)
from knarr.status.findings import CLUSTER
from knarr.status.sources import Scope
from knarr.status.survey import Survey
from knarr.status.verdict import judge
lazy from knarr.diagnosis.report import Diagnosis

if TYPE_CHECKING:
    from knarr.status.document import Master, Status


@click.command()
@options.data_dir
@options.json_output
@click.option("--all", "whole", is_flag=True, help="On a master: list the faults of all hosts and all applications.")
def command(data_dir: str | None, output: str | None, whole: bool) -> None:
    """Show health, version, processes, masters, nodes and pods.

    If a part of knarr is down or failing, or something could not be read, the exit code is 1, and a hint says what to
    do. With --all, it is 1 only for what lasts: not for a rollout or a planned restart."""
    config = load(data_dir)
    if whole:
        require_master(config)
    survey = Survey(config)
    # Build the report first, so that the verdict includes any reads that fail while it is built.
    report = host_status.describe(survey) if output == "json" or not whole else None
    verdict = judge(survey, Scope.ALL if whole else Scope.STATUS)
    if report is None:
        use_utf8_output()
        echo(str(verdict), painter=highlight)
    elif output == "json":
        print_data(json.dumps(host_status.to_json(report, verdict), indent=1))
    else:
        echo(format_status(survey, report, verdict), painter=highlight)
    if whole:
        sys.exit(0 if verdict.status in ("healthy", "progressing") else 1)
    if error := host_status.problem(verdict):
        raise error


def format_status(survey: Survey, report: Status, verdict: Diagnosis) -> str:
    node = report["node"]
    lines = [f"{'ROLE':<12} {'PID':>8} {'MEMORY':>9} {'RESTARTS':>8}"]
    for name, role in report["roles"].items():
        memory = f"{role['memoryBytes'] / (1 << 20):.0f} MiB"
        lines.append(f"{name:<12} {role['pid'] or '-':>8} {memory:>9} {role['restarts']:>8}")
    lines += [
        "",
        f"server      {report['server']} ({'ready' if report['ready'] else 'not ready'})",
        *([f"why         {survey.why_not_ready}"] if survey.why_not_ready else []),
        *master_lines(report),
        *two_masters_lines(report),
        *(_unready_master_line(each) for each in report["masters"] if each["problem"]),
        *address_status.lines(report["virtualAddresses"]),
        *etcd_lines(report),
        *store_quota.lines(report["cluster"], is_on_etcd=report["store"]["url"] != "embedded"),
        *audit_status.lines(report["audit"]),
        *history_status.lines(report["history"]),
        *security_status.lines(report["security"]),
        *encryption.status_lines(report["encryption"]),
        *login_status.lines(report["login"]),
        *login_status.warning_lines(verdict.findings),
        *manifest_status.lines(report["manifests"]),
        *ingress_status.lines(report["ingress"]),
        *backup_status.lines(report["backups"]),
        *volume_status.lines(report["volumeBackups"]),
        *backup_risks.lines(verdict.findings),
        f"node        {node['name']} at {node['address']} ({'Ready' if node['ready'] else 'NotReady'})",
        *([f"failing     {node['failingTasks']}"] if "failingTasks" in node else []),
        *forgotten_volumes.lines(report["forgottenVolumes"]),
        *parts_status.lines(report["parts"]),
        *(f"warning     {each.message}" for each in absent_disk_findings(survey.config)),
        *claim_status.lines(survey.deleted_claims),
        *counts.lines(report["counts"], report["role"]),
        *pod_range_lines(report),
        *ipv6_status.lines(report["ipv6"]),
        *([f"kubeconfig  {report['kubeconfig']}"] if report["kubeconfig"] else []),
        *(f"certificate {name} expires {ends[:10]}" for ends, name in first_expiry(report)),
        *expiry_status.lines([*survey.host_expiries, *survey.cluster_expiries]),
        *rotation_lines(report.get("keyRotation") or RETIRED),
        *version_lines(report),
        *upgrade_status.lines(report["cluster"].get("upgrade")),
        f"data        {report['dataDir']}",
        *(f"not checked {each}" for each in verdict.unchecked),
    ]
    return join_lines(lines)


def version_lines(report: Status) -> list[str]:
    """Status lines for the installed version, and for each process that still runs a different version."""
    lines = [f"version     {report['version']}"]
    for name, role in report["roles"].items():
        if "version" in role and role["version"] != report["version"]:
            lines.append(f"            {name}: {role['version'] or 'unknown'}, until it restarts")
    return lines


def rotation_lines(stage: str) -> list[str]:
    """A reminder while the old keys are still valid."""
    return [] if stage == RETIRED else [f"keys        rotation at the stage {stage}: see `knarr keys status`"]


def first_expiry(report: Status) -> list[tuple[str, str]]:
    """The expiry date and name of the certificate that expires first; empty if there is none."""
    return sorted((ends, name) for name, ends in report["certificates"].items())[:1]


def pod_range_lines(report: Status) -> list[str]:
    """A warning if few ranges are left for new nodes."""
    findings = shortage_findings(report["podRangeShortage"], CLUSTER)
    return [f"warning     {each.message}; {each.hint}" for each in findings]


def etcd_lines(report: Status) -> list[str]:
    """Status lines for the members of an external etcd."""
    lines: list[str] = []
    for each in report["store"]["members"]:
        role = "leader" if each["leads"] else "follower"
        health = "healthy" if each["healthy"] else "unhealthy"
        if each["version"]:  # etcd may show these details only to users with its `root` role.
            health = f"{each['version']}, {role}, {each['bytes'] / (1 << 20):.0f} MiB"
        problem = f": {each['problem']}" if each["problem"] else ""
        lines.append(f"{'' if lines else 'etcd':<12}{each['address']} ({health}){problem}")
    return lines


def master_lines(report: Status) -> list[str]:
    """Status lines for the masters; empty if there is only one."""
    members = report["members"]
    cluster = report["cluster"]
    if len(members) < 2:
        return []
    standing = cluster["standing"]
    size = cluster["live_bytes"] / (1 << 20)
    lines = [f"masters     {len(members)}, term {standing['term']}, {size:.0f} MiB"]
    for each in members:
        role = "leader" if each["leads"] else "voter" if each["voter"] else "learner"
        # Until a voter responds, a new leader reports the full log length as that voter's lag. Hide that false lag.
        lags = each["lag"] and each["heard"] and (not each["voter"] or each["lag"] < standing["applied"])
        behind = f", {each['lag']} entries behind" if lags else ""
        silent = "" if each["heard"] or not expects_heartbeats(standing, each) else ", not responding"
        lines.append(f"            {each['name']} at {each['address']} ({role}{behind}{silent})")
    return lines


def two_masters_lines(report: Status) -> list[str]:
    if not master_status.has_two_voters(report["members"], is_on_etcd=report["store"]["url"] != "embedded"):
        return []
    return [f"warning     {master_status.TWO_MASTERS}; {master_status.ADD_MASTER}"]


def _unready_master_line(master: Master) -> str:
    state = "stopping" if master["problem"] == STOPPING else "down"
    return f"{state:12}master {master['name']} at {master['address']}"
