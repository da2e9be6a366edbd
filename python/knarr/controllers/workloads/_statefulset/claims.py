"""The claims of a StatefulSet's pods. They are created from its claim templates, and kept or deleted according to
its retention policy.

A claim survives its pod, and the next pod with the same ordinal uses it again. If a claim is to be deleted with the
set, or with a pod that is scaled down, that set or pod becomes its owner, and the garbage collector deletes it.
Source: kubernetes `pkg/controller/statefulset/{stateful_pod_control,stateful_set_utils}.go`.
"""

from typing import Annotated, Any, Final

from knarr.client.errors import ApiError
from knarr.client.protocol import Object
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PODS, STATEFUL_SETS
from knarr.codec import json_dumps
from knarr.controllers._ownership import confirm_adoptable, in_same_namespace
from knarr.controllers._plans import patch_object, reference_to, with_kind
from knarr.controllers._pods import PLAN_BYTES_MAX
from knarr.controllers.runtime.declare import ObjectRow, Outdated, Question, Views
from knarr.controllers.runtime.objects import controller_reference
from knarr.controllers.runtime.plan import Event, Write
from knarr.controllers.workloads._statefulset.pods import Member, StatefulSet, ordinal_of

TEMPLATES_MAX: Final = 256  # This bounds the work, because each reconcile looks up every claim of every pod.
_WRITE_BYTES: Final = 1024  # what a new claim costs beyond its template: names, owner and Events
_CONFLICT: Final = (  # as Kubernetes spells the message
    "PersistentVolumeClaim {} has a conflicting OwnerReference that acts as a manging controller, "
    "the retention policy is ignored for this claim"
)


