"""Restarts a workload with the annotation `knarr.dev/restart-on-change` when the configuration that it uses changes.

Each reconcile compares the workload with its record (`_restart/record.py`):

    no record, or another template   -> only write the record, because new pods start with the current values
    changed values                   -> wait until they stop changing, annotate the template, and write the record
    only that annotation has gone    -> put it back, because a rewrite of the object must not replace the pods

The keys are `namespace/name` for the workloads of that name, `/namespace` for a change of a ConfigMap or Secret there,
and `/namespace/name` for a change of a record.
"""

import secrets
from dataclasses import dataclass
from datetime import datetime
from typing import Annotated, Any, Final, Literal

from knarr.client.protocol import Resource
from knarr.client.resources import CONFIG_MAPS, DAEMON_SETS, DEPLOYMENTS, SECRETS, STATEFUL_SETS
from knarr.client.rollouts import REVISION
from knarr.controllers._plans import delete_object, reference_to, requeue
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Delegation, Edit, Event, Plan
from knarr.controllers.runtime.wakes import Itself, ItsNamespace, NamedByField
from knarr.controllers.workloads._restart import record as records
from knarr.controllers.workloads._restart.reading import ConfigMap, Secret, Tracked, outdated_sources, read_sources
from knarr.controllers.workloads._restart.record import Record, StoredRecord
from knarr.controllers.workloads._restart.workload import (
    has_observed,
    has_updated_pods,
    restart_mark,
    restarts_on_change,
    status_count,
    template_digest,
    template_of,
)
from knarr.conventions.config_sources import Source, find_uses
from knarr.conventions.rollouts import INVALID_VALUE, RESTART_MANAGER, RESTART_ON_CHANGE, RESTARTED, is_invalid
from knarr.kits.text.timestamps import format_time

# A restart waits until nothing has changed for this long, so that one apply causes one restart.
QUIET_SECONDS: Final = 5.0
WAIT_SECONDS_MAX: Final = 60.0  # Values that keep changing cause a restart after this long.
SOURCES_MAX: Final = 256  # the most ConfigMaps and Secrets per workload
_NAMES_MAX: Final = 3  # the most names in a message


class Workload(ObjectRow):
    """A Deployment, StatefulSet or DaemonSet.

    This row costs no extra memory in the views, because the controllers of these kinds read the same fields.
    """

    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    generation: Annotated[int | None, "metadata.generation"]
    annotations: Annotated[dict[str, str] | None, "metadata.annotations"]
    spec: Annotated[dict[str, Any] | None, "spec"]
    status: Annotated[dict[str, Any] | None, "status"]


class Deployment(Workload): ...


class StatefulSet(Workload): ...


class DaemonSet(Workload): ...


_ROWS: Final[dict[Resource, type[Workload]]] = {
    DEPLOYMENTS: Deployment,
    STATEFUL_SETS: StatefulSet,
    DAEMON_SETS: DaemonSet,
}


