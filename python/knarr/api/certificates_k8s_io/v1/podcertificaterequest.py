"""PodCertificateRequest: a node asks a signer for a pod's certificate. The gateway checks who may sign."""

import base64
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Final

lazy from cryptography import x509
lazy from cryptography.exceptions import UnsupportedAlgorithm

from knarr.api._shared.conditions import CONDITIONS
from knarr.declare import NAME, Column, Kind, Selectable, set_to, steps
from knarr.declare.json import Nodes
from knarr.declare.kind import status
from knarr.declare.rules import (
    at,
    at_most,
    fail,
    first,
    is_unset,
    meta_create,
    meta_update,
    native,
    required,
    text,
    when,
)
from knarr.kits.objects import Object
from knarr.kits.text.timestamps import parse_time

_CLOCK_SKEW_MAX: Final = timedelta(minutes=5)


def _name_and_uid(prefix: str) -> Nodes:
    return (
        at(f"{prefix}Name", text("dns1123Subdomain", empty=True)),
        at(f"{prefix}UID", when(is_unset(), fail("invalid", "must not be empty", value="")), at_most(128)),
    )


_SPEC = at(
    "spec",
    at("signerName", first(required(), native("signerName"))),
    at("unverifiedUserAnnotations", native("userAnnotations")),
    *_name_and_uid("pod"),
    *_name_and_uid("serviceAccount"),
    *_name_and_uid("node"),
    native("certificateRequestSpec"),
)

_STATUS = first(
    meta_update(),
    at("status", native("certificateRequestConditions"), CONDITIONS),
    native("certificateRequestStatus"),
)


def _validate_signature(request: Object, new: Object, old: Object | None) -> list[Object]:
    """Check that the sender has the private key. The rules have already limited the key's type and size."""
    with suppress(ValueError, UnsupportedAlgorithm, x509.InvalidVersion):
        if x509.load_der_x509_csr(base64.b64decode(new["spec"]["stubPKCS10Request"])).is_signature_valid:
            return []
    return [{"field": "spec.stubPKCS10Request", "reason": "Invalid", "detail": "invalid signature"}]


def _validate_start(request: Object, new: Object, old: Object | None) -> list[Object]:
    """Check that the lifetime of a newly issued certificate begins at about the current time."""
    start, stored = (((each or {}).get("status") or {}).get("notBefore") for each in (new, old))
    if stored or not start:
        return []
    with suppress(ValueError):  # Python cannot parse the year 0, which is out of range anyway.
        if abs(parse_time(start) - datetime.now(UTC)) < _CLOCK_SKEW_MAX:
            return []
    detail = "must be set to within 5 minutes of kube-apiserver's current time"
    return [{"field": "status.notBefore", "reason": "Invalid", "value": start, "detail": detail}]


KIND = Kind(
    group="certificates.k8s.io",
    version="v1",
    kind="PodCertificateRequest",
    defaults=(set_to("spec.maxExpirationSeconds", 24 * 3600, make=True),),
    create=(meta_create(), _SPEC),
    update=(meta_update(), at("spec", native("certificateRequestUpdate"))),
    has_status=True,
    prepare_status=steps.KEEP_METADATA,
    subresources=(status(_STATUS),),
    selectable=(Selectable("spec.signerName"), Selectable("spec.podName"), Selectable("spec.nodeName")),
    columns=(
        NAME,
        Column("PodName", path="spec.podName"),
        Column("ServiceAccountName", path="spec.serviceAccountName"),
        Column("NodeName", path="spec.nodeName"),
        Column("SignerName", path="spec.signerName"),
        Column("State", "Is the request Pending, Issued, Denied, or Failed?", cell="certificate.state"),
        Column("UnverifiedUserAnnotations", path="spec.unverifiedUserAnnotations", cell="selector.labels"),
    ),
    unconditional_update=False,
    hooks={"validateCreate": _validate_signature, "validateUpdate": _validate_start},
)
