"""Keeps a deleted VolumeAttributesClass until no claim or volume refers to it. Source: kubernetes
`pkg/controller/volume/vacprotection`."""

from datetime import datetime
from typing import Annotated, Final

from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, VOLUME_ATTRIBUTES_CLASSES
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.runtime.wakes import Every, Itself
from knarr.controllers.storage._protection import FinalizerRow, add_finalizer, awaits_finalizer, remove_finalizer

FINALIZER: Final = "kubernetes.io/vac-protection"
_CLASS_FIELD: Final = "spec.volumeAttributesClassName"
_CLAIM_FIELDS: Final = (
    _CLASS_FIELD,
    "status.currentVolumeAttributesClassName",
    "status.modifyVolumeStatus.targetVolumeAttributesClassName",
)


class AttributesClass(FinalizerRow): ...


class Claim(ObjectRow):
    wanted: Annotated[str | None, "spec.volumeAttributesClassName"]
    current: Annotated[str | None, "status.currentVolumeAttributesClassName"]
    target: Annotated[str | None, "status.modifyVolumeStatus.targetVolumeAttributesClassName"]


class Volume(ObjectRow):
    current: Annotated[str | None, "spec.volumeAttributesClassName"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Add or remove the protection finalizer of the VolumeAttributesClass with the key `/name`."""
    found = views[AttributesClass].get(*split(key))
    if found is None:
        return Plan()
    if awaits_finalizer(found, FINALIZER) and not _is_used(views, found.name):
        return Plan([remove_finalizer(VOLUME_ATTRIBUTES_CLASSES, found, FINALIZER)])
    return Plan(add_finalizer(VOLUME_ATTRIBUTES_CLASSES, found, FINALIZER))


def _is_used(views: Views, name: str) -> bool:
    by_claim = any(name in views[Claim].field_values(path) for path in _CLAIM_FIELDS)
    return by_claim or name in views[Volume].field_values(_CLASS_FIELD)


CONTROLLER = Controller(
    name="volumeattributesclass-protection",
    account="volumeattributesclass-protection-controller",
    watches=(
        Watch(VOLUME_ATTRIBUTES_CLASSES, AttributesClass, (Itself(),)),
        Watch(PERSISTENT_VOLUME_CLAIMS, Claim, (Every(AttributesClass),), indexes=_CLAIM_FIELDS),
        Watch(PERSISTENT_VOLUMES, Volume, (Every(AttributesClass),), indexes=(_CLASS_FIELD,)),
    ),
    writes=(Writes(VOLUME_ATTRIBUTES_CLASSES, ("patch",), fields=("metadata.finalizers",)),),
    reconcile=reconcile,
)
