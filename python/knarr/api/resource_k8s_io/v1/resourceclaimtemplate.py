"""ResourceClaimTemplate: a template for the claims of pods that refer to it."""

from knarr.api._shared.device import CLAIM
from knarr.declare import Kind
from knarr.declare.rules import apply, at, immutable, meta_create, meta_template, meta_update, ratchet

_SPEC = at("spec", at("metadata", meta_template()), at("spec.devices", apply("DeviceClaim")))

KIND = Kind(
    group="resource.k8s.io",
    version="v1",
    kind="ResourceClaimTemplate",
    types=(CLAIM,),
    create=(meta_create(), _SPEC),
    update=(meta_update(), at("spec", immutable()), ratchet(_SPEC)),
    returns_deleted=True,
)
