"""Common code of controllers that create pods: a pod from a template, and when a pod counts as available."""

from __future__ import annotations

import math
from datetime import datetime, timedelta
from typing import Any, Final

from knarr.client.protocol import Object
from knarr.codec import json_dumps
from knarr.kits.text.timestamps import time_or_none

PLAN_BYTES_MAX: Final = 8 << 20
"""Limits the JSON size of the objects that one plan creates, because all are built before any is sent."""


def pods_per_plan_max(template: object, extra_bytes: int = 0) -> int:
    """How many pods of a template one plan may create. extra_bytes: what is created with each."""
    return max(1, PLAN_BYTES_MAX // (len(json_dumps(template)) + extra_bytes))


def pod_from_template(template: dict[str, Any] | None, owner: Object) -> Object:
    """A pod from the template, with a name that begins with that of its owner. owner: the reference to its
    controller."""
    template = template or {}
    given = template.get("metadata") or {}
    metadata: Object = {"generateName": f"{owner['name']}-", "ownerReferences": [owner]}
    for field in ("labels", "annotations", "finalizers"):
        if given.get(field):
            metadata[field] = given[field]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template.get("spec") or {}}


def seconds_until_available(ready: str | None, since: str | None, min_ready: int, now: datetime) -> float | None:
    """Seconds until a pod counts as available: 0 now, None not ready. ready, since: its condition Ready; min_ready: how
    many seconds it must be ready."""
    if ready != "True":
        return None
    if not min_ready:
        return 0.0
    begin = time_or_none(since)
    if begin is None:
        return None
    return max(0.0, (begin + timedelta(seconds=min_ready) - now).total_seconds())


def resolve_percentage(value: int | str | None, total: int) -> int:
    """An IntOrString, applied to a total and rounded up."""
    if isinstance(value, str):
        return math.ceil(int(value.removesuffix("%")) * total / 100)
    return int(value or 0)
