"""Rolls a Deployment with the annotation `knarr.dev/rollback-on-failure` back when it exceeds its progress deadline.

The Deployment returns to its last complete revision, as with `kubectl rollout undo --to-revision`. The current revision
is then also the last complete one, so a rollback that fails is never rolled back itself.

The failure is in the Deployment's status before this controller acts, so whoever watches the rollout sees it.
"""

from datetime import datetime
from typing import Final

from knarr.client.resources import DEPLOYMENTS, REPLICA_SETS
from knarr.client.rollouts import undo_patch
from knarr.controllers._ownership import controlled_rows
from knarr.controllers._plans import patch_status, reference_to
from knarr.controllers.runtime.declare import Controller, Identity, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Edit, Event, Plan
from knarr.controllers.runtime.wakes import Itself
from knarr.controllers.workloads._annotations import parse_number
from knarr.controllers.workloads._deployment.rollout import REVISION, Deployment, ReplicaSet, find_new_replica_set
from knarr.controllers.workloads._deployment.status import has_timed_out
from knarr.conventions.rollouts import (
    INVALID_VALUE,
    ROLLBACK_MANAGER,
    ROLLBACK_ON_FAILURE,
    ROLLED_BACK,
    SWITCHES,
    Rollback,
    is_invalid,
    is_on,
    noted_rollback,
)

_CONFIGURATION: Final = "ConfigMaps and Secrets are not rolled back: if one is the cause, `knarr undo` restores it"


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Roll back the Deployment with the key `namespace/name`, if its rollout has failed."""
    plan = Plan()
    deployment = views[Deployment].get(*split(key))
    if deployment is None or deployment.deleted is not None:
        return plan
    if is_invalid(deployment.annotations, ROLLBACK_ON_FAILURE):
        message = f"The annotation {ROLLBACK_ON_FAILURE} {INVALID_VALUE}"
        plan.events.append(_warning(deployment, "InvalidAnnotation", message))
    elif is_on(deployment.annotations, ROLLBACK_ON_FAILURE) and not (deployment.spec or {}).get("paused"):
        sets = controlled_rows(views, ReplicaSet, deployment.namespace, deployment.uid)
        current = find_new_replica_set(deployment, sets)
        if current is not None and has_timed_out(deployment, current.name):
            _roll_back(plan, deployment, current, [row for row in sets if row.deleted is None])
    noted = noted_rollback(deployment.annotations)
    if not plan.writes and noted and parse_number((deployment.annotations or {}).get(REVISION)) > noted.revision:
        # Write through the status, because a write to the object itself would bump the generation.
        body = {"metadata": {"annotations": {ROLLED_BACK: None}}}
        plan.writes.append(patch_status(DEPLOYMENTS, deployment, body, revision=deployment.revision, missing_ok=True))
    return plan


def _roll_back(plan: Plan, deployment: Deployment, current: ReplicaSet, sets: list[ReplicaSet]) -> None:
    target = max(sets, key=lambda row: row.completed_revision, default=None)
    if target is None or not target.completed_revision:
        message = "Not rolling back, because no earlier revision that still exists is known to have been complete"
        plan.events.append(_warning(deployment, "NotRolledBack", message))
        return
    if target.uid == current.uid:
        message = f"Not rolling back, because this template is the last one that worked. {_CONFIGURATION}"
        plan.events.append(_warning(deployment, "NotRolledBack", message))
        return
    rollback = Rollback(parse_number(current.annotation(REVISION)), parse_number(target.annotation(REVISION)))
    own = deployment.annotations or {}
    # Keep the current values of the opt-in annotations (SWITCHES), because the earlier revision may predate them.
    restored = {name: text for name, text in (target.annotations or {}).items() if name not in SWITCHES}
    restored |= {name: own[name] for name in SWITCHES if name in own}
    restored[ROLLED_BACK] = str(rollback)
    edit = Edit(
        "patch",
        DEPLOYMENTS,
        deployment.namespace,
        deployment.name,
        undo_patch(own, target.template or {}, restored),
        patch_type="json",
        uid=deployment.uid,
        revision=deployment.revision,
        on_success=_warning(deployment, "RolledBack", f"{str(rollback).capitalize()}. {_CONFIGURATION}"),
        on_failure=_warning(deployment, "RollbackFailed", f"Cannot return to revision {rollback.restored}: {{error}}"),
        field_manager=ROLLBACK_MANAGER,
    )
    plan.writes.append(edit)


def _warning(deployment: Deployment, reason: str, message: str) -> Event:
    return Event(reference_to(DEPLOYMENTS, deployment), reason, message, "Warning")


_ANNOTATED: Final = Itself(
    fields=("status.observedGeneration", "status.conditions[type=Progressing].reason"),
    containing=("metadata.annotations", f'"{ROLLBACK_ON_FAILURE}"'),
)

CONTROLLER = Controller(
    name="rollback",
    account="rollback-controller",
    watches=(
        Watch(DEPLOYMENTS, Deployment, (_ANNOTATED,)),
        Watch(REPLICA_SETS, ReplicaSet),
        Watch(REPLICA_SETS, Identity),
    ),
    writes=(Writes(DEPLOYMENTS, ("patch",)), Writes(DEPLOYMENTS, ("patch",), "status")),
    reconcile=reconcile,
    workers=2,
)
