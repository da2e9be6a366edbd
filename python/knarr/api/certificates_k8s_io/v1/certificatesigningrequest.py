"""CertificateSigningRequest: asks a signer for a certificate, and records the approval and the result."""

import base64
import re
from collections import Counter, defaultdict, deque
from datetime import UTC, datetime
from typing import Final

lazy from cryptography import x509
lazy from cryptography.exceptions import UnsupportedAlgorithm

from knarr.declare import AGE, NAME, Column, Kind, Selectable, Subresource, steps
from knarr.declare.kind import status
from knarr.declare.rules import (
    at,
    between,
    each_new,
    fail,
    first,
    is_value,
    meta_create,
    meta_update,
    native,
    one_of,
    required,
    unique,
    when,
)
from knarr.kits.objects import Object
from knarr.kits.text.timestamps import format_time
lazy from knarr.kits.crypto.certificates import load_single_request

_USAGES: Final = (
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
)
_DECISIONS: Final = ("Approved", "Denied")


_RULES = (
    at("spec.usages", required()),
    at("spec.usages[*]", one_of(*_USAGES)),
    at("spec.usages", unique()),
    at(
        "spec.signerName",
        when(
            is_value(".", "kubernetes.io/legacy-unknown"),
            fail("invalid", "the legacy signerName is not allowed via this API version"),
            otherwise=[first(required(), native("signerName"))],
        ),
    ),
    at("spec.expirationSeconds", between(600, detail="may not specify a duration less than 600 seconds (10 minutes)")),
)

_CONDITIONS = at(
    "status.conditions",
    each_new(
        at("type", required()),
        when(
            is_value("type", *_DECISIONS, "Failed"),
            at("status", one_of("True", required=True)),
            otherwise=[at("status", one_of("False", "True", "Unknown", required=True))],
        ),
    ),
)


def _set_requester(request: Object, new: Object, old: Object | None) -> Object:
    """Record the authenticated user as the requester, replacing whatever the client sent."""
    spec = {key: value for key, value in new["spec"].items() if key not in ("username", "uid", "groups", "extra")}
    known = {"username": request["user"], "uid": request["uid"], "groups": request["groups"], "extra": request["extra"]}
    return new | {"spec": spec | {key: value for key, value in known.items() if value}, "status": {}}


def _complete_conditions(request: Object, new: Object, old: Object | None) -> Object | None:
    """Fill in missing condition timestamps. Only the `approval` subresource may change Approved or Denied."""
    conditions = (new.get("status") or {}).get("conditions")
    if not conditions:
        return None
    now = format_time(datetime.now(UTC))
    stored: defaultdict[str, deque[Object]] = defaultdict(deque)
    for one in ((old or {}).get("status") or {}).get("conditions") or ():
        stored[one.get("type", "")].append(one)

    def complete(one: Object) -> Object:
        same_type = stored[one.get("type", "")]
        before = same_type.popleft() if same_type else {}
        if before and one.get("type") in _DECISIONS and request["subresource"] != "approval":
            return before
        since = before.get("lastTransitionTime") if before.get("status") == one.get("status") else None
        times = {"lastUpdateTime": now, "lastTransitionTime": since or now}
        return one | {name: one.get(name) or time for name, time in times.items()}

    return new | {"status": new["status"] | {"conditions": [complete(one) for one in conditions]}}


def _validate_csr_signature(request: Object, new: Object, old: Object | None) -> list[Object]:
    """Check that the CSR parses and is signed by its own key. The gateway checks who may request its subject."""
    encoded = new["spec"].get("request")
    try:
        if load_single_request(base64.b64decode(encoded or "")).is_signature_valid:
            return []
        why = "x509: signature is not valid"
    except (ValueError, UnsupportedAlgorithm) as error:
        why = str(error)
    return [{"field": "spec.request", "reason": "Invalid", "value": encoded, "detail": why}]


