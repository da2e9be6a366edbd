"""The rows of pods and claims that these controllers share."""

from typing import Annotated, Final

from knarr.client.protocol import Object
from knarr.controllers._disruption_target import DisruptablePod
from knarr.controllers.runtime.declare import ObjectRow
from knarr.conventions.resource_claims import PodClaim, resolve_claims

ENTRIES: Final = "spec.resourceClaims"
STATUSES: Final = "status.resourceClaimStatuses"
EXTENDED: Final = "status.extendedResourceClaimStatus.resourceClaimName"
CONSUMERS: Final = "status.reservedFor"
RESULTS: Final = "status.allocation.devices.results"
HAS_CLAIMS: Final = ((ENTRIES, '"'), (EXTENDED, '"'))
"""Values for `Itself(containing=...)`. A pod without claims matches neither value, so it never reaches Python."""


class Pod(DisruptablePod):
    node: Annotated[str | None, "spec.nodeName"]
    phase: Annotated[str | None, "status.phase"]
    entries: Annotated[list[Object] | None, ENTRIES]
    statuses: Annotated[list[Object] | None, STATUSES]
    extended: Annotated[str | None, EXTENDED]

    @property
    def claims(self) -> list[PodClaim]:
        return resolve_claims(self.entries, self.statuses, self.extended)

    @property
    def is_done(self) -> bool:
        """Whether no container runs, and none ever will. This never becomes false again."""
        return self.phase in ("Succeeded", "Failed") or (self.deleted is not None and not self.node)

    @property
    def is_active(self) -> bool:
        return self.deleted is None and not self.is_done

    def uses(self, claim: OwnedClaim) -> bool:
        return any(
            each.name == claim.name and (not each.is_generated or claim.owner == self.uid) for each in self.claims
        )


class OwnedClaim(ObjectRow):
    owner: Annotated[str | None, "metadata.ownerReferences[controller=true].uid"]


class ReservedClaim(OwnedClaim):
    consumers: Annotated[list[Object] | None, CONSUMERS]

    @property
    def pods(self) -> dict[str, str]:
        """The names of the pods for which the claim is reserved, by uid."""
        core = (each for each in self.consumers or () if not each.get("apiGroup"))
        return {each["uid"]: each["name"] for each in core if each["resource"] == "pods"}
