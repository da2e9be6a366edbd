"""The metrics of a server's store, Raft group, scheduler and aggregator, in Prometheus' text format."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from knarr import _core
from knarr.apiserver.aggregation import Aggregator
from knarr.apiserver.quota import SharedQuota
from knarr.kits.process_metrics import build_info
from knarr.kits.prometheus import Family, MetricType, Sample, gauge, render_text

_TOTALS: Final[tuple[tuple[str, str, MetricType, str], ...]] = (
    ("proposals", "knarr_store_proposals_total", "counter", "Commands proposed since start."),
    ("entries", "knarr_store_entries_total", "counter", "Log entries that hold these commands."),
    ("syncs", "knarr_store_syncs_total", "counter", "Syncs of the log."),
    ("snapshots", "knarr_store_snapshots_total", "counter", "Snapshots written since start."),
    ("log_bytes", "knarr_store_log_bytes", "gauge", "Bytes of log since the last snapshot."),
    ("audits", "knarr_store_audits_total", "counter", "Comparisons of the state in memory with its digest."),
    ("audit_failures", "knarr_store_audit_failures_total", "counter", "Comparisons that found damaged memory."),
)
_SIZES = (
    ("keys", "knarr_store_keys", "Keys with a live record."),
    ("live_bytes", "knarr_store_live_bytes", "Live records and their share of the index."),
    ("history_bytes", "knarr_store_history_bytes", "Superseded versions."),
    ("changes", "knarr_store_changes", "Changes in history."),
)
_QUOTA = (
    ("quota_bytes", "knarr_store_quota_bytes", "The quota of the store: the smallest value of all masters."),
    ("used_bytes", "knarr_store_quota_used_bytes", "What counts against the quota: live records except Events."),
    ("event_bytes", "knarr_store_event_bytes", "Live records of Events, which may take a quarter of the quota."),
)


def server_metrics(
    store: _core.Store,
    quota: SharedQuota,
    aggregator: Aggregator,
    scheduler: _core.Scheduler | None,
    version: Mapping[str, str],
) -> str:
    """Render the server's metrics. This works without a leader."""
    standing, stats, sizes = store.standing(), store.stats(), quota.describe()
    is_embedded = "log_bytes" in stats
    families = [
        build_info(version),
        gauge("knarr_leader", "Whether this master runs the scheduler and the controllers.", int(standing["leads"])),
        gauge("knarr_store_available", "Whether this master can read and write.", int(standing["serves"])),
        *(gauge(name, help_text, sizes[key]) for key, name, help_text in _QUOTA),
        *aggregator.metrics(),
    ]
    if is_embedded:
        families += raft_metrics(standing, store.members()[1])
    fsyncs = _core.fsync_metrics() if is_embedded else ""
    scheduling = "" if scheduler is None else scheduler.metrics()
    return render_text(families) + store_metrics(stats) + fsyncs + scheduling


def raft_metrics(standing: Mapping[str, Any], members: Sequence[Mapping[str, Any]]) -> list[Family]:
    """The Raft metrics. Only the leader hears from all members, so only it reports their state."""
    voters = sum(member["voter"] for member in members)
    roles = [Sample({"role": "voter"}, voters), Sample({"role": "learner"}, len(members) - voters)]
    known = [({"member": member["name"]}, member) for member in members if standing["leads"]]
    up = [Sample(labels, int(member["heard"])) for labels, member in known]
    lags = [Sample(labels, member["lag"]) for labels, member in known if member["lag"] is not None]
    return [
        gauge("knarr_raft_term", "The current term; each election raises it.", standing["term"]),
        Family("knarr_raft_members", "gauge", "Members of the group.", roles),
        Family("knarr_raft_member_up", "gauge", "Whether the leader has recently heard from a member.", up),
        Family("knarr_raft_member_lag_entries", "gauge", "Entries of the leader's log that a member lacks.", lags),
    ]


def store_metrics(stats: Mapping[str, Any]) -> str:
    """`Store.stats()` as text: totals since start, and sizes by key space."""
    # Omit the log's totals for an external store, which has no local log.
    totals = [
        Family(name, kind, help_text, [Sample({}, stats[key])])
        for key, name, kind, help_text in _TOTALS
        if key in stats
    ]
    spaces = {space: sizes for space, sizes in stats.items() if isinstance(sizes, Mapping)}
    sizes = [
        Family(name, "gauge", help_text, [Sample({"space": space}, sizes[key]) for space, sizes in spaces.items()])
        for key, name, help_text in _SIZES
    ]
    return render_text(totals + sizes)