@dataclass(slots=True)
class _ReconcileState:
    plan: Plan
    resource: Resource
    workload: Workload
    tracked: Tracked
    stored: StoredRecord | None
    now: datetime

    def event(self, reason: str, message: str, kind: Literal["Normal", "Warning"] = "Normal") -> Event:
        return Event(reference_to(self.resource, self.workload), reason, message, kind)


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Record or restart the workloads with this key, or queue the workloads that a change affects."""
    if key.startswith("/"):
        return Delegation(keys=[key[1:]] if "/" in key[1:] else _outdated_workloads(views, key))
    plan = Plan()
    for resource, row in _ROWS.items():
        workload = views[row].get(*split(key))
        stored = views[StoredRecord].get(records.NAMESPACE, records.record_name(resource.kind, key))
        if workload is not None and (tracked := _track(views, plan, resource, workload)) is not None:
            if read_sources(views, workload.namespace, tracked):
                _compare(_ReconcileState(plan, resource, workload, tracked, stored, now))
            else:
                requeue(plan, 0.0)
            continue
        _forget(views, resource, key)
        if stored is not None:
            plan.writes.append(delete_object(SECRETS, stored))
    return plan


def _outdated_workloads(views: Views, key: str) -> list[str]:
    namespace = key[1:]
    tracked: dict[tuple[str, str], Tracked] = views.memory.get(key, {})
    return [f"{namespace}/{name}" for (_, name), each in tracked.items() if outdated_sources(views, namespace, each)]


def _track(views: Views, plan: Plan, resource: Resource, workload: Workload) -> Tracked | None:
    """Track a workload, so that changes in its namespace wake this controller.

    Returns None if the workload is not to be restarted.
    """

    def reject(problem: str) -> None:
        message = f"The annotation {RESTART_ON_CHANGE} {problem}"
        plan.events.append(Event(reference_to(resource, workload), "InvalidAnnotation", message, "Warning"))

    if is_invalid(workload.annotations, RESTART_ON_CHANGE):
        reject(INVALID_VALUE)
    if not restarts_on_change(workload):
        return None
    template = template_of(workload)
    digest = template_digest(template)
    tracked: Tracked | None = views.memory.get(f"/{workload.namespace}", {}).get((resource.kind, workload.name))
    if tracked is None or tracked.template != digest:
        tracked = Tracked(digest, find_uses(template.get("spec") or {}))
        if len(tracked.uses) > SOURCES_MAX:
            reject(f"has no effect, because the pods use more than {SOURCES_MAX} ConfigMaps and Secrets")
            return None
        views.memory.setdefault(f"/{workload.namespace}", {})[resource.kind, workload.name] = tracked
    return tracked


def _forget(views: Views, resource: Resource, key: str) -> None:
    namespace, name = split(key)
    tracked = views.memory.get(f"/{namespace}", {})
    tracked.pop((resource.kind, name), None)
    if not tracked:
        views.memory.pop(f"/{namespace}", None)


def _compare(state: _ReconcileState) -> None:
    workload, tracked = state.workload, state.tracked
    before = records.decode(state.stored)
    if before is not None and before.uid != workload.uid:
        before = None
    key = before.key if before else secrets.token_hex(32)
    digests = [records.keyed_digest(key, tracked.readings[source].digest) for source in tracked.uses]
    mark = restart_mark(template_of(workload))
    present = Record(workload.uid, key, tracked.template, mark, workload.generation or 0, digests)
    is_same_template = before is not None and (before.template, len(before.digests)) == (present.template, len(digests))
    if before is None:
        _record(state, present)
    elif is_same_template and before.mark and not mark and _was_rewritten(state):
        message = f"Put the annotation {RESTARTED} back into the pod template, so that the pods are not replaced"
        _annotate(state, before.mark, state.event("RestartKept", message))
    elif (workload.spec or {}).get("paused"):
        state.plan.report.append("waiting until the Deployment is resumed")
    elif not is_same_template or before.mark != mark:
        _record(state, present)
    else:
        _compare_values(state, before, present)


def _was_rewritten(state: _ReconcileState) -> bool:
    """Whether the annotation of the last restart has just been dropped by a tool that rewrote the workload.

    A rollback of an unfinished restart also drops the annotation, but on purpose, to return to the old pods. Unlike
    `replace`, a rollback keeps the Deployment's revision annotation. In all other cases there are no old pods to
    return to, so the change counts as a rewrite.
    """
    workload = state.workload
    if has_observed(workload, workload.generation):
        return False
    if state.resource != DEPLOYMENTS or REVISION not in (workload.annotations or {}):
        return True
    counts = {status_count(workload, field) for field in ("replicas", "updatedReplicas", "availableReplicas")}
    return len(counts) == 1 and not status_count(workload, "unavailableReplicas")


def _compare_values(state: _ReconcileState, before: Record, present: Record) -> None:
    tracked = state.tracked
    triples = list(zip(tracked.uses, before.digests, present.digests, strict=True))
    changed = [source for source, old, new in triples if old and new and old != new]
    missing = [source for source, _, new in triples if not new]
    # Keep the old digest of a missing source, so that the source causes no restart if it comes back unchanged.
    updated = before._replace(digests=[new or old for _, old, new in triples])
    if not changed or not has_observed(state.workload, before.generation):
        if updated != before:
            _record(state, updated)
        tracked.pending = None
    elif wait := _seconds_until_quiet(tracked, present.digests, state.now):
        requeue(state.plan, wait)
    elif not has_updated_pods(state.workload):
        # No pod has the old values, so record the new values without a restart. Record no Event either, because it
        # could reveal a Secret that the pods are forbidden to use.
        _record(state, updated)
    elif missing:
        message = f"Not restarting, because new pods could not start: {_names(missing)} must exist with all used keys"
        state.plan.events.append(state.event("RestartPostponed", message, "Warning"))
    else:
        cause = f"{_names(changed)} changed"
        mark = f"{format_time(state.now)}: {cause}"
        _annotate(state, mark, state.event("Restarted", f"Restarting the pods, because {cause}"))
        _record(state, updated._replace(mark=mark, generation=present.generation + 1))


def _seconds_until_quiet(tracked: Tracked, digests: list[str], now: datetime) -> float:
    seen, first, last = tracked.pending or (digests, now, now)
    first = min(first, now)  # The clock may have been set back.
    last = min(last, now) if seen == digests else now
    tracked.pending = (digests, first, last)
    quiet_in = QUIET_SECONDS - (now - last).total_seconds()
    return max(0.0, min(quiet_in, WAIT_SECONDS_MAX - (now - first).total_seconds()))


def _names(sources: list[Source]) -> str:
    names = [str(source) for source in sources[:_NAMES_MAX]]
    if len(sources) > _NAMES_MAX:
        names.append(f"{len(sources) - _NAMES_MAX} more")
    return " and ".join(filter(None, (", ".join(names[:-1]), names[-1])))


def _annotate(state: _ReconcileState, mark: str, event: Event) -> None:
    workload = state.workload
    edit = Edit(
        "patch",
        state.resource,
        workload.namespace,
        workload.name,
        {"spec": {"template": {"metadata": {"annotations": {RESTARTED: mark}}}}},
        uid=workload.uid,
        revision=workload.revision,
        on_success=event,
        on_failure=state.event("RestartFailed", "Cannot restart the pods: {error}", "Warning"),
        field_manager=RESTART_MANAGER,
    )
    state.plan.writes.append(edit)


def _record(state: _ReconcileState, record: Record) -> None:
    """Write the record.

    If the plan stops between a restart and this write, the next reconcile sees a new template, and records that.
    """
    key = f"{state.workload.namespace}/{state.workload.name}"
    state.plan.writes.append(records.write_record(state.resource.kind, key, state.stored, record))


_ANNOTATED: Final = Itself(
    fields=("metadata.generation", "metadata.deletionTimestamp"),
    containing=("metadata.annotations", f'"{RESTART_ON_CHANGE}"'),
)
_WRITTEN: Final = ItsNamespace(fields=("*",), only_if=lambda views, key: key in views.memory)

CONTROLLER = Controller(
    name="restart-on-change",
    account="restart-on-change-controller",
    watches=(
        *(Watch(resource, row, (_ANNOTATED,)) for resource, row in _ROWS.items()),
        Watch(CONFIG_MAPS, ConfigMap, (_WRITTEN,)),
        Watch(SECRETS, Secret, (_WRITTEN,)),
        Watch(SECRETS, StoredRecord, (NamedByField(records.WORKLOAD_PATH),)),
    ),
    writes=(
        *(Writes(resource, ("patch",)) for resource in _ROWS),
        Writes(CONFIG_MAPS, ("get",)),
        Writes(SECRETS, ("create", "delete", "get", "patch")),
    ),
    reconcile=reconcile,
    workers=2,
)
