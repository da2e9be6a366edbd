"""The sources of a projected volume that hold certificates."""

from knarr.api._shared.shorthands import if_present
from knarr.declare import TypeRules
from knarr.declare.rules import at, count_of, fail, first, is_set, label_selector, native, one_of, required, text, when

_SIGNER = first(required(), native("signerName"))

_BY_NAME = (
    at("name", required("must be a valid object name"), native("projectedBundleName")),
    if_present("labelSelector", fail("invalid", "labelSelector must be unset if name is specified")),
)
_BY_SIGNER = (at("signerName", required("must be a valid signer name"), _SIGNER), at("labelSelector", label_selector()))

TRUST_BUNDLE_PROJECTION = TypeRules(
    "ClusterTrustBundleProjection",
    rules=(
        first(
            when(
                count_of(("name", "signerName"), 0, 0), fail("required", "either name or signerName must be specified")
            ),
            when(count_of(("name", "signerName"), 2), fail("invalid", "only one of name and signerName may be used")),
            when(is_set("name", pointer=True), *_BY_NAME, otherwise=_BY_SIGNER),
        ),
        at("path", required(), text("nonReservedPath")),
    ),
)

_PATHS = ("credentialBundlePath", "keyPath", "certificateChainPath")

POD_CERTIFICATE_PROJECTION = TypeRules(
    "PodCertificateProjection",
    rules=(
        at("signerName", _SIGNER),
        at("userAnnotations", native("userAnnotations")),
        at("keyType", one_of("RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519")),
        native("projectedCertificateLifetime"),
        *(at(field, text("nonReservedPath")) for field in _PATHS),
        when(
            count_of(_PATHS, 0, 0),
            fail("required", "specify at least one of credentialBundlePath, keyPath, and certificateChainPath"),
        ),
    ),
)
