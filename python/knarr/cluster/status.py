"""`knarr status`: gathers the state of this host, and names the problem that explains the others."""

from __future__ import annotations

import json
from typing import Any

from knarr.cluster import audit_status, backup_status, encryption, health, login_status, rotation_state, security_status
from knarr.cluster.config import Config
from knarr.cluster.health import JOIN_AGAIN, REJECTED, failing_tasks, get, node_conditions, why_not_ready
from knarr.cluster.pod_ranges import shortage
from knarr.cluster.refusal import Refusal
from knarr.cluster.renewal import listed
from knarr.cluster.supervisor import called, containerd_of, read_state
from knarr.kits.process import Process


def status(config: Config) -> dict[str, Any]:
    """Roles, pids, memory, addresses, members and health, as printed by `knarr status -o json`."""
    state = read_state(config)
    named = state.get("roles", {})
    entries = {"supervisor": state.get("supervisor"), **{role: named.get(role) for role in config.processes}}
    roles = {}
    for name, entry in entries.items():
        verb = "up" if name == "supervisor" else name
        process = Process.from_json(entry) or next(iter(called(verb, config.data_dir)), None)
        roles[name] = described(process, entry.get("restarts", 0) if entry else 0)
    if config.runtime == "cri" and config.cri is None:
        roles["containerd"] = described(containerd_of(config), 0)
    readyz, why = health.probe(config, "/readyz")
    ready = readyz == b"ok"
    members = json.loads(get(config, "/knarr/v1/members") or b"{}") if config.master else {}
    conditions = node_conditions(config) if ready else {}
    not_ready = why_not_ready(conditions) if ready else "the API server is not ready"
    problems = {"reason": not_ready, "failingTasks": failing_tasks(conditions)}
    node = {"name": config.node_name, "address": config.node_ip, "ready": not not_ready}
    return {
        "dataDir": config.data_dir,
        "server": config.server_url,
        "node": node | {key: text for key, text in problems.items() if text},
        "role": config.role,
        "kubeconfig": config.admin_kubeconfig if config.master else None,
        "ready": ready,
        **({"rejected": True} if why == REJECTED else {}),
        "roles": roles,
        "certificates": {each.name: f"{each.expires:%Y-%m-%dT%H:%M:%SZ}" for each in listed(config)},
        **({"keyRotation": rotation.stage} if (rotation := rotation_state.own(config.paths.pki)) else {}),
        "members": members.get("members", []),
        "cluster": {key: value for key, value in members.items() if key not in ("members", "etcd")},
        "store": {"url": config.store or "embedded", "members": members.get("etcd") or []},
        "audit": audit_status.backends(config),
        "encryption": json.loads(get(config, encryption.PATH) or b"{}") if config.master and ready else {},
        "security": security_status.compare(config, members.get("members", [])),
        "login": login_status.status(config),
        "backups": backup_status.status(config),
        "podRangeShortage": shortage(config) if config.master and ready else None,
    }


def problem(found: dict[str, Any]) -> Refusal | None:
    """The first problem in the result of `status`; it usually explains the others."""
    down = [name for name, role in found["roles"].items() if not role["running"]]
    logs = f"see {found['dataDir']}/logs"
    if len(down) == len(found["roles"]):
        return Refusal("nothing is running here", "start it with `knarr up`")
    if found.get("rejected"):
        return Refusal(REJECTED, JOIN_AGAIN)
    if down:
        return Refusal(f"{', '.join(down)} is not running", logs)
    sick = [each for each in found["store"]["members"] if not each["healthy"]]
    if sick:
        return Refusal(f"etcd at {sick[0]['address']}: {sick[0]['problem']}", "see the logs of that etcd")
    if found["members"] and found["cluster"]["standing"]["leader"] is None:
        hint = "start the other masters. Only if they are lost for good: `knarr recover --force-new-cluster`"
        return Refusal("no majority of the masters responds", hint)
    if not found["ready"]:
        return Refusal("the API server is not ready" if found["role"] == "master" else "no master responds", logs)
    node = found["node"]
    if not node["ready"]:
        return Refusal(f"node {node['name']} is not Ready: {node['reason']}", f"kubectl describe node {node['name']}")
    if "failingTasks" in node:
        return Refusal(f"node {node['name']} has failing tasks: {node['failingTasks']}", f"{logs}/agent.log")
    lost = [each["name"] for each in found["members"] if not each["heard"] and found["cluster"]["standing"]["leads"]]
    if lost:
        return Refusal(
            f"{', '.join(lost)} does not respond", "start it, or remove it with `knarr member remove` if it is lost"
        )
    return (
        security_status.problem(found["security"])
        or audit_status.problem(found["audit"])
        or encryption.status_problem(found["encryption"])
        or backup_status.problem(found["backups"])
        or login_status.problem(found["login"])
    )


def described(process: Process | None, restarts: int) -> dict[str, Any]:
    """One role as `knarr status` shows it."""
    return {
        "pid": process.pid if process else None,
        "running": process is not None,
        "memoryBytes": process.resident_bytes() if process else 0,
        "cpuSeconds": process.cpu_seconds() if process else 0.0,
        "restarts": restarts,
    }
