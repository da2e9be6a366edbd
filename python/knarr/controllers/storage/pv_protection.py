"""A deleted volume is removed only when no claim is bound to it. Source: kubernetes
`pkg/controller/volume/pvprotection`."""

from datetime import datetime
from typing import Annotated, Final

from knarr.client.resources import PERSISTENT_VOLUMES
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.runtime.wakes import Itself
from knarr.controllers.storage._protection import FinalizerRow, add_finalizer, awaits_finalizer, remove_finalizer

FINALIZER: Final = "kubernetes.io/pv-protection"


class Volume(FinalizerRow):
    phase: Annotated[str | None, "status.phase"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Add or remove the protection finalizer of the PersistentVolume with the key `/name`."""
    volume = views[Volume].get(*split(key))
    if volume is None:
        return Plan()
    if awaits_finalizer(volume, FINALIZER) and volume.phase != "Bound":
        return Plan([remove_finalizer(PERSISTENT_VOLUMES, volume, FINALIZER)])
    return Plan(add_finalizer(PERSISTENT_VOLUMES, volume, FINALIZER))


CONTROLLER = Controller(
    name="persistentvolume-protection",
    account="pv-protection-controller",
    watches=(Watch(PERSISTENT_VOLUMES, Volume, (Itself(),)),),
    writes=(Writes(PERSISTENT_VOLUMES, ("patch",), fields=("metadata.finalizers",)),),
    reconcile=reconcile,
)
