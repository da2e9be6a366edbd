"""The ResourceClaims that a pod uses. Source: `k8s.io/dynamic-resource-allocation/resourceclaim`."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

# The scheduler adds this finalizer before it allocates a claim.
FINALIZER: Final = "resource.kubernetes.io/delete-protection"
POD_CLAIM_ANNOTATION: Final = "resource.kubernetes.io/pod-claim-name"
ADMIN_ACCESS_LABEL: Final = "resource.kubernetes.io/admin-access"

_Fields = Mapping[str, Any]


class PodClaim(NamedTuple):
    entry: str  # The claim's name in `spec.resourceClaims`, or "" for the claim of the pod's extended resources.
    name: str | None  # The name of the ResourceClaim, or None until it has been created from its template.
    template: str | None = None

    @property
    def is_generated(self) -> bool:
        """Whether the claim is made for this pod.

        The pod may use such a claim only if the pod is the claim's controlling owner.
        """
        return self.template is not None or not self.entry


def pod_claims(pod: _Fields) -> list[PodClaim]:
    """The claims of a pod. Two entries may name the same ResourceClaim."""
    status = pod.get("status") or {}
    extended = (status.get("extendedResourceClaimStatus") or {}).get("resourceClaimName")
    return resolve_claims(pod["spec"].get("resourceClaims"), status.get("resourceClaimStatuses"), extended)


def resolve_claims(
    entries: Sequence[_Fields] | None, statuses: Sequence[_Fields] | None, extended: str | None
) -> list[PodClaim]:
    """Like `pod_claims`, but takes the pod's three relevant fields instead of the pod.

    If an entry's status has no `resourceClaimName`, the entry needs no claim and is left out.
    """
    generated = {status["name"]: status.get("resourceClaimName") for status in statuses or ()}
    claims = []
    for entry in entries or ():
        name = entry["name"]
        if entry.get("resourceClaimName"):
            claims.append(PodClaim(name, entry["resourceClaimName"]))
        elif name not in generated or generated[name]:
            claims.append(PodClaim(name, generated.get(name), entry.get("resourceClaimTemplateName")))
    if extended:
        claims.append(PodClaim("", extended))
    return claims


def is_reserved_for(claim: _Fields, pod_uid: str) -> bool:
    return any(consumer["uid"] == pod_uid for consumer in (claim.get("status") or {}).get("reservedFor") or ())
