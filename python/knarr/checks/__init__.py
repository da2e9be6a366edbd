"""`knarr check`: probes this host, and names each problem with its fix. No check changes a setting of the host.

A check is a function of the settings and the host that yields results. `select_checks` returns the checks that run
before a start. The `knarr check` command gets its full list of checks from status/sources.py.
"""

import os
import subprocess
from collections.abc import Callable, Iterable, Mapping

from knarr.agent import AgentError
from knarr.agent.host.requirements import require_root
from knarr.checks import eviction, heartbeat, kernel, network, ports, volumes
from knarr.checks.host import Host
from knarr.checks.result import Result, fatal, from_finding, warning
from knarr.client.errors import ApiError
from knarr.cluster.config import Config, load, saved_settings
from knarr.cluster.refusal import Refusal
from knarr.conventions.faults import FaultType, host_ref
from knarr.network.nft import NftError
lazy from knarr.checks import firewall, ipv6, pod_start, programs

Check = Callable[[Config, Host], Iterable[Result]]
CHECK_FAILED = FaultType("CheckFailed", "unknown")
_FAILURES = (OSError, ValueError, LookupError, subprocess.SubprocessError, ApiError, Refusal, NftError)


def check_root(_config: Config, _host: Host) -> Iterable[Result]:
    try:
        require_root()
    except AgentError as cause:
        yield fatal(cause.message, cause.hint)


def select_checks(config: Config, starting: bool) -> dict[str, Check]:
    """The checks for these settings, by name.

    With `starting`, the checks that the agent is about to run itself are left out. So are the checks for programs that
    the settings do not need.
    """
    always: dict[str, Check] = {
        "system": kernel.check_system,
        "address": network.check_node_address,
        **({"virtual": network.check_virtual_addresses} if config.has_virtual_addresses else {}),
        **({"volumes": volumes.check_volumes_disk} if config.volumes_dir else {}),
        **({"eviction": eviction.check_thresholds} if config.eviction_hard and config.real else {}),
        **({"heartbeat": heartbeat.check_grace_period} if heartbeat.has_shortened_grace(config) else {}),
        "resolver": network.check_resolver,
        "proxy": network.check_proxy,
        "ports": ports.check_role_ports,
    }
    if config.ipv6_node_ip or (config.real and os.geteuid() == 0 and (config.ipv6_cluster_cidr or not starting)):
        always["ipv6"] = ipv6.check_settings if starting else ipv6.check_cluster
    if not config.real:
        return always
    if os.geteuid() != 0:
        return {"user": check_root, **always, "cgroups": kernel.check_cgroups}
    return {
        **always,
        "runtime": programs.check_runtime,
        "runc": pod_start.check_runc,
        **({} if starting else {"runtime-files": pod_start.check_files, "pod-start": pod_start.check_last_trial}),
        "programs": programs.check_tools,
        **({} if starting and not config.volume_backup_dir else {"restic": programs.check_restic}),
        **({} if starting else {"rsync": programs.check_rsync}),
        "cni": programs.check_cni,
        "nesting": kernel.check_nesting,
        "modules": kernel.check_modules,
        "sysctls": kernel.check_sysctls,
        "cgroups": kernel.check_cgroups,
        **({} if starting else {"cgroup-driver": programs.check_cgroup_driver}),
        "nftables": programs.check_nftables,
        "routes": network.check_routes,
        "node-ports": ports.check_node_ports,
        "tunnel": ports.check_tunnel_port,
        "firewall": firewall.check_firewall,
    }


def run(config: Config, selected: Mapping[str, Check], starting: bool = False) -> list[tuple[str, Result]]:
    """The results of the checks, each with its check's name.

    A check that cannot be made counts as an error. If `starting`, it is only a warning, so the host still starts.
    """
    results: list[tuple[str, Result]] = []
    for name, check in selected.items():
        try:
            results.extend((name, each) for each in check(config, Host()) if not _is_known(each, results))
        except _FAILURES as cause:
            message = f"could not check {name}: {getattr(cause, 'message', cause)}"
            hint = "fix that, then run `knarr check`"
            failure = CHECK_FAILED.finding(host_ref(config.node_name), message, hint, fields={"check": name})
            results.append((name, warning(message, hint) if starting else from_finding(failure)))
    return results


def _is_known(result: Result, earlier: Iterable[tuple[str, Result]]) -> bool:
    """Whether an earlier check has found the same fault, as when the node reports a full disk too."""
    found = result.finding
    known = ((each.finding.reason, each.finding.message) for _, each in earlier if each.finding)
    return found is not None and (found.reason, found.message) in known


def _run_for_start(config: Config) -> list[tuple[str, Result]]:
    return run(config, select_checks(config, starting=True), starting=True)


def require_checks_pass(config: Config, say: Callable[[str], None]) -> None:
    """Report the problems before a start. Raises one Refusal with all problems that prevent the start.

    On a host that has run before, an error prevents the start only if it is fatal or is caused by a changed setting.
    A cluster that partly works is better than none.
    """
    results = _run_for_start(config)
    tolerated = []
    if saved_settings(config.data_dir) and any(result.status == "error" for _, result in results):
        before = load(config.data_dir)
        tolerated = results if before == config else _run_for_start(before)
    errors = []
    for name, result in results:
        if result.fatal or (result.status == "error" and (name, result) not in tolerated):
            errors.append(result)
        elif result.status != "ok":
            say(f"warning: {result.message}\n  fix: {result.fix}")
    if errors:
        raise Refusal("\n".join(each.message for each in errors), "\n".join(each.fix for each in errors))
