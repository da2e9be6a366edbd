"""Which requests for a kubelet's client certificate are approved without an administrator (TLS bootstrapping).

The sender must be allowed to create `certificatesigningrequests/nodeclient`, or `selfnodeclient` if it asks for its own
name. No default binding grants either. Source: kubernetes `pkg/controller/certificates/approver/sarapprove.go`.
"""

import json
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.protocol import Object
from knarr.controllers.access._certificates import signers
from knarr.controllers.runtime.declare import Question, Views

_REVIEWS: Final = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
_MESSAGES: Final = {
    "selfnodeclient": "Auto approving self kubelet client certificate after SubjectAccessReview.",
    "nodeclient": "Auto approving kubelet client certificate after SubjectAccessReview.",
}


def approved_condition(views: Views, spec: Object) -> Object | None:
    """Build the Approved condition, without timestamps; None if the request does not qualify. Raises ApiError."""
    try:
        for_itself = signers.common_name(spec) == spec.get("username")
    except signers.SigningRejected:
        return None
    for subresource in ("selfnodeclient", "nodeclient") if for_itself else ("nodeclient",):
        (review,) = views.ask(_access_review_request(spec, subresource))
        if isinstance(review, ApiError):
            raise review
        if review["status"].get("allowed"):
            return {"type": "Approved", "status": "True", "reason": "AutoApproved", "message": _MESSAGES[subresource]}
    return None


def _access_review_request(spec: Object, subresource: str) -> Question:
    action = {"verb": "create", "group": "certificates.k8s.io", "version": "*"}
    action |= {"resource": "certificatesigningrequests", "subresource": subresource}
    sender = {"user": spec.get("username", "")} | {key: spec[key] for key in ("uid", "groups", "extra") if key in spec}
    review = {"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview"}
    return Question(_REVIEWS, json.dumps(review | {"spec": sender | {"resourceAttributes": action}}))
