"""The list of all sources of faults, shared by `knarr status`, `knarr check`, the dashboard and notifications.

`knarr why` works on any cluster, with a kubeconfig alone. Its findings form a single source here, `_objects`.
"""

import gc
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from enum import Flag, auto
from typing import Final, NamedTuple

from knarr.checks import Check, select_checks
from knarr.checks.directories import check_directories, directory_findings
from knarr.checks.node import check_running_node
from knarr.cluster.api.admin_client import send_to_master
from knarr.cluster.config import Config
from knarr.cluster.pod_ranges import shortage_findings
from knarr.conventions.faults import MAY_BE_BOOTING, Finding, is_lasting
from knarr.conventions.node_faults import PODS_UNREACHABLE, node_findings
from knarr.kits.objects import name_of
from knarr.status import (
    address_status,
    audit_status,
    backup_risks,
    backup_status,
    claim_status,
    counts,
    delivery_status,
    expiry_status,
    history_status,
    host_faults,
    ingress_status,
    ipv6_status,
    login_status,
    manifest_status,
    master_status,
    other_masters,
    parts_status,
    security_status,
    volume_status,
)
from knarr.status.findings import CLUSTER
from knarr.status.survey import VOLUMES, Survey
lazy from knarr.diagnosis import diagnose_all

_LIST_SECONDS_MAX: Final = 30.0  # for each request of `why`
#: The raised GC threshold. At Python's default, a third of the CPU time goes to GC. One page of a pod list has fewer
#: Python objects than this threshold. It has no reference cycles either, so it needs no GC.
_ALLOCATIONS_BETWEEN_COLLECTIONS: Final = 200_000


class Scope(Flag):
    """The command or program that asks for faults."""

    STATUS = auto()  # `knarr status`
    ALL = auto()  # `knarr status --all`
    PEER = auto()  # another master's `knarr status --all`, asking for faults that only this host can see
    CHECK = auto()  # `knarr check`


Find = Callable[[Survey], Iterable[Finding]]


class Source(NamedTuple):
    """A source of faults.

    subject: its name in the list of what was "not checked".
    checks: its checks for `knarr check`, by name. They take only the settings, because the host may be stopped.
    covered_by: for a source that `knarr status --all` skips, the sources that report the same faults in its place.
    """

    subject: str
    scopes: Scope
    find: Find = lambda _: ()
    checks: Callable[[Config], Mapping[str, Check]] = lambda _: {}
    covered_by: tuple[Find, ...] = ()


def _nodes(survey: Survey) -> Iterator[Finding]:
    """All faults of this host's Node, plus other Nodes' reports of unreachable pods, which concern every host."""
    if not survey.is_ready:
        return
    now = time.time()
    yield from node_findings(survey.node, now) if survey.node else ()
    for node in survey.reporting_nodes:
        if name_of(node) != survey.host.name:
            yield from (each for each in node_findings(node, now) if each.reason == PODS_UNREACHABLE.code)


def _volumes(survey: Survey) -> Iterable[Finding]:
    return claim_status.faults(survey.volumes) if survey.is_ready_master else ()


def _stopped_backups(survey: Survey) -> Iterable[Finding]:
    return volume_status.stopped_backups(survey.config, survey.volumes) if survey.is_ready_master else ()


def _objects(survey: Survey) -> Iterator[Finding]:
    """All that `knarr why -A` finds."""
    if not survey.is_ready_master:
        return
    # Changing the global threshold is safe, because each whole verdict runs in a process of its own.
    gc.set_threshold(_ALLOCATIONS_BETWEEN_COLLECTIONS)
    diagnosis = send_to_master(survey.config, diagnose_all, seconds=_LIST_SECONDS_MAX)
    survey.unchecked += diagnosis.unchecked
    survey.checked = diagnosis.checked
    survey.notes = diagnosis.notes
    for finding in diagnosis.findings:
        is_early = MAY_BE_BOOTING in finding.fields and is_lasting(finding)
        yield replace(finding, severity="progressing") if is_early else finding


def _history(survey: Survey) -> Iterable[Finding]:
    return history_status.faults(survey.history, survey.config.data_dir, survey.host)


def _too_few_masters(survey: Survey) -> Iterable[Finding]:
    return master_status.too_few_masters(survey.config, survey.members) if survey.is_ready else ()