def _certificate_error(encoded: str | None) -> str:
    """Return why `status.certificate` is not a list of PEM certificates, or "" if it is valid or unset."""
    if not encoded:
        return ""
    pem = base64.b64decode(encoded)
    labels = re.findall(r"^-----BEGIN (.*)-----", pem.decode(errors="replace"), re.MULTILINE)
    if not labels:
        return "must contain at least one CERTIFICATE PEM block"
    if others := [label for label in labels if label != "CERTIFICATE"]:
        return f'only CERTIFICATE PEM blocks are allowed, found "{others[0]}"'
    try:
        x509.load_pem_x509_certificates(pem)
    except ValueError, x509.InvalidVersion:
        return "x509: malformed certificate"
    return ""


def _validate_decision(request: Object, new: Object, old: Object | None) -> list[Object]:
    """Check that decisions come through `approval` and are final, and that a certificate is issued only once."""
    now, before = (((each or {}).get("status") or {}) for each in (new, old))
    errors: list[Object] = []

    def refuse(field: str, why: str) -> None:
        errors.append({"field": f"status.{field}", "reason": "Forbidden", "detail": why})

    def of_type(status: Object, kind: str) -> list[Object]:
        return [one for one in status.get("conditions") or () if one["type"] == kind]

    for kind in (*_DECISIONS, "Failed"):
        if len(of_type(now, kind)) < len(of_type(before, kind)):
            refuse("conditions", f'updates may not remove a condition of type "{kind}"')
        elif (
            kind in _DECISIONS
            and request["subresource"] != "approval"
            and len(of_type(now, kind)) > len(of_type(before, kind))
        ):
            refuse("conditions", f'updates may not add a condition of type "{kind}"')
    allowed, seen = Counter(one["type"] for one in before.get("conditions") or ()), Counter[str]()
    for index, one in enumerate(now.get("conditions") or ()):
        seen[one["type"]] += 1
        if seen[one["type"]] > max(1, allowed[one["type"]]):
            errors.append({"field": f"status.conditions[{index}].type", "reason": "Duplicate", "value": one["type"]})
    if before.get("certificate") and now.get("certificate") != before["certificate"]:
        refuse("certificate", "updates may not modify existing certificate content")
    elif now.get("certificate") != before.get("certificate") and (fault := _certificate_error(now.get("certificate"))):
        value = "<certificate data>"
        errors.append({"field": "status.certificate", "reason": "Invalid", "value": value, "detail": fault})
    if all(of_type(now, kind) for kind in _DECISIONS):
        approved, denied = (f'conditions[{{"type": "{kind}"}}]' for kind in _DECISIONS)
        value, why = f"{{{approved}, {denied}}}", f"must specify at most one of: `{approved}`, `{denied}`"
        errors.append({"field": "status.conditions", "reason": "Invalid", "value": value, "detail": why})
    return errors


KIND = Kind(
    group="certificates.k8s.io",
    version="v1",
    kind="CertificateSigningRequest",
    create=(meta_create("pathSegment", namespaced=False), *_RULES),
    update=(meta_update(),),
    has_status=True,
    prepare_update=(steps.keep("spec"),),
    selectable=(Selectable("spec.signerName"),),
    subresources=(
        status(meta_update(), _CONDITIONS),
        Subresource("approval", update=(meta_update(), _CONDITIONS), changes=("status.conditions",)),
    ),
    columns=(
        NAME,
        AGE,
        Column("SignerName", path="spec.signerName"),
        Column("Requestor", of="spec.request", path="spec.username"),
        Column("RequestedDuration", of="spec.expirationSeconds", cell="certificate.duration"),
        Column("Condition", of="status.conditions", cell="certificate.condition"),
    ),
    hooks={
        "prepareCreate": _set_requester,
        "validateCreate": _validate_csr_signature,
        "prepareUpdate": _complete_conditions,
        "validateUpdate": _validate_decision,
    },
)
