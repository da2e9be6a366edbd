"""Common code of controllers that create pods: a pod from a template, and when a pod counts as available."""

import math
from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Any, Final

from knarr.client.protocol import Object
from knarr.client.resources import PODS
from knarr.codec import json_dumps
from knarr.controllers._plans import delete_object
from knarr.controllers.runtime.declare import ObjectRow
from knarr.controllers.runtime.plan import Event, Write, slow_start
from knarr.kits.text.timestamps import time_or_none

PLAN_BYTES_MAX: Final = 8 << 20
"""Limits the JSON size of the objects that one plan creates, because all are built before any is sent."""


def pods_per_plan_max(template: object, extra_bytes: int = 0) -> int:
    """How many pods of a template one plan may create. `extra_bytes` is the size of each pod's claims."""
    return max(1, PLAN_BYTES_MAX // (len(json_dumps(template)) + extra_bytes))


def pod_from_template(template: dict[str, Any] | None, owner: Object) -> Object:
    """Build a pod from a template. `owner` refers to the pod's controller. The pod's name starts with the owner's."""
    template = template or {}
    template_meta = template.get("metadata") or {}
    metadata: Object = {"generateName": f"{owner['name']}-", "ownerReferences": [owner]}
    for field in ("labels", "annotations", "finalizers"):
        if template_meta.get(field):
            metadata[field] = template_meta[field]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template.get("spec") or {}}


def seconds_until_available(ready: str | None, since: str | None, min_ready: int, now: datetime) -> float | None:
    """Seconds until a pod has been ready for `min_ready` seconds, or None if it is not ready. `ready` and `since` are
    the status and transition time of its Ready condition."""
    if ready != "True":
        return None
    if not min_ready:
        return 0.0
    begin = time_or_none(since)
    if begin is None:
        return None
    return max(0.0, (begin + timedelta(seconds=min_ready) - now).total_seconds())


def resolve_percentage(value: int | str | None, total: int) -> int:
    """Convert a count or a percentage of `total` to a count, rounding up."""
    if isinstance(value, str):
        return math.ceil(int(value.removesuffix("%")) * total / 100)
    return int(value or 0)


def create_pods(owner: Object, bodies: Sequence[Object], first_group: int = 0) -> list[Write]:
    """Writes that create pods in growing batches. `owner` refers to the object that gets the Events."""
    created = Event(owner, "SuccessfulCreate", "Created pod: {name}")
    failed = Event(owner, "FailedCreate", "Error creating: {error}", "Warning")
    namespace = owner.get("namespace", "")
    return [
        Write("create", PODS, namespace, body=body, group=first_group + batch, on_success=created, on_failure=failed)
        for body, batch in zip(bodies, slow_start(len(bodies)), strict=True)
    ]


def delete_pod(owner: Object, pod: ObjectRow, group: int = 0) -> Write:
    deleted = Event(owner, "SuccessfulDelete", f"Deleted pod: {pod.name}")
    failed = Event(owner, "FailedDelete", "Error deleting: {error}", "Warning")
    return delete_object(PODS, pod, group=group, on_success=deleted, on_failure=failed)
