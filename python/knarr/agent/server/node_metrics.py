"""The node's own /metrics and /configz. The usage of its pods is in `metrics.py`."""

import collections
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from knarr.kits import process_metrics
from knarr.kits.api_level import KUBERNETES
from knarr.kits.prometheus import Family, Sample, gauge, render_text
from knarr.kits.text.gofmt import format_go_duration
from knarr.network.service_proxy import metrics as network
from knarr.settings.node_settings import parse_reserved

from .. import metrics as recorded
from ..config import AgentConfig
from ..node.machine import eviction_thresholds
from ..pods.table import PodTable
from ..runtime import ContainerState

_OWN_CERTIFICATES: Final = {"client": "agent", "server": "kubelet"}
_RENEWAL_ERRORS: Final = (
    "kubelet_certificate_manager_client_expiration_renew_errors",
    "kubelet_server_expiration_renew_errors",
)


def render(config: AgentConfig, table: PodTable, events_dropped: int, logs: Mapping[str, float]) -> str:
    """Render /metrics. logs: the log store's values, by series name with labels."""
    dropped = [Sample({}, events_dropped)]
    families = [
        process_metrics.build_info(process_metrics.version(KUBERNETES)),
        gauge("kubelet_node_name", "The node's name, as a label.", 1, node=config.node_name),
        Family("knarr_agent_events_dropped_total", "counter", "Events that were not sent.", dropped),
        *_pod_metrics(table),
        *_certificate_metrics(config),
        *(each.family() for each in (*recorded.ALL, *network.ALL)),
    ]
    return (
        render_text(families)
        + _render_log_store_metrics(logs)
        + process_metrics.client_metrics()
        + process_metrics.process_metrics()
    )


def _pod_metrics(table: PodTable) -> list[Family]:
    workers = table.all_workers()
    pods = sum(any(sandbox.ready for sandbox in worker.sandboxes.values()) for worker in workers)
    containers = sum(each.state is ContainerState.RUNNING for worker in workers for each in worker.containers.values())
    volumes: collections.Counter[tuple[str, str]] = collections.Counter()
    for worker in workers:
        for plugin, is_ready in worker.volume_states():
            volumes[plugin, "desired_state_of_world"] += 1
            volumes[plugin, "actual_state_of_world"] += is_ready
    samples = [Sample({"plugin_name": plugin, "state": state}, count) for (plugin, state), count in volumes.items()]
    return [
        gauge("kubelet_running_pods", "Pods with a running sandbox.", pods),
        gauge("kubelet_running_containers", "Running containers.", containers, container_state="running"),
        gauge("kubelet_desired_pods", "Pods that are bound to the node.", len(workers) + len(table.parked)),
        Family("volume_manager_total_volumes", "gauge", "Volumes that pods need, and those that are ready.", samples),
    ]


def _certificate_metrics(config: AgentConfig) -> list[Family]:
    if config.pki_dir is None:
        return []
    expiry = process_metrics.certificate_expiry(config.pki_dir)
    families = [process_metrics.certificates(expiry)]
    for use, name in _OWN_CERTIFICATES.items():
        if name in expiry:
            left = int(expiry[name] - time.time())
            families.append(gauge(f"kubelet_certificate_manager_{use}_ttl_seconds", "Time until it expires.", left))
    if config.renewal_failures is not None:
        samples = [Sample({}, _read_count(config.renewal_failures))]
        families += [Family(name, "counter", "Renewals that failed.", samples) for name in _RENEWAL_ERRORS]
    return families


def _read_count(file: Path) -> int:
    try:
        return int(file.read_text())
    except OSError, ValueError:
        return 0


def _render_log_store_metrics(values: Mapping[str, float]) -> str:
    by_name: dict[str, str] = collections.defaultdict(str)
    for series, value in values.items():
        by_name[series.partition("{")[0]] += f"{series} {value!r}\n"
    return "".join(
        f"# HELP {name} Of the node's log store.\n# TYPE {name} {'counter' if name.endswith('_total') else 'gauge'}\n"
        + lines
        for name, lines in by_name.items()
    )


def configz(config: AgentConfig, cgroup_driver: str) -> dict[str, Any]:
    """The settings that have a field in a KubeletConfiguration."""
    settings = {
        "address": config.bind,
        "port": config.port,
        "healthzPort": config.healthz_port,
        "clusterDomain": config.settings.cluster_domain,
        "clusterDNS": list(config.cluster_dns),
        "resolvConf": str(config.resolv_conf),
        "cgroupDriver": cgroup_driver,
        "maxPods": config.settings.max_pods,
        "podPidsLimit": config.settings.pod_max_pids or -1,
        "crashLoopBackOff": {
            "maxContainerRestartPeriod": format_go_duration(config.settings.max_container_restart_period)
        },
        "evictionHard": eviction_thresholds(config),
        "systemReserved": parse_reserved(config.settings.system_reserved),
        "allowedUnsafeSysctls": list(config.allowed_unsafe_sysctls),
        "containerLogMaxSize": str(config.log_max_bytes),
        "containerLogMaxFiles": config.log_max_files,
        "podLogsDir": str(config.logs_dir),
    }
    return {"kubeletconfig": settings}
