"""Namespace: empties a deleted namespace. Its pods are deleted first, and the rest after the pods have terminated.
When the server confirms that nothing is left, the finalizer `kubernetes` is removed, and the namespace disappears.

The conditions say what remains. The catalog of all resources shows what a namespace may contain. The few kinds
without a view (events) are deleted as collections at the end. Source: kubernetes
`pkg/controller/namespace/deletion/*.go`.
"""

from collections import Counter
from datetime import datetime
from typing import Annotated, Any, Final

from knarr.client.errors import ApiError
from knarr.client.protocol import Object
from knarr.client.resources import API_SERVICES, CUSTOM_RESOURCE_DEFINITIONS, NAMESPACES
from knarr.controllers._plans import delete_object, patch_status, with_kind
from knarr.controllers.runtime.declare import ApiService, Controller, Meta, ObjectRow, Question, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Itself
from knarr.kits.objects import condition_status, find_condition
from knarr.kits.text.timestamps import format_time, parse_time

_POLL_SECONDS: Final = 0.3  # The interval while the contents are being deleted.
_SLOW_POLL_SECONDS: Final = 5.0  # The interval once only finalizers or terminating pods are left.
_NOT_SERVED: Final = (404, 405)  # the kind was removed after discovery


class Namespace(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    finalizers: Annotated[list[str] | None, "spec.finalizers"]
    conditions: Annotated[list[dict[str, Any]] | None, "status.conditions"]
    phase: Annotated[str | None, "status.phase"]


class Definition(ObjectRow):
    """A CustomResourceDefinition. Its name is the kind's plural and group."""

    conditions: Annotated[list[dict[str, Any]] | None, "status.conditions"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Delete the contents of a terminating Namespace, then finalize it. The key is its `/name`."""
    plan = Plan()
    found = views[Namespace].get("", split(key)[1])
    if found is None or found.deleted is None or "kubernetes" not in (found.finalizers or []):
        return plan
    remaining: list[tuple[str, list[Meta]]] = []
    content: list[Write] = []
    undeleted = 0
    pods_first = any(
        resource.group_resource == "pods" and lens.in_namespace(found.name)
        for resource, lens in views.catalog.entries.items()
    )
    for resource, lens in views.catalog.entries.items():
        rows = lens.in_namespace(found.name) if resource.namespaced else []
        if not rows:
            continue
        remaining.append((resource.group_resource, rows))
        if pods_first and resource.group_resource != "pods":
            # Keep what pods use (Secrets, policies) until the pods have ended.
            continue
        waiting = [row for row in rows if row.deleted is None]
        undeleted += len(waiting)
        if resource in views.catalog.singly_deleted:
            content += [delete_object(resource, row, group=1) for row in waiting]
        elif waiting:
            content.append(Write("deletecollection", resource, found.name, group=1))
    empty, errors = _confirm_empty(views, found.name) if not remaining and _is_catalog_complete(views) else (False, "")
    conditions = _conditions(views, found, remaining, errors, now)
    # Contents are deleted by the namespace's name. If the view is behind, that name may belong to a new namespace. So
    # this status write comes first as a guard, even if it changes nothing: it fails if the view is behind.
    if content or empty or conditions != (found.conditions or []):
        body = {"status": {"conditions": conditions, "phase": "Terminating"}}
        plan.writes.append(patch_status(NAMESPACES, found, body, revision=found.revision))
    plan.writes += content
    if not empty:
        plan.report.append(f"{sum(len(rows) for _, rows in remaining)} objects remain")
        plan.requeue_after = (
            _POLL_SECONDS if undeleted or len(remaining) == 1 else min(_SLOW_POLL_SECONDS, _poll_delay(found, now))
        )
        return plan
    for resource in views.catalog.unseen:
        if resource.namespaced:
            plan.writes.append(Write("deletecollection", resource, found.name, group=1))
    left = [name for name in found.finalizers or [] if name != "kubernetes"]
    final = with_kind(NAMESPACES, metadata={"name": found.name, "uid": found.uid}, spec={"finalizers": left})
    plan.writes.append(
        Write("update", NAMESPACES, "", found.name, final, "finalize", uid=found.uid, group=2, missing_ok=True)
    )
    return plan


def _confirm_empty(views: Views, namespace: str) -> tuple[bool, str]:
    """Ask the server whether the namespace is empty. Returns the answer, and any errors of the list requests.

    The views may not have a new object yet. Without this check, that object would outlive its namespace, and appear in
    the next namespace of the same name.
    """
    resources = [resource for resource in views.catalog.entries if resource.namespaced]
    responses = views.ask(*(Question(f"{resource.path(namespace)}?limit=1") for resource in resources))
    empty, errors = True, []
    for resource, response in zip(resources, responses, strict=True):
        if not isinstance(response, ApiError):
            empty = empty and not response.get("items")
        elif response.code not in _NOT_SERVED:
            errors.append(f"cannot list {resource.group_resource}: {response.message}")
    return empty and not errors, "; ".join(errors)


def _is_catalog_complete(views: Views) -> bool:
    """Whether the catalog has all kinds, also those that were defined or registered a moment ago."""
    known = {resource.group_resource for resource in (*views.catalog.entries, *views.catalog.unseen)}
    served = (row.name for row in views[Definition].all() if condition_status(row.conditions, "Established") == "True")
    aggregated = {row.uid for row in views[ApiService].all() if row.service}
    return views.catalog.complete and aggregated <= views.catalog.api_services and known.issuperset(served)


def _poll_delay(found: Namespace, now: datetime) -> float:
    """The delay until the next check: a quarter of the time since deletion, as most namespaces empty within seconds."""
    since = parse_time(found.deleted) if found.deleted else now
    return max(_POLL_SECONDS, (now - since).total_seconds() / 4)


def _conditions(
    views: Views, found: Namespace, remaining: list[tuple[str, list[Meta]]], errors: str, now: datetime
) -> list[Object]:
    """The five conditions of a terminating namespace."""
    # Objects without finalizers disappear immediately, except pods. Core resources are named with a trailing dot,
    # because their group is empty.
    staying = {
        name if "." in name else f"{name}.": sum(bool(row.finalizers) or name == "pods" for row in rows)
        for name, rows in remaining
    }
    names = ", ".join(f"{name} has {count} resource instances" for name, count in sorted(staying.items()) if count)
    finalizers = Counter(finalizer for _, rows in remaining for row in rows for finalizer in row.finalizers or [])
    finalizer_counts = ", ".join(f"{name} in {count} resource instances" for name, count in sorted(finalizers.items()))
    failures = "; ".join(sorted(views.catalog.failures))
    wanted = (
        (
            "NamespaceDeletionDiscoveryFailure",
            bool(failures),
            ("DiscoveryFailed", f"Discovery failed for some groups, {len(views.catalog.failures)} failing: {failures}"),
            ("ResourcesDiscovered", "All resources successfully discovered"),
        ),
        (
            "NamespaceDeletionGroupVersionParsingFailure",
            False,
            ("GroupVersionParsingFailed", ""),
            ("ParsedGroupVersions", "All legacy kube types successfully parsed"),
        ),
        (
            "NamespaceDeletionContentFailure",
            bool(errors),
            ("ContentDeletionFailed", errors),
            ("ContentDeleted", "All content successfully deleted, may be waiting on finalization"),
        ),
        (
            "NamespaceContentRemaining",
            bool(names),
            ("SomeResourcesRemain", f"Some resources are remaining: {names}"),
            ("ContentRemoved", "All content successfully removed"),
        ),
        (
            "NamespaceFinalizersRemaining",
            bool(finalizer_counts),
            ("SomeFinalizersRemain", f"Some content in the namespace has finalizers remaining: {finalizer_counts}"),
            ("ContentHasNoFinalizers", "All content-preserving finalizers finished"),
        ),
    )
    conditions = list(found.conditions or [])
    for kind, is_true, bad, good in wanted:
        reason, message = bad if is_true else good
        current = find_condition(conditions, kind)
        new = {
            "type": kind,
            "status": "True" if is_true else "False",
            "lastTransitionTime": format_time(now),
            "reason": reason,
            "message": message,
        }
        if current is None:
            conditions.append(new)
            continue
        if (current.get("status"), current.get("reason"), current.get("message")) == (new["status"], reason, message):
            continue
        if current.get("status") == new["status"]:
            new["lastTransitionTime"] = current.get("lastTransitionTime", new["lastTransitionTime"])
        conditions[conditions.index(current)] = new
    return conditions


CONTROLLER = Controller(
    name="namespace",
    account="namespace-controller",
    watches=(
        Watch(NAMESPACES, Namespace, (Itself(),)),
        Watch(CUSTOM_RESOURCE_DEFINITIONS, Definition),
        Watch(API_SERVICES, ApiService),
    ),
    writes=(
        Writes(NAMESPACES, ("get", "list", "watch", "delete")),
        Writes(NAMESPACES, ("update",), "finalize", ("spec.finalizers",)),
        Writes(NAMESPACES, ("patch",), "status", ("status",)),
    ),
    reconcile=reconcile,
    catalog=True,
    extra_rules=({"apiGroups": ["*"], "resources": ["*"], "verbs": ["delete", "deletecollection", "get", "list"]},),
)
