"""ClusterTrustBundle: CA certificates that pods can mount. The gateway checks who may publish them for a signer."""

from knarr.api._shared.shorthands import unless_unchanged
from knarr.declare import NAME, Column, Kind, Selectable
from knarr.declare.rules import at, at_most, first, immutable, is_set, meta_create, meta_update, native, when

_RULES = (
    at("spec.signerName", when(is_set(), native("signerName"))),
    unless_unchanged("spec.trustBundle", at("spec.trustBundle", first(at_most(1 << 20), native("trustAnchors")))),
)

KIND = Kind(
    group="certificates.k8s.io",
    version="v1",
    kind="ClusterTrustBundle",
    create=(first(native("trustBundleName"), meta_create("pathSegment", namespaced=False)), *_RULES),
    update=(native("trustBundleName"), *_RULES, meta_update(), at("spec.signerName", immutable())),
    selectable=(Selectable("spec.signerName"),),
    columns=(NAME, Column("SignerName", path="spec.signerName", default="<none>")),
    unconditional_update=False,
)
