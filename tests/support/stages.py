"""Decides which stage of tests/run.sh runs a test, and in which order the files run.

Each entry is the beginning of test ids, relative to tests/. * stands for any text.
"""

import re
from pathlib import Path


def _read(name: str) -> list[str]:
    return [line for line in (Path(__file__).parents[1] / name).read_text().splitlines() if line and line[0] != "#"]


LONG = _read("long.txt")
SYSTEM = _read("system.txt")
# `quick` leaves these out. They search at random, run mypy, start many servers or wait.
SLOW = [
    "unit/load/test_isolation.py",
    "unit/load/test_run.py",
    "unit/load/test_verdict.py",
    "unit/*/test_odd_*.py",
    "unit/sdk/test_*.py",
    "unit/controllers/*/test_*_safety.py",
    "unit/controllers/test_large_objects.py",
    "unit/controllers/test_server.py",
    "tidy/test_types.py",
    "tidy/test_suite.py::test_every_script_and_benchmark_can_be_imported",
    "unit/agent/volumes/test_tokens.py::test_the_agent_renews_by_itself",
    "unit/apiserver/test_quota.py::test_history_is_compacted",
    "unit/client/test_http.py::test_a_follower_returns_as_soon_as",
    "unit/cluster/test_backups.py::test_a_kill_at_any_step",
    "unit/test_forked_commands.py",
    "unit/test_core_log.py::test_members_elections_and_an_outage",
]
# These test how knarr's processes start and end, so their `knarr up` is never forked.
REAL_STARTS = [
    "chaos/test_supervisor.py",
    "cluster/supervision/test_lifecycle.py",
    "cluster/supervision/test_lifecycle_hosts.py",
    "cluster/supervision/test_system*.py",
]
# These start first, so that all processes of pytest finish at about the same time.
LONGEST_FILES = [
    "cluster/hosts/test_recovery.py",
    "cluster/volumes/test_backups.py",
    "cluster/volumes/test_moves.py",
    "clients/test_own_kubectl.py",
    "clients/test_kubectl_pods.py",
    "cluster/supervision/test_lifecycle.py",
    "cluster/agent/test_agent.py",
    "chaos/test_etcd.py",
    "chaos/test_kills.py",
    "chaos/test_masters.py",
    "cluster/hosts/test_masters.py",
    "cluster/supervision/test_lifecycle_hosts.py",
    "clients/test_kubectl_api.py",
    "cluster/hosts/test_join.py",
    "cluster/hosts/test_join_hosts.py",
    "cluster/network/test_services_recording.py",
    "cluster/hosts/test_address_and_clock.py",
    "chaos/drill/test_drill.py",
    "chaos/accidents/test_accidents.py",
    "cluster/hosts/test_etcd.py",
    "cluster/hosts/test_node_life.py",
    "cluster/hosts/test_masters_lead.py",
    "cluster/network/test_pod_network.py",
    "cluster/supervision/test_status.py",
    "cluster/api/test_store_quota.py",
    "cluster/backup/test_backups.py",
    "cluster/test_soak.py",
    # The files of tests/api start at most a few clusters each, so most of them come last.
    "chaos/test_*.py",
    "clients/test_*.py",
    "cluster/*/test_*.py",
    "compatibility/test_*.py",
    "api/test_exchanges.py",
    "api/test_validation.py",
    "api/test_webhooks.py",
    *SLOW,
]


def _compile(entries: list[str]) -> re.Pattern[str]:
    """Returns a pattern with one group for each entry."""
    return re.compile("|".join(f"(tests/{'.*'.join(map(re.escape, entry.split('*')))})" for entry in entries))


_MARKERS = {"long": _compile(LONG), "system": _compile(SYSTEM), "slow": _compile(SLOW), "manual": _compile(["manual/"])}
_REAL_STARTS = _compile(REAL_STARTS)
_ORDER = _compile(LONGEST_FILES)


def markers(test_id: str) -> list[str]:
    return [marker for marker, pattern in _MARKERS.items() if pattern.match(test_id)]


def may_fork_up(test_id: str) -> bool:
    return not _REAL_STARTS.match(test_id)


def rank(test_id: str) -> int:
    match = _ORDER.match(test_id.partition("::")[0])
    return match.lastindex if match else len(LONGEST_FILES) + 1
