"""Keeps a claim from getting an empty volume while its data is still on a node. This can happen after a restore,
because the cluster then forgets the volumes that are newer than the snapshot.

    restore --> each Node is asked for a report --> new claims wait for all reports, even from nodes that are down
    a Node marks a directory with the claim's name that has no PersistentVolume --> the claim waits for a user to act

conventions/volume_reports.py explains the marks. In a cluster that was never restored, a Node can hold back only the
claims that were scheduled to it.
"""

from collections import defaultdict
from contextlib import suppress
from datetime import datetime
from typing import Final, NamedTuple

from knarr.client.resources import NODES
from knarr.controllers.runtime.cached import from_all_rows
from knarr.controllers.runtime.declare import Views
from knarr.controllers.runtime.plan import Write
from knarr.controllers.storage._rows import Claim, Node, Volume
from knarr.conventions.volume_reports import (
    REPORT_ANSWER,
    REPORT_REQUEST,
    UNCONFIRMED_PREFIX,
    UnconfirmedVolume,
    unconfirmed_volumes,
)
from knarr.kits.text.wording import format_names

WAIT_SECONDS_MIN: Final = 30.0
"""Nodes that joined after the snapshot have this long to register again."""
WAIT_SECONDS_MAX: Final = 180.0
"""Nodes that appear within this time are asked."""


class _Report(NamedTuple):
    node: str
    request: str  # "GROUP TIME". GROUP identifies the new group of masters that the restore created.
    is_answered: bool


def find_forgotten(views: Views, claim: Claim, chosen_node: str) -> UnconfirmedVolume | None:
    """Find a directory that the cluster has forgotten, and that belonged to an earlier claim with this name."""
    trusts_all = views.settings.get("restored_group") or views.settings.get("is_on_etcd")
    for each in from_all_rows(views, Node, _marks, _marks_by_claim).get((claim.namespace, claim.name), ()):
        if (each.name, each.node) == (f"pvc-{claim.uid}", chosen_node):
            # The directory belongs to this same claim, which was still unbound in the snapshot. The claim gets it back.
            continue
        volume = views[Volume].get("", each.name)
        if (trusts_all or each.node == chosen_node) and not each.is_known(volume.claim_uid if volume else None):
            return each
    return None


def confirm(node: Node, volume: Volume) -> list[Write]:
    """Remove the Node's "unconfirmed" mark for a volume that is on this node."""
    key = UNCONFIRMED_PREFIX + volume.name
    marks = unconfirmed_volumes(node.name, {key: node.annotation(key)})
    return [_annotate(node, key, None) for each in marks if each.is_known(volume.claim_uid)]


def request_report(views: Views, node: Node, now: datetime) -> list[Write]:
    """Ask a node for its report, if the cluster has just been restored."""
    group, began = views.settings.get("restored_group"), _wait_began(views, now)
    if began is None or not _has_disk(node) or node.annotation(REPORT_REQUEST).startswith(f"{group} "):
        return []
    return [_annotate(node, REPORT_REQUEST, f"{group} {began}")]


def awaited_reports(views: Views, now: datetime) -> str:
    """What new claims wait for after a restore; "" if they need not wait."""
    if (began := _wait_began(views, now)) is None:
        return ""
    prefix = f"{views.settings['restored_group']} "
    silent = [each.node for each in _reports(views) if not (each.is_answered and each.request.startswith(prefix))]
    if silent:
        return f"these nodes have not yet reported their volumes: {format_names(silent)}"
    return "nodes may still be returning" if now.timestamp() - began < WAIT_SECONDS_MIN else ""


def overdue_nodes(views: Views, now: datetime) -> list[str]:
    """The nodes that were asked for a report after a restore, and have not answered.

    Any claim's data may be on one of these nodes.
    """
    group = views.settings.get("restored_group")
    if not group or _wait_began(views, now) is not None:
        return []
    return [each.node for each in _reports(views) if each.request.startswith(f"{group} ") and not each.is_answered]


def _wait_began(views: Views, now: datetime) -> int | None:
    """The Unix time of the first request since the restore, or None after WAIT_SECONDS_MAX. Each request's annotation
    contains this time, so the time survives a restart of the controllers."""
    group = views.settings.get("restored_group")
    if not group or not (reports := _reports(views)):
        return None
    times = []
    for request in {each.request for each in reports if each.request.startswith(f"{group} ")}:
        with suppress(ValueError):
            times.append(int(request.removeprefix(f"{group} ")))
    began = min(times, default=int(now.timestamp()))
    return began if abs(int(now.timestamp()) - began) < WAIT_SECONDS_MAX else None


def _reports(views: Views) -> list[_Report]:
    return from_all_rows(views, Node, _report, _sorted_reports)


def _report(node: Node) -> _Report | None:
    request = node.annotation(REPORT_REQUEST)
    is_answered = node.annotation(REPORT_ANSWER) == request
    return _Report(node.name, request, is_answered) if _has_disk(node) else None


def _sorted_reports(reports: list[_Report | None]) -> list[_Report]:
    return sorted(filter(None, reports))


def _has_disk(node: Node) -> bool:
    return bool(node.folder) and not node.is_hollow


def _marks(node: Node) -> list[UnconfirmedVolume]:
    return unconfirmed_volumes(node.name, node.annotations)


def _marks_by_claim(by_node: list[list[UnconfirmedVolume]]) -> dict[tuple[str, str], list[UnconfirmedVolume]]:
    found = defaultdict(list)
    for each in sorted(mark for marks in by_node for mark in marks):
        found[each.namespace, each.claim].append(each)
    return found


def _annotate(node: Node, key: str, value: str | None) -> Write:
    return Write("patch", NODES, "", node.name, {"metadata": {"annotations": {key: value}}}, missing_ok=True)
