"""The controllers, one file each, and `runtime`, which runs them.

Knows: the client protocol and views. Does not know: the store, HTTP, the agent. Each controller is the CONTROLLER of
its module: what it reads, which changes trigger it, what it writes, and a pure `reconcile(views, key, now) -> Plan`.
"""

from __future__ import annotations

from collections.abc import Iterable
from importlib import import_module
from typing import TYPE_CHECKING

from knarr._released import accepts_legacy_signature

if TYPE_CHECKING:
    from knarr.controllers.runtime.declare import Controller

NAMES = (
    "attach_detach",
    "bootstrap_signer",
    "certificate_signing",
    "clusterrole_aggregation",
    "cronjob",
    "daemonset",
    "deployment",
    "disruption",
    "dns_endpoints",
    "endpoints",
    "endpointslice",
    "endpointslice_mirroring",
    "ephemeral_volume",
    "flow_schema",
    "garbage_collector",
    "horizontal_pod_autoscaler",
    "ip_addresses",
    "job",
    "job_orphans",
    "local_path",
    "namespace",
    "node_lifecycle",
    "persistentvolume_binder",
    "pod_garbage_collector",
    "pv_protection",
    "pvc_protection",
    "replicaset",
    "replicationcontroller",
    "root_ca",
    "service_cidrs",
    "service_lb",
    "serviceaccount",
    "serviceaccount_token",
    "stale_disruption",
    "statefulset",
    "taint_eviction",
    "ttl_after_finished",
    "vac_protection",
)

__all__ = ["NAMES", "load"]


def _load_names(names: Iterable[str] | None = None) -> list[Controller]:
    return load(names)


@accepts_legacy_signature(_load_names)
def load(chosen: Iterable[str | Controller] | None = None) -> list[Controller]:
    """The declarations of these controllers (None: all). Controllers that are not knarr's own are given as
    declarations. Raises ValueError for an unknown name."""
    found: list[Controller] = []
    for each in NAMES if chosen is None else chosen:
        if not isinstance(each, str):
            found.append(each)
        elif each in NAMES:
            found.append(import_module(f"{__name__}.{each}").CONTROLLER)
        else:
            raise ValueError(f"no such controller: {each}; the controllers are {', '.join(NAMES)}")
    return found
