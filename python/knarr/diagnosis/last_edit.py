"""Looks in the cluster's history for the last edit before each fault. related_edits.py chooses the edit to report.

The search only adds to a finished diagnosis, so a failed search changes neither the status nor the findings.
"""

import logging
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final, Unpack

from knarr.client import resources
from knarr.client.deletion_causes import deletion_cause
from knarr.client.errors import ApiError, Forbidden
from knarr.client.history import Change, Filters, Gap, History, read_latest
from knarr.client.history_words import action_of
from knarr.client.http import HttpClient
from knarr.client.past import time_of
from knarr.client.protocol import Object
from knarr.client.workload_resources import workload_resources
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.diagnosis.custom import is_custom
from knarr.diagnosis.fault_times import crashes_began, fault_began, restart_count
from knarr.diagnosis.inquiry import Absent, Cause, Inquiry
from knarr.diagnosis.related_edits import Key, Related, choose_suspect_edit, describe, key_of, used_by
from knarr.kits.objects import at, controller_of, name_of, namespace_of, owners_of
from knarr.kits.tasks import describe_error

_log = logging.getLogger(__name__)

#: An edit is reported only if it came at most this long before the fault. A rollout may take minutes to reach a pod.
LEAD_SECONDS: Final = 30 * 60
#: If no status says when a fault began, as with a wrong selector, an edit is named only if it is this recent.
UNDATED_SECONDS: Final = 24 * 60 * 60
_ROUNDING_SECONDS: Final = 1  # The times in a status are cut to whole seconds.
_FAULTS_MAX: Final = 20
_CHANGES_MAX: Final = 500  # One query reads at most this many changes.
_POD_CHANGES_MAX: Final = 200
_OWNERS_MAX: Final = 4
_OWNERS: Final = {(each.api_version, each.kind): each for each in (*workload_resources(), resources.PODS)}
_DATA_HOLDERS: Final = (
    "persistentvolumeclaims",
    "persistentvolumes",
    "namespaces",
    "customresourcedefinitions",
    "nodes",
)


class _HistoryReader:
    """Reads the history.

    After a failure it sends no more requests, unless the user merely lacks permission for a part of the history.
    """

    def __init__(self, http: HttpClient) -> None:
        self.is_available = True
        self.is_stale = False
        self._http = http
        self._results: dict[str, History] = {}

    async def read(self, limit: int, **filters: Unpack[Filters]) -> History:
        if past := time_of(self._http):  # A diagnosis of the past must not know what came later.
            filters["until"] = min(filters.get("until") or past, past)
        key = repr((limit, filters))
        if self.is_available and key not in self._results:
            try:
                self._results[key] = await read_latest(self._http, limit=limit, **filters)
                self.is_stale = self.is_stale or self._results[key].stale
            except ApiError as error:
                self.is_available = isinstance(error, Forbidden) and bool(self._results)
        return self._results.get(key, History())

    async def deletion_cause(self, change: Change) -> Change | None:
        try:
            return await deletion_cause(self._http, change)
        except ApiError:
            self.is_available = False
            return None


async def add_last_edits(inquiry: Inquiry, http: HttpClient, faults: Sequence[Cause]) -> list[str]:
    """Set `last_edit` on the first _FAULTS_MAX faults. Returns notes for the report."""
    history = _HistoryReader(http)
    gaps: list[Gap] = []
    with inquiry.reader.ignoring_failures():
        for cause in faults[:_FAULTS_MAX]:
            try:
                gaps += await _add_last_edit(inquiry, history, cause)
            except Exception as error:  # noqa: BLE001 - a malformed object loses only its last edit
                _log.debug("cannot find the last edit", extra={"error": describe_error(error)})
            if not history.is_available:
                break
    notes = ["the history may lack the newest changes, so the last edit may be missing"] if history.is_stale else []
    if not gaps:
        return notes
    gap = max(gaps, key=lambda each: each.until)
    period = f"from {inquiry.ago(gap.since.timestamp())} until {inquiry.ago(gap.until.timestamp())}"
    return [*notes, f"the history has a gap {period}, so the last edit before a fault may be missing"]


async def _add_last_edit(inquiry: Inquiry, history: _HistoryReader, cause: Cause) -> list[Gap]:
    """Set `last_edit` of one cause. Returns the gaps that may hide a later edit."""
    began = await _fault_start_time(inquiry, history, cause)
    if began is None:
        return []
    since = _time(began - LEAD_SECONDS if began else inquiry.now - UNDATED_SECONDS)
    until = _time(began + _ROUNDING_SECONDS) if began else None
    namespace = cause.object.namespace
    if cause.missing:
        namespace = namespace_of(cause.oldest_pod or next(iter(cause.holders), {"metadata": {}})) or namespace
    found = [await history.read(_CHANGES_MAX, namespace=namespace, since=since, until=until)]
    if not history.is_available:
        return []
    related = await _related(inquiry, cause)
    if namespace and (related.all_nodes or any(not key[2] for key in related.keys)):
        found.append(await history.read(_CHANGES_MAX, namespace="", since=since, until=until))
    changes = [change for each in found for change in _changes_of(each) if related.includes(change)]
    missing = cause.missing and cause.missing.ref
    deletion = cause.missing and await _deletion(history, cause.missing)
    if chosen := choose_suspect_edit(changes, missing.name if missing else "", deletion):
        is_indirect = missing and chosen[0] is deletion and not Related({key_of(missing)}).includes(chosen[0])
        may_undo = not await _undo_may_delete_data(inquiry, chosen)
        cause.last_edit = describe(chosen, inquiry.now, may_undo=may_undo, taken_along=missing if is_indirect else None)
        since = chosen[0].time
    return [gap for gap in found[0].gaps if gap.until > since and (until is None or gap.since < until)]


