"""Each alert fires for its fault, and for no other. `tests/manual.sh monitoring` runs this.

usage: python -m tests.manual.monitoring.rules PROMTOOL

Method: `promtool test rules` with an hour of healthy series, of which each case replaces some.
"""

import json
import re
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

from knarr.cluster.supervision.supervisor import RENEWAL_RETRY_SECONDS, RENEWAL_SECONDS_MAX

RULES = Path(__file__).parents[3] / "deploy" / "monitoring" / "alerts.yaml"
API, NODE = 'job="apiserver"', 'job="kubelet", metrics_path="/metrics"'
GETS = f'apiserver_request_duration_seconds_bucket{{{API}, resource="pods", verb="GET"'


def on_masters(name: str, first: str, second: str) -> dict[str, str]:
    """A series of a claim's backups, as two masters report it."""
    return {f'knarr_volume_backup_{name}{{instance="{at}"}}': text for at, text in (("a", first), ("b", second))}


# A value, FIRST+STEP for one that changes each minute, or the values of all minutes.
HEALTHY = {
    f"up{{{API}}}": "1",
    f"up{{{NODE}}}": "1",
    "knarr_leader": "1",
    'knarr_raft_member_up{member="b"}': "1",
    'knarr_raft_member_lag_entries{member="b"}': "3",
    "knarr_raft_term": "9",
    "knarr_store_available": "1",
    'knarr_store_fsync_duration_seconds_bucket{le="0.512"}': "0+100",
    'knarr_store_fsync_duration_seconds_bucket{le="1.024"}': "0+100",
    'knarr_store_fsync_duration_seconds_bucket{le="+Inf"}': "0+100",
    'knarr_store_fsync_duration_seconds_bucket{le="0.256"}': "0+100",
    "knarr_store_quota_used_bytes": "70",
    "knarr_store_quota_bytes": "100",
    "knarr_store_filesystem_available_bytes": "50",
    "knarr_store_filesystem_size_bytes": "100",
    "knarr_store_audit_failures_total": "0",
    "knarr_backup_last_success_timestamp_seconds": "0",  # a new cluster
    "knarr_backup_overdue": "0",
    "knarr_backup_failing": "0",
    **on_masters("last_success_timestamp_seconds", "0", "0"),  # a new claim
    **on_masters("failing", "0", "0"),
    **on_masters("overdue", "0", "0"),
    f'apiserver_request_total{{{API}, code="200"}}': "0+100",
    f'apiserver_request_total{{{API}, code="500"}}': "0+1",
    f"apiserver_request_terminations_total{{{API}}}": "0+1",
    f'{GETS}, le="1"}}': "0+100",
    f'{GETS}, le="2"}}': "0+100",
    f'{GETS}, le="+Inf"}}': "0+100",
    'aggregator_unavailable_apiservice{name="v1.a"}': "0",
    "knarr_controllers_up": "1",
    f'workqueue_depth{{{API}, name="job"}}': "5",
    'scheduler_pending_pods{queue="unschedulable"}': "0",
    "kubelet_evictions": "4",
    "kubelet_volume_stats_available_bytes": "1000",
    "kubelet_volume_stats_capacity_bytes": "10000",
    "kubelet_volume_stats_inodes_free": "50",
    "kubelet_volume_stats_inodes": "100",
    "knarr_volume_used_bytes": "100",
    "knarr_volume_requested_bytes": "100",
    'knarr_certificate_expiration_timestamp_seconds{job="kubelet"}': "9000000",
    'knarr_certificate_expiration_timestamp_seconds{job="kubelet",name="ca"}': "9000000",
    "kubelet_server_expiration_renew_errors": "1",
    'apiserver_client_certificate_expiration_seconds_bucket{le="604800"}': "7",
}
MINUTES = range(61)
HUNG_RENEWALS = " ".join(str(int(60 * at // (RENEWAL_SECONDS_MAX + RENEWAL_RETRY_SECONDS))) for at in MINUTES)
FAULTS = [
    ("KnarrAPIServerDown", {f"up{{{API}}}": "0"}),
    (
        "KnarrMasterLost",
        {'knarr_raft_member_up{member="b"}': "0", 'knarr_raft_member_lag_entries{member="b"}': "99999"},
    ),
    ("KnarrStoreUnavailable", {"knarr_store_available": "0"}),
    ("KnarrFrequentElections", {"knarr_raft_term": "9+1"}),
    ("KnarrMasterLagging", {'knarr_raft_member_lag_entries{member="b"}': "99999"}),
    ("KnarrSlowDisk", {f'knarr_store_fsync_duration_seconds_bucket{{le="{le}"}}': "0+90" for le in (0.256, 0.512)}),
    ("KnarrStoreNearQuota", {"knarr_store_quota_used_bytes": "90"}),
    ("KnarrStoreDiskFillingUp", {"knarr_store_filesystem_available_bytes": "5"}),
    ("KnarrStoreMemoryDamaged", {"knarr_store_audit_failures_total": "1"}),
    ("KnarrBackupOverdue", {"knarr_backup_overdue": "1"}),
    ("KnarrBackupFailing", {"knarr_backup_failing": "1"}),
    ("KnarrAPIErrors", {f'apiserver_request_total{{{API}, code="500"}}': "0+10"}),
    ("KnarrAPIRequestsTerminated", {f"apiserver_request_terminations_total{{{API}}}": "0+10"}),
    ("KnarrAPISlow", {f'{GETS}, le="1"}}': "0+90"}),
    ("KnarrAggregatedAPIDown", {'aggregator_unavailable_apiservice{name="v1.a"}': "1"}),
    ("KnarrControllersDown", {"knarr_controllers_up": "0"}),
    ("KnarrControllerBacklog", {f'workqueue_depth{{{API}, name="job"}}': "500"}),
    ("KnarrPodsUnschedulable", {'scheduler_pending_pods{queue="unschedulable"}': "1"}),
    ("KnarrNodeDown", {f"up{{{NODE}}}": "0"}),
    ("KnarrPodsEvicted", {"kubelet_evictions": "0+1"}),
    ("KnarrVolumeFillingUp", {"kubelet_volume_stats_available_bytes": "100"}),
    ("KnarrVolumeFillingUp", {"kubelet_volume_stats_available_bytes": "1000-1"}),
    ("KnarrVolumeInodesFillingUp", {"kubelet_volume_stats_inodes_free": "1"}),
    ("KnarrVolumeBeyondRequest", {"knarr_volume_used_bytes": "101"}),
    ("KnarrVolumeBackupFailing", on_masters("failing", "1", "1")),
    ("KnarrVolumeBackupOverdue", on_masters("overdue", "1", "1")),
    ("KnarrCertificateExpiring", {'knarr_certificate_expiration_timestamp_seconds{job="kubelet"}': "0"}),
    ("KnarrCAExpiring", {'knarr_certificate_expiration_timestamp_seconds{job="kubelet",name="ca"}': str(80 * 86400)}),
    ("KnarrCertificateRenewalFailing", {"kubelet_server_expiration_renew_errors": "0+1"}),
    ("KnarrCertificateRenewalFailing", {"kubelet_server_expiration_renew_errors": HUNG_RENEWALS}),
    ("KnarrClientCertificateExpiring", {'apiserver_client_certificate_expiration_seconds_bucket{le="604800"}': "0+1"}),
]
HARMLESS = [
    {},
    {"kubelet_volume_stats_inodes_free": "0", "kubelet_volume_stats_inodes": "0"},
    {"kubelet_server_expiration_renew_errors": " ".join(str(int(at > 20)) for at in MINUTES)},
    on_masters("failing", "0", "1") | on_masters("overdue", "1", "0"),  # a master that is cut off
]
WITHOUT_BACKUP = "KnarrVolumeWithoutBackup"
# The times of a claim's last backup in each half hour, and whether it lacks one after 25 hours.
AFTER_A_DAY = [
    (("0x50", "0x50"), True),
    (("0x20 _x8 0x21", "0x20"), True),
    (("0x24 9x25", "0x50"), False),
    (("_x10 0x40", "_x10 0x40"), False),
]


def values(text: str) -> str:
    return text if " " in text else f"{text}+0x60" if text.isdigit() else f"{text}x60"


def case(alert: str | None, changed: dict[str, str]) -> dict[str, object]:
    """An alert must fire all through the last ten minutes. Without one, none may ever have fired."""
    assert changed.keys() <= HEALTHY.keys(), changed
    series = [{"series": name, "values": values(text)} for name, text in (HEALTHY | changed).items()]
    firing = 'ALERTS{alertstate="firing"}' if alert else 'count_over_time(ALERTS{alertstate="firing"}[1h])'
    expected = [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else []
    checks = [
        {"expr": f"count by (alertname) ({firing})", "eval_time": f"{at}m", "exp_samples": expected}
        for at in MINUTES[-10:]
    ]
    return {"name": alert or "healthy", "interval": "1m", "input_series": series, "promql_expr_test": checks}


def case_of_a_day(times: tuple[str, str], fires: bool) -> dict[str, object]:
    changed = on_masters("last_success_timestamp_seconds", *times)
    series = [{"series": name, "values": text} for name, text in changed.items()]
    firing = f'count(ALERTS{{alertname="{WITHOUT_BACKUP}"}})'
    check = {"expr": firing, "eval_time": "25h", "exp_samples": [{"labels": "{}", "value": 1}] if fires else []}
    return {"name": WITHOUT_BACKUP, "interval": "30m", "input_series": series, "promql_expr_test": [check]}


def main(promtool: str) -> None:
    tested = Counter([WITHOUT_BACKUP, *(alert for alert, _ in FAULTS)])
    assert not Counter(re.findall(r"alert: (\w+)", RULES.read_text())) - tested
    cases = [*(case(None, changed) for changed in HARMLESS), *(case(alert, changed) for alert, changed in FAULTS)]
    cases += [case_of_a_day(times, fires) for times, fires in AFTER_A_DAY]
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        json.dump({"rule_files": [str(RULES)], "tests": cases}, file)
        file.flush()
        subprocess.run([promtool, "test", "rules", file.name], check=True)


if __name__ == "__main__":
    main(sys.argv[1])