class Claim(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    owners: Annotated[list[dict[str, Any]] | None, "metadata.ownerReferences"]


def _claim_name(template: dict[str, Any], member: Member) -> str:
    return f"{template['metadata']['name']}-{member.name}"


def _existing_claims(views: Views, found: StatefulSet, member: Member) -> list[Claim]:
    rows = (views[Claim].get(found.namespace, _claim_name(template, member)) for template in found.claims)
    return [row for row in rows if row is not None]


def bytes_per_pod(found: StatefulSet) -> int:
    """The size of one pod's claims, including the selector's labels that each of them gets."""
    return len(json_dumps(found.claims)) + len(found.claims) * (len(json_dumps(found.selector)) + _WRITE_BYTES)


def limit_warning(found: StatefulSet) -> Event | None:
    """A warning for a set whose claims would take too much of the controllers' time or memory."""
    if len(found.claims) <= TEMPLATES_MAX and bytes_per_pod(found) <= PLAN_BYTES_MAX:
        return None
    limits = f"at most {TEMPLATES_MAX} claims, whose objects have {PLAN_BYTES_MAX >> 20} MiB in all"
    text = f"the StatefulSet is not reconciled: volumeClaimTemplates may give a pod {limits}"
    return Event(reference_to(STATEFUL_SETS, found), "TooManyClaims", text, "Warning")


def create_missing(views: Views, found: StatefulSet, member: Member, group: int) -> list[Write]:
    writes = []
    regarding = reference_to(STATEFUL_SETS, found)
    for template in found.claims:
        name = _claim_name(template, member)
        if views[Claim].get(found.namespace, name) is not None:
            continue
        template_meta = template["metadata"]
        metadata: Object = {
            field: template_meta[field] for field in ("annotations", "finalizers") if template_meta.get(field)
        }
        metadata["name"] = name
        metadata["labels"] = {
            **(template_meta.get("labels") or {}),
            **((found.selector or {}).get("matchLabels") or {}),
        }
        owners = list(template_meta.get("ownerReferences") or ())
        if _policy_deletes(found, "whenDeleted") and not any(owner.get("controller") for owner in owners):
            owners.append(found.reference())
        if owners:
            metadata["ownerReferences"] = owners
        body = with_kind(PERSISTENT_VOLUME_CLAIMS, metadata=metadata, spec=template["spec"])
        of = f"Pod {member.name} in StatefulSet {found.name}"
        created = Event(regarding, "SuccessfulCreate", f"Create Claim {name} {of} success")
        failed = Event(regarding, "FailedCreate", f"Create Claim {name} for {of} failed error: {{error}}", "Warning")
        writes.append(
            Write(
                "create",
                PERSISTENT_VOLUME_CLAIMS,
                found.namespace,
                body=body,
                group=group,
                exists_ok=True,
                on_success=created,
                on_failure=failed,
            )
        )
    return writes


def all_exist(views: Views, found: StatefulSet, member: Member) -> bool:
    return len(_existing_claims(views, found, member)) == len(found.claims)


def find_terminating(views: Views, found: StatefulSet, member: Member) -> Claim | None:
    """Find a claim that is being deleted, or that the garbage collector is about to delete. A new pod must not use such
    a claim, because the pod's data would be lost."""
    claims = _existing_claims(views, found, member)
    return next((claim for claim in claims if claim.deleted or _has_former_owner(found, member, claim)), None)


def apply_retention(views: Views, found: StatefulSet, member: Member, condemned: bool, group: int) -> list[Write]:
    """Set the owner references that the retention policy requires on a pod's claims. A claim with another
    controller gets none. `condemned` means that the pod is being scaled down."""
    if condemned and _policy_deletes(found, "whenScaled"):
        ours = [controller_reference(PODS, member.name, member.pod.uid)] if member.pod else []
    else:
        ours = [found.reference()] if _policy_deletes(found, "whenDeleted") else []
    writes = []
    for claim in _managed_claims(views, found, member):
        others = _other_owners(found, member, claim)
        controlled = any(owner.get("controller") for owner in others)
        writes += _set_owners(claim, others if controlled else others + ours, group)
    return writes


def remove_stale_owners(views: Views, found: StatefulSet, member: Member, condemned: bool, group: int) -> list[Write]:
    """Removes the owners that the policy does not allow any more, and adds none."""
    forbidden = set() if _policy_deletes(found, "whenDeleted") else {found.uid}
    if member.pod and not (condemned and _policy_deletes(found, "whenScaled")):
        forbidden.add(member.pod.uid)
    writes = []
    for claim in _managed_claims(views, found, member):
        writes += _set_owners(claim, [owner for owner in claim.owners or () if owner["uid"] not in forbidden], group)
    return writes


def members_with_stale_owners(views: Views, found: StatefulSet) -> list[Member]:
    """The members whose claims would be deleted with the set, although the current policy says to retain the claims.

    The members' pods are not looked up, and may have been scaled down long ago.
    """
    if _policy_deletes(found, "whenDeleted"):
        return []
    prefixes = [f"{template['metadata']['name']}-" for template in found.claims]
    ordinals = {
        ordinal
        for claim in in_same_namespace(found, views[Claim].controlled_by(found.uid))
        for prefix in prefixes
        if claim.name.startswith(prefix) and (ordinal := ordinal_of(found, claim.name[len(prefix) :])) is not None
    }
    return [Member(ordinal, f"{found.name}-{ordinal}", None, "") for ordinal in sorted(ordinals)]


def conflict_warnings(views: Views, found: StatefulSet, member: Member) -> list[Event]:
    """Build a warning for each claim to which the retention policy Delete cannot be applied."""
    if not _policy_deletes(found, "whenDeleted") and not _policy_deletes(found, "whenScaled"):
        return []
    regarding = reference_to(STATEFUL_SETS, found)
    return [
        Event(regarding, "ConflictingController", _CONFLICT.format(claim.name), "Warning")
        for claim in _existing_claims(views, found, member)
        if _has_former_owner(found, member, claim)
        or any(owner.get("controller") for owner in _other_owners(found, member, claim))
    ]


def are_deleted_on_scale_down(found: StatefulSet) -> bool:
    return bool(found.claims) and _policy_deletes(found, "whenScaled")


def confirm_unchanged(views: Views, found: StatefulSet) -> None:
    """Raises Outdated unless the server has the same set with the same spec.

    The view may have missed a change of the policy or the size, or a deletion that orphans the claims. Acting on such a
    view could delete claims, and their data cannot be recovered.
    """
    confirm_adoptable(views, STATEFUL_SETS, found, [found])
    (live,) = views.ask(Question(STATEFUL_SETS.path(found.namespace, found.name)))
    if isinstance(live, ApiError) or live["metadata"].get("generation") != found.generation:
        raise Outdated


def _policy_deletes(found: StatefulSet, when: str) -> bool:
    """Whether the retention policy `when` (whenDeleted or whenScaled) is Delete."""
    return bool((found.spec_field("persistentVolumeClaimRetentionPolicy") or {}).get(when) == "Delete")


def _current_owner_uid(found: StatefulSet, member: Member, owner: Object) -> str | None:
    """If `owner` names the set or the member's pod, return that object's current uid ("" if the pod does not exist)."""
    named = (owner.get("apiVersion"), owner.get("kind"), owner.get("name"))
    if named == (STATEFUL_SETS.api_version, STATEFUL_SETS.kind, found.name):
        return found.uid
    if named == (PODS.api_version, PODS.kind, member.name):
        return member.pod.uid if member.pod else ""
    return None


def _other_owners(found: StatefulSet, member: Member, claim: Claim) -> list[Object]:
    return [owner for owner in claim.owners or () if _current_owner_uid(found, member, owner) is None]


def _has_former_owner(found: StatefulSet, member: Member, claim: Claim) -> bool:
    """Whether the claim belongs to an earlier set or pod with the same name."""
    return any(_current_owner_uid(found, member, owner) not in (None, owner["uid"]) for owner in claim.owners or ())


def _managed_claims(views: Views, found: StatefulSet, member: Member) -> list[Claim]:
    """The claims whose owners may be changed. Claims with a former owner are left to the garbage collector."""
    return [claim for claim in _existing_claims(views, found, member) if not _has_former_owner(found, member, claim)]


def _set_owners(claim: Claim, owners: list[Object], group: int) -> list[Write]:
    """A patch that sets the claim's owners, or nothing if they already match."""

    def comparison_key(references: list[Object]) -> list[tuple[str, bool]]:
        return sorted((owner["uid"], bool(owner.get("controller"))) for owner in references)

    if comparison_key(owners) == comparison_key(claim.owners or []):
        return []
    kept = {owner["uid"] for owner in owners}
    gone = [{"$patch": "delete", "uid": owner["uid"]} for owner in claim.owners or () if owner["uid"] not in kept]
    body = {"metadata": {"ownerReferences": [*owners, *gone]}}
    return [
        patch_object(
            PERSISTENT_VOLUME_CLAIMS,
            claim,
            body,
            patch_type="strategic",
            revision=claim.revision,
            group=group,
            missing_ok=True,
        )
    ]