_HOST: Final = Scope.STATUS | Scope.ALL | Scope.PEER
_CLUSTER: Final = Scope.STATUS | Scope.ALL
#: Causes come before their effects. Where two sources report the same fault, the first counts.
SOURCES: Final = (
    Source(  # These checks only predict failures. `knarr status` reports actual start and probe failures instead.
        "what this host needs to start",
        Scope.CHECK,
        checks=lambda config: select_checks(config, starting=False),
        covered_by=(host_faults.root_causes, _objects),
    ),
    Source(
        "this host's directories",
        _HOST | Scope.CHECK,
        lambda survey: directory_findings(survey.config),
        checks=lambda _: {"disks": check_directories},
    ),
    Source("this host's address, clock and files", _HOST, host_faults.root_causes),
    Source("this host's processes", _HOST, host_faults.processes),
    Source("the API", _HOST, host_faults.api),
    Source("this host's Node", _HOST, host_faults.deleted_node),
    # Volume faults come early, so that the user sees them first. Fixing another fault may stop a pod, and a deleted
    # claim lasts only as long as its pod.
    Source(VOLUMES, Scope.STATUS, _volumes, covered_by=(_objects,)),
    Source("the store", _CLUSTER, host_faults.store),
    Source("the store's disk", _HOST, host_faults.slow_disk),
    Source(
        "the nodes",
        Scope.STATUS | Scope.CHECK,
        _nodes,
        checks=lambda _: {"node": check_running_node},
        covered_by=(_objects,),
    ),
    Source(
        "the other masters", _CLUSTER, lambda survey: master_status.faults(survey.masters, survey.volumes.has_volumes)
    ),
    Source("the other masters", _HOST, lambda survey: master_status.silent_members(survey.group)),
    Source("the number of masters", Scope.ALL, _too_few_masters),
    Source("the virtual addresses", _CLUSTER, lambda survey: address_status.faults(survey.virtual_addresses)),
    Source("the security settings", _HOST, lambda survey: security_status.faults(survey.security, survey.host)),
    Source("the audit log", _HOST, lambda survey: audit_status.faults(survey.audit, survey.host)),
    Source("the cluster's backups", _HOST, lambda survey: backup_status.faults(survey.backups, survey.host)),
    Source("certificates", _HOST, lambda survey: expiry_status.faults(survey.host_expiries, survey.host)),
    Source("certificates", _CLUSTER, lambda survey: expiry_status.faults(survey.cluster_expiries, CLUSTER)),
    Source("the login providers", _HOST, lambda survey: login_status.faults(survey.login, survey.host)),
    Source(
        "the login providers",
        _CLUSTER,
        lambda survey: login_status.open_names(survey.config, survey.group.get("upgrade")),
    ),
    Source("the hosts' versions", _CLUSTER, lambda survey: counts.faults(survey.counts)),
    Source("the built-in parts", _HOST, lambda survey: parts_status.faults(survey.parts, survey.host)),
    Source("IPv6", _CLUSTER, lambda survey: ipv6_status.faults(survey.ipv6)),
    Source("the pod ranges", _CLUSTER, lambda survey: shortage_findings(survey.pod_range_shortage, CLUSTER)),
    Source("the manifests directory", _HOST, lambda survey: manifest_status.faults(survey.manifests, survey.host)),
    Source("ingress", _CLUSTER, lambda survey: ingress_status.faults(survey.ingress)),
    Source(
        "ingress", _CLUSTER, lambda survey: ingress_status.outdated_faults(survey.ingress, "upgrade" in survey.group)
    ),
    Source(VOLUMES, _CLUSTER, _stopped_backups),
    Source(VOLUMES, _CLUSTER, backup_risks.same_host),
    Source("the backups of volumes", _HOST, backup_risks.unusable_backups),
    Source("the backups of volumes", _HOST, backup_risks.unscheduled),
    Source(
        "the backups of volumes",
        _HOST | Scope.CHECK,
        lambda survey: backup_risks.exposed_password(survey.config),
        checks=lambda _: {"volume-backups": backup_risks.check},
    ),
    Source("the history", _HOST, _history),
    Source("the notifications", _HOST, lambda survey: delivery_status.delivery_findings(survey.config)),
    Source("the nodes and applications", Scope.ALL, _objects),
    Source("the other masters", Scope.ALL, other_masters.faults),
)


def host_checks(config: Config) -> dict[str, Check]:
    """The checks of `knarr check`, by name."""
    sources = (each for each in SOURCES if Scope.CHECK in each.scopes)
    return {name: check for each in sources for name, check in each.checks(config).items()}
