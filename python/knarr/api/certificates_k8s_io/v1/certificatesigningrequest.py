"""CertificateSigningRequest: who wants to be known, by whom it is to be signed, and what became of it."""

from __future__ import annotations

import base64
import binascii
from collections import Counter
from datetime import UTC, datetime
from typing import Any, Final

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
_DECIDED: Final = ("Approved", "Denied")
_TIMES: Final = ("lastUpdateTime", "lastTransitionTime")
_CLIENT: Final = "kubernetes.io/kube-apiserver-client"
_MASTERS: Final = "system:masters"
_MEMBERS: Final = "knarr:masters"  # the Raft port accepts any certificate of the cluster with this group

Object = dict[str, Any]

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
            is_value("type", *_DECIDED, "Failed"),
            at("status", one_of("True", required=True)),
            otherwise=[at("status", one_of("False", "True", "Unknown", required=True))],
        ),
    ),
)


def _of_whom(request: Object, new: Object, old: Object | None) -> Object:
    """Clients cannot choose who the requester is."""
    spec = {key: value for key, value in new["spec"].items() if key not in ("username", "uid", "groups", "extra")}
    known = {"username": request["user"], "uid": request["uid"], "groups": request["groups"], "extra": request["extra"]}
    return new | {"spec": spec | {key: value for key, value in known.items() if value}, "status": {}}


def _timed(request: Object, new: Object, old: Object | None) -> Object | None:
    """Conditions without a time get the current one."""
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    conditions = (new.get("status") or {}).get("conditions")
    if not conditions:
        return None
    timed = [one | {name: one.get(name) or now for name in _TIMES} for one in conditions]
    return new | {"status": new["status"] | {"conditions": timed}}


def _check(request: Object, new: Object, old: Object | None) -> list[Object]:
    """The request must be valid and signed by its own key, and it cannot make anybody an administrator or a
    member of the store."""
    from cryptography import x509
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.x509.oid import NameOID

    spec = new["spec"]
    try:
        found = x509.load_pem_x509_csr(base64.b64decode(spec.get("request") or ""))
        signed, why = found.is_signature_valid, "x509: signature is not valid"
    except (ValueError, binascii.Error, UnsupportedAlgorithm):
        found, signed, why = None, False, "PEM block type must be CERTIFICATE REQUEST"
    if found is None or not signed:
        return [{"field": "spec.request", "reason": "Invalid", "value": spec.get("request"), "detail": why}]
    groups = [each.value for each in found.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)]
    for group in (_MASTERS, _MEMBERS):
        if spec["signerName"] == _CLIENT and group in groups:
            why = f"use of {_CLIENT} signer with {group} group is not allowed"
            return [{"field": "spec.request", "reason": "Forbidden", "detail": why}]
    return []


def _decided(request: Object, new: Object, old: Object | None) -> list[Object]:
    """Approval has its own subresource, a decision is final, and a certificate is issued only once."""
    now, before = (((each or {}).get("status") or {}) for each in (new, old))
    errors: list[Object] = []

    def refuse(field: str, why: str) -> None:
        errors.append({"field": f"status.{field}", "reason": "Forbidden", "detail": why})

    def of(of: Object, kind: str) -> list[Object]:
        return [one for one in of.get("conditions") or () if one["type"] == kind]

    for kind in (*_DECIDED, "Failed"):
        if len(of(now, kind)) < len(of(before, kind)):
            refuse("conditions", f'updates may not remove a condition of type "{kind}"')
        elif kind in _DECIDED and request["subresource"] != "approval" and len(of(now, kind)) > len(of(before, kind)):
            refuse("conditions", f'updates may not add a condition of type "{kind}"')
        elif kind in _DECIDED and request["subresource"] != "approval" and of(now, kind) != of(before, kind):
            refuse("conditions", f'updates may not modify a condition of type "{kind}"')
    allowed, seen = Counter(one["type"] for one in before.get("conditions") or ()), Counter[str]()
    for index, one in enumerate(now.get("conditions") or ()):
        seen[one["type"]] += 1
        if seen[one["type"]] > max(1, allowed[one["type"]]):
            errors.append({"field": f"status.conditions[{index}].type", "reason": "Duplicate", "value": one["type"]})
    if all(of(now, kind) for kind in _DECIDED):
        why = "Approved and Denied conditions are mutually exclusive"
        errors.append({"field": "status.conditions", "reason": "Invalid", "value": "Denied", "detail": why})
    if before.get("certificate") and now.get("certificate") != before["certificate"]:
        refuse("certificate", "updates may not modify existing certificate content")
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
        Column("SignerName", of="spec.signerName", path="spec.signerName"),
        Column("Requestor", of="spec.request", path="spec.username"),
        Column("RequestedDuration", of="spec.expirationSeconds", cell="certificate.duration"),
        Column("Condition", of="status.conditions", cell="certificate.condition"),
    ),
    hooks={
        "prepareCreate": _of_whom,
        "validateCreate": _check,
        "prepareUpdate": _timed,
        "validateUpdate": _decided,
    },
)
