"""DeviceClass: a named selection of devices, with their configuration."""

from knarr.api._shared.device import CONFIGURATION, SELECTORS, bounded_list
from knarr.declare import Kind, steps
from knarr.declare.rules import at, meta_create, meta_update

_SPEC = at("spec", SELECTORS, bounded_list("config", 32, CONFIGURATION))
_DROP = steps.native("disabledDeviceFields")

KIND = Kind(
    group="resource.k8s.io",
    version="v1",
    kind="DeviceClass",
    create=(meta_create(namespaced=False), _SPEC),
    update=(meta_update(), _SPEC),
    generation=("spec",),
    prepare_create=(_DROP,),
    prepare_update=(_DROP,),
)