async def _fault_start_time(inquiry: Inquiry, history: _HistoryReader, cause: Cause) -> float | None:
    """When the fault began; 0 if no status tells; None if it began before the known history."""
    if cause.object.kind == "Node" and not cause.missing:
        node = await inquiry.reader.get(resources.NODES, cause.object.name, optional=True)
        return fault_began(node) if node else 0
    own = next((each for each in cause.holders if ref_of(each) == cause.object), None)
    pod = cause.oldest_pod
    if pod is None or not cause.object.namespace:
        item = own or pod or next(iter(cause.holders), None)
        return fault_began(item) if item else 0
    if not restart_count(pod) or cause.missing or "deletionTimestamp" in pod["metadata"]:
        return fault_began(pod)
    filters: Filters = {"resource": "pods", "namespace": namespace_of(pod), "name": name_of(pod), "include": "all"}
    return crashes_began(pod, _changes_of(await history.read(_POD_CHANGES_MAX, **filters)), inquiry.now) or None


async def _related(inquiry: Inquiry, cause: Cause) -> Related:
    where = cause.object
    related = Related({key_of(where)})
    # An edit of a node's pods never explains the node's fault.
    if cause.history == "own" or not (where.namespace or cause.missing):
        return related
    pod = cause.oldest_pod
    for item in [pod] if pod else cause.holders:
        related.keys.update(await _with_owners(inquiry, item))
    if pod:
        related.keys |= used_by(pod)
        related.all_nodes = not pod["spec"].get("nodeName") and not cause.missing
    elif where.kind == "Service" and not cause.missing and cause.reason != "NoLoadBalancer":
        # NoLoadBalancer is excluded because it has nothing to do with the Service's pods.
        await _add_backends(inquiry, where, related)
    elif cause.reason in ("PodSecurity", "Rejected"):  # A namespace's labels select its policies and webhooks.
        related.keys.add(("", "Namespace", "", where.namespace))
    return related


async def _add_backends(inquiry: Inquiry, where: ObjectRef, related: Related) -> None:
    """Add the workloads that a Service selects or has selected, and the ConfigMaps and Secrets of one of its pods."""
    service = await inquiry.reader.get(resources.SERVICES, where.name, where.namespace, optional=True)
    related.selector = at(service, "spec", "selector") or {}
    pods = related.selector and await inquiry.reader.pods(where.namespace, {"matchLabels": related.selector})
    if pods and (pod := await inquiry.reader.get(resources.PODS, pods[0].name, where.namespace, optional=True)):
        related.keys |= {key for key in used_by(pod) if key[1] in ("ConfigMap", "Secret")}


async def _with_owners(inquiry: Inquiry, item: Object) -> list[Key]:
    namespace = namespace_of(item)
    keys = [key_of(ref_of(item))]
    while len(keys) <= _OWNERS_MAX and (owner := controller_of(item)):
        keys.append(key_of(ObjectRef(owner["apiVersion"], owner["kind"], namespace, owner["name"])))
        resource = _OWNERS.get((owner["apiVersion"], owner["kind"]))
        parent = resource and await inquiry.reader.get(resource, owner["name"], namespace, optional=True)
        if not parent:
            break
        item = parent
    return keys


async def _deletion(history: _HistoryReader, missing: Absent) -> Change | None:
    """The edit that deleted an object, either directly or by deleting the object's namespace, kind or owner."""
    kind, where = missing
    filters: Filters = {"group": kind.group, "resource": kind.plural, "namespace": where.namespace, "name": where.name}
    filters["include"] = "lasting"  # also deletions by controllers
    changes = _changes_of(await history.read(1, **filters))
    if (last := next((each for each in changes if action_of(each) == "deleted"), None)) is None:
        return None
    return await history.deletion_cause(last) or (last if last.category == "edit" else None)


async def _undo_may_delete_data(inquiry: Inquiry, changes: Sequence[Change]) -> bool:
    """Whether these changes created an object that holds data or owns a claim. An undo would delete that object."""
    for change in changes:
        if change.operation != "create":
            continue
        # Any custom object counts, because its operator may delete data even without an owner reference.
        if is_custom(change.group) or change.resource in _DATA_HOLDERS:
            return True
        owners = await inquiry.once(_claim_owners, change.namespace)
        if owners is None or (change.group, change.kind, change.name) in owners:
            return True
    return False


async def _claim_owners(inquiry: Inquiry, namespace: str) -> set[tuple[str, str, str]] | None:
    """The group, kind and name of each direct or indirect owner of a claim. None if the claims cannot be read."""
    if (claims := await inquiry.reader.objects(resources.PERSISTENT_VOLUME_CLAIMS, namespace)) is None:
        return None
    found = set()
    for claim in claims:
        for owner in owners_of(claim):  # Each owner counts, as if it were the controller.
            stub = claim | {"metadata": claim["metadata"] | {"ownerReferences": [owner | {"controller": True}]}}
            found |= {(group, kind, name) for group, kind, _, name in await _with_owners(inquiry, stub)}
    return found


def _changes_of(history: History) -> list[Change]:
    """All changes of a history, newest first."""
    changes = [change for entry in history.entries for change in entry.changes]
    return sorted(changes, key=lambda change: change.revision, reverse=True)


def _time(seconds: float) -> datetime:
    return datetime.fromtimestamp(seconds, UTC)
