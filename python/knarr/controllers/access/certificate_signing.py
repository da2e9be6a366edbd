"""Signs approved CertificateSigningRequests with the cluster's CA, and deletes old ones.

    kubernetes.io/kube-apiserver-client           client certificates for any user
    kubernetes.io/kube-apiserver-client-kubelet   client certificates for nodes
    kubernetes.io/kubelet-serving                 server certificates for nodes

Requests for other signers are ignored. Only a kubelet's client certificate can be approved automatically
(`_certificates/approval.py`); knarr's own nodes get theirs when they join. Without the setting `signing_key` nothing is
signed. Source: kubernetes `pkg/controller/certificates/{signer,cleaner}`.
"""

import base64
from datetime import datetime, timedelta
from typing import Annotated, Any, Final

from knarr.client.protocol import Object
from knarr.client.resources import CERTIFICATE_SIGNING_REQUESTS
from knarr.controllers.access._certificates import CLIENT, KUBELET_CLIENT, KUBELET_SERVING, SIGNERS_RULE
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Itself
from knarr.kits.objects import condition_status, find_condition
from knarr.kits.text.timestamps import format_time, time_or_none
lazy from knarr.controllers.access._certificates import approval, signers

_SIGNERS: Final = (CLIENT, KUBELET_CLIENT, KUBELET_SERVING)
_DECIDED_TTL: Final = timedelta(hours=1)  # how long a request is kept once it is issued, denied or failed
_PENDING_TTL: Final = timedelta(hours=24)  # how long a request may wait for its approval, and then for its signer
_REVIEW_SECONDS: Final = 30.0  # if a requester is not authorized, check again after this delay


class Request(ObjectRow):
    created: Annotated[str | None, "metadata.creationTimestamp"]
    spec: Annotated[dict[str, Any], "spec"]
    conditions: Annotated[list[dict[str, Any]] | None, "status.conditions"]
    certificate: Annotated[str | None, "status.certificate"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Approve, sign or delete the CertificateSigningRequest with the key `/name`."""
    plan = Plan()
    csr = views[Request].get("", split(key)[1])
    if csr is None:
        return plan
    where = (CERTIFICATE_SIGNING_REQUESTS, "", csr.name)
    plan.requeue_after = left = _seconds_until_deletion(csr, now)
    if left is not None and left <= 0:
        return Plan([Write("delete", *where, uid=csr.uid, revision=csr.revision, missing_ok=True)])
    if csr.spec["signerName"] == KUBELET_CLIENT and not csr.conditions and not csr.certificate:
        plan.requeue_after = _REVIEW_SECONDS
        if approved := approval.approved_condition(views, csr.spec):
            decided = {"status": {"conditions": [approved | _condition_timestamps(now)]}}
            plan.writes.append(Write("patch", *where, decided, "approval", uid=csr.uid, revision=csr.revision))
    authority, signing_key = (views.settings.get(name) for name in ("root_ca", "signing_key"))
    if authority and signing_key and _awaits_signature(csr):
        body = {"status": _sign(csr, str(authority), str(signing_key), now)}
        plan.writes.append(Write("patch", *where, body, "status", uid=csr.uid, revision=csr.revision))
    return plan


def _awaits_signature(csr: Request) -> bool:
    approved = condition_status(csr.conditions, "Approved") == "True"
    closed = csr.certificate or find_condition(csr.conditions, "Denied") or find_condition(csr.conditions, "Failed")
    return approved and not closed and csr.spec["signerName"] in _SIGNERS


def _sign(csr: Request, authority: str, signing_key: str, now: datetime) -> Object:
    """Sign a request, and return its new status: the certificate, or a Failed condition."""
    try:
        return {
            "certificate": base64.b64encode(signers.issue_certificate(csr.spec, authority, signing_key, now)).decode()
        }
    except signers.SigningRejected as error:
        failed = {"type": "Failed", "status": "True", "reason": "SignerValidationFailure", "message": str(error)}
        return {"conditions": [*(csr.conditions or ()), failed | _condition_timestamps(now)]}


def _condition_timestamps(now: datetime) -> Object:
    return {"lastUpdateTime": format_time(now), "lastTransitionTime": format_time(now)}


def _seconds_until_deletion(csr: Request, now: datetime) -> float | None:
    """Seconds until the request is deleted. None for a request with only unknown conditions, which is kept."""
    periods = [] if csr.conditions else [(time_or_none(csr.created), _PENDING_TTL)]
    for each in csr.conditions or ():
        issued = csr.certificate if each.get("type") == "Approved" else None
        if issued or each.get("type") in ("Denied", "Failed"):
            periods.append((time_or_none(each.get("lastUpdateTime")), _DECIDED_TTL))
        elif each.get("type") == "Approved":
            periods.append((time_or_none(each.get("lastUpdateTime")), _PENDING_TTL))
        if issued:
            periods.append((signers.certificate_expiry(issued), timedelta()))
    return min(((start - now + kept).total_seconds() for start, kept in periods if start is not None), default=None)


CONTROLLER = Controller(
    name="certificatesigningrequest-signing",
    account="certificate-controller",
    watches=(Watch(CERTIFICATE_SIGNING_REQUESTS, Request, (Itself(),)),),
    writes=(
        Writes(CERTIFICATE_SIGNING_REQUESTS, ("delete",)),
        Writes(CERTIFICATE_SIGNING_REQUESTS, ("patch",), "status", ("status.certificate",)),
        Writes(CERTIFICATE_SIGNING_REQUESTS, ("patch",), "approval"),
    ),
    reconcile=reconcile,
    extra_rules=(
        SIGNERS_RULE | {"resourceNames": list(_SIGNERS), "verbs": ["sign"]},
        SIGNERS_RULE | {"resourceNames": [KUBELET_CLIENT], "verbs": ["approve"]},
        {"apiGroups": ["authorization.k8s.io"], "resources": ["subjectaccessreviews"], "verbs": ["create"]},
    ),
)
