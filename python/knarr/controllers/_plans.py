"""Builds the parts of a plan from rows. Each write is conditional on the row's uid."""

from typing import TypedDict, Unpack

from knarr.client.protocol import Object, PatchType, Resource
from knarr.controllers.runtime.declare import ObjectRow
from knarr.controllers.runtime.plan import Event, Plan, Write, reference


class WriteOptions(TypedDict, total=False):
    patch_type: PatchType
    revision: int
    propagation: str
    grace_period: int
    group: int
    missing_ok: bool
    on_success: Event | None
    on_failure: Event | None


def with_kind(resource: Resource, **fields: object) -> Object:
    """An object with the resource's apiVersion and kind, and these top-level fields."""
    return {"apiVersion": resource.api_version, "kind": resource.kind, **fields}


def patch_object(resource: Resource, row: ObjectRow, body: Object, **options: Unpack[WriteOptions]) -> Write:
    return Write("patch", resource, row.namespace, row.name, body, uid=row.uid, **options)


def patch_status(resource: Resource, row: ObjectRow, body: Object, **options: Unpack[WriteOptions]) -> Write:
    return Write("patch", resource, row.namespace, row.name, body, "status", uid=row.uid, **options)


def delete_object(resource: Resource, row: ObjectRow, **options: Unpack[WriteOptions]) -> Write:
    options.setdefault("missing_ok", True)
    return Write("delete", resource, row.namespace, row.name, uid=row.uid, **options)


def reference_to(resource: Resource, row: ObjectRow) -> Object:
    return reference(resource, row.namespace, row.name, row.uid)


def requeue(plan: Plan, seconds: float) -> None:
    """Reconcile the key again after `seconds`, unless the plan already asks for an earlier time."""
    plan.requeue_after = seconds if plan.requeue_after is None else min(plan.requeue_after, seconds)
