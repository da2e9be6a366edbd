"""The finalizer by which a protection controller keeps an object that is in use."""

from typing import Annotated

from knarr.client.protocol import Resource
from knarr.controllers._plans import patch_object
from knarr.controllers.runtime.declare import ObjectRow
from knarr.controllers.runtime.plan import Write
from knarr.controllers.storage._rows import Volume


class FinalizerRow(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    finalizers: Annotated[list[str] | None, "metadata.finalizers"]


def awaits_finalizer(row: FinalizerRow | Volume, finalizer: str) -> bool:
    """Whether the object is deleted, and waits for this finalizer."""
    return row.deleted is not None and finalizer in (row.finalizers or ())


def add_finalizer(resource: Resource, row: FinalizerRow | Volume, finalizer: str) -> list[Write]:
    """Add the finalizer if it is missing, as after `kubectl replace`. A terminating object cannot get a finalizer."""
    if row.deleted is not None or finalizer in (row.finalizers or ()):
        return []
    return [_set_finalizers(resource, row, [*(row.finalizers or ()), finalizer])]


def remove_finalizer(resource: Resource, row: FinalizerRow | Volume, finalizer: str) -> Write:
    return _set_finalizers(resource, row, [each for each in row.finalizers or () if each != finalizer])


def _set_finalizers(resource: Resource, row: FinalizerRow | Volume, finalizers: list[str]) -> Write:
    body = {"metadata": {"finalizers": finalizers or None}}
    return patch_object(resource, row, body, revision=row.revision, missing_ok=True)
