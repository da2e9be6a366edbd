"""knarr status: shows the processes of this host and their health."""

from __future__ import annotations

import json
import sys
from typing import Any

import click

from knarr.cli import options
from knarr.cli.colors import highlight
from knarr.cluster import encryption
from knarr.cluster.api.admin_client import STOPPING
from knarr.cluster.config import load
from knarr.cluster.hosts.membership import expects_heartbeats
from knarr.cluster.pki.rotation_state import RETIRED
from knarr.cluster.settings import store_quota
from knarr.cluster.status import (
    address_status,
    audit_status,
    backup_status,
    claim_status,
    counts,
    expiry_status,
    forgotten_volumes,
    host_status,
    ingress_status,
    login_status,
    manifest_status,
    parts_status,
    security_status,
    volume_status,
)


@click.command()
@options.data_dir
@options.json_output
def command(data_dir: str | None, output: str | None) -> None:
    """Show health, version, processes, masters, nodes and pods.

    If something is down or failing, the exit code is 1, and a hint says what to do."""
    found = host_status.status(load(data_dir))
    click.echo(json.dumps(found, indent=1) if output == "json" else highlight(format_status(found), sys.stdout))
    problem = host_status.problem(found)
    if problem is not None:
        raise problem


def format_status(found: dict[str, Any]) -> str:
    node = found["node"]
    lines = [f"{'ROLE':<12} {'PID':>8} {'MEMORY':>9} {'RESTARTS':>8}"]
    for name, role in found["roles"].items():
        memory = f"{role['memoryBytes'] / (1 << 20):.0f} MiB"
        lines.append(f"{name:<12} {role['pid'] or '-':>8} {memory:>9} {role['restarts']:>8}")
    lines += [
        "",
        f"server      {found['server']} ({'ready' if found['ready'] else 'not ready'})",
        *([f"why         {found['why']}"] if "why" in found else []),
        *master_lines(found),
        *(_unready_master_line(each) for each in found["masters"] if each["problem"]),
        *address_status.lines(found.get("virtualAddresses", [])),
        *etcd_lines(found),
        *store_quota.lines(found["cluster"]),
        *audit_status.lines(found["audit"]),
        *security_status.lines(found["security"]),
        *encryption.status_lines(found["encryption"]),
        *login_status.lines(found["login"]),
        *manifest_status.lines(found.get("manifests", {})),
        *ingress_status.lines(found.get("ingress", {})),
        *backup_status.lines(found["backups"]),
        *volume_status.lines(found.get("volumeBackups", {})),
        f"node        {node['name']} at {node['address']} ({'Ready' if node['ready'] else 'NotReady'})",
        *([f"failing     {node['failingTasks']}"] if "failingTasks" in node else []),
        *forgotten_volumes.lines(found["forgottenVolumes"]),
        *parts_status.lines(found["parts"]),
        *([f"warning     {found['volumesDisk']['message']}"] if found.get("volumesDisk") else []),
        *claim_status.lines(found.get("deletedClaims", [])),
        *counts.lines(found["counts"], found["role"]),
        *pod_range_lines(found),
        *([f"kubeconfig  {found['kubeconfig']}"] if found["kubeconfig"] else []),
        *(f"certificate {name} expires {ends[:10]}" for ends, name in first_expiry(found)),
        *expiry_status.lines(found.get("expiring", [])),
        *rotation_lines(found.get("keyRotation", RETIRED)),
        *version_lines(found),
        f"data        {found['dataDir']}",
    ]
    return "\n".join(lines)


def version_lines(found: dict[str, Any]) -> list[str]:
    """The installed build, and the processes that still run another one."""
    lines = [f"version     {found['version']}"]
    for name, role in found["roles"].items():
        if role.get("version", found["version"]) != found["version"]:
            lines.append(f"            {name}: {role['version'] or '0.3 or earlier'}, until it restarts")
    return lines


def rotation_lines(stage: str) -> list[str]:
    """A reminder while the old keys are still valid."""
    return [] if stage == RETIRED else [f"keys        rotation at the stage {stage}: see `knarr keys status`"]


def first_expiry(found: dict[str, Any]) -> list[tuple[str, str]]:
    """The expiry date and name of the certificate that expires first; empty if there is none."""
    return sorted((ends, name) for name, ends in found["certificates"].items())[:1]


def pod_range_lines(found: dict[str, Any]) -> list[str]:
    """A warning if few ranges are left for new nodes."""
    if not (shortage := found.get("podRangeShortage")):
        return []
    use = "{taken} of {capacity} node ranges for pods are taken".format_map(shortage)
    return [f"warning     {use}; make room for more nodes with `knarr ranges add CIDR`"]


def etcd_lines(found: dict[str, Any]) -> list[str]:
    """Status lines for the members of an external etcd."""
    lines: list[str] = []
    for each in found["store"]["members"]:
        role = "leader" if each["leads"] else "follower"
        health = "healthy" if each["healthy"] else "unhealthy"
        if each["version"]:  # etcd may show the details only to its role root
            health = f"{each['version']}, {role}, {each['bytes'] / (1 << 20):.0f} MiB"
        problem = f": {each['problem']}" if each["problem"] else ""
        lines.append(f"{'' if lines else 'etcd':<12}{each['address']} ({health}){problem}")
    return lines


def master_lines(found: dict[str, Any]) -> list[str]:
    """Status lines for the masters; empty if there is only one."""
    members, cluster = found["members"], found["cluster"]
    if len(members) < 2:
        return []
    standing, size = cluster["standing"], cluster["live_bytes"] / (1 << 20)
    lines = [f"masters     {len(members)}, term {standing['term']}, {size:.0f} MiB"]
    for each in members:
        role = "leader" if each["leads"] else "voter" if each["voter"] else "learner"
        # A new leader counts its whole log as a voter's lag until that voter responds.
        lags = each["lag"] and each["heard"] and (not each["voter"] or each["lag"] < standing["applied"])
        behind = f", {each['lag']} entries behind" if lags else ""
        silent = "" if each["heard"] or not expects_heartbeats(standing, each) else ", not responding"
        lines.append(f"            {each['name']} at {each['address']} ({role}{behind}{silent})")
    return lines


def _unready_master_line(master: dict[str, str]) -> str:
    state = "stopping" if master["problem"] == STOPPING else "down"
    return f"{state:12}master {master['name']} at {master['address']}"
