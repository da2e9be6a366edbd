"""Keeps the reservations of a ResourceClaim in step with its pods.

    a pod got its node without the scheduler  -> the claim is reserved for it, once it is allocated
    a pod has ended or is gone                -> its reservation is removed
    the last reservation is removed           -> the claim loses its allocation, and then the scheduler's finalizer
    the pod of a generated claim has ended    -> the claim is deleted

Every write names the claim's revision, and the server confirms that a pod is gone. So a stale view frees no device.

Source: kubernetes `pkg/controller/resourceclaim`.
"""

from datetime import datetime
from typing import Annotated, Final

from knarr.client.protocol import Object
from knarr.client.resources import NAMESPACES, PODS, RESOURCE_CLAIMS
from knarr.controllers._plans import delete_object, patch_object, patch_status, reference_to
from knarr.controllers.devices._rows import CONSUMERS, ENTRIES, HAS_CLAIMS, RESULTS, STATUSES, Pod, ReservedClaim
from knarr.controllers.runtime.cached import core_lens
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import Itself, Related
from knarr.conventions.resource_claims import ADMIN_ACCESS_LABEL, FINALIZER

_CONSUMERS_MAX: Final = 256
_POD_FIELDS: Final = ("metadata.deletionTimestamp", "spec.nodeName", "status.phase", STATUSES)


class Claim(ReservedClaim):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    finalizers: Annotated[list[str] | None, "metadata.finalizers"]
    # `{}` if the claim is allocated, otherwise None. The content is left out, because the drivers' parameters are
    # large, and may be too deeply nested for a row.
    allocation: Annotated[Object | None, "status.allocation{}"]
    asks_for_admin_access: Annotated[bool | None, "spec.devices.requests[max].exactly[adminAccess=true].adminAccess"]
    has_admin_access: Annotated[bool | None, f"{RESULTS}[adminAccess=true].adminAccess"]


class Namespace(ObjectRow):
    admin_access: Annotated[str | None, f"metadata.labels['{ADMIN_ACCESS_LABEL}']"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Sync the reservations of the claim that the key names.

    `views.memory` has the uids of the claims that have just been deallocated.
    """
    plan = Plan()
    claim = views[Claim].get(*split(key))
    deallocated = views.memory.pop(key, None)
    if claim is None:
        return plan
    consumers = _remaining_consumers(views, plan, claim)
    consumers += _new_consumers(views, plan, claim)[: _CONSUMERS_MAX - len(consumers)]
    is_changed = consumers != (claim.consumers or [])
    # A claim that was never reserved keeps its allocation and finalizer. The scheduler adds the finalizer before it
    # reserves the claim, and other consumers may reserve the claim later.
    is_released = is_changed or claim.deleted is not None or (deallocated == claim.uid and claim.allocation is None)
    if is_released and not consumers and FINALIZER in (claim.finalizers or ()):
        views.memory[key] = claim.uid
        plan.writes.append(_deallocate(claim))
    elif is_changed:
        plan.writes.append(_write_status(claim, reservedFor=consumers or None))
    elif not consumers and claim.deleted is None and (owner := _owner(views, claim)) and owner.is_done:
        # The pod has ended but still exists, so the garbage collector will not delete the claim. Delete the claim here.
        plan.writes.append(delete_object(RESOURCE_CLAIMS, claim, revision=claim.revision))
    return plan


def _remaining_consumers(views: Views, plan: Plan, claim: Claim) -> list[Object]:
    """The claim's consumers, except the pods that have ended or are gone.

    For a pod that the view lacks, this adds a check to the plan. The plan fails if that pod exists on the server.
    """
    ended = set()
    for uid, name in claim.pods.items():
        pod = views[Pod].of_uid(uid)
        if pod is None:
            plan.writes.append(Write("absent", PODS, claim.namespace, name, uid=uid, missing_ok=True))
        if pod is None or pod.is_done:
            ended.add(uid)
    return [consumer for consumer in claim.consumers or () if consumer["uid"] not in ended]


def _new_consumers(views: Views, plan: Plan, claim: Claim) -> list[Object]:
    """The pods that have a node but no reservation."""
    if claim.allocation is None or claim.deleted is not None:
        return []
    pods = _pods_naming(views, claim)
    reserved = {consumer["uid"] for consumer in claim.consumers or ()}
    if claim.owner not in reserved and (owner := _owner(views, claim)) and owner not in pods and owner.uses(claim):
        pods.append(owner)
    waiting = [pod for pod in pods if pod.node and pod.is_active and pod.uid not in reserved]
    if (claim.asks_for_admin_access or claim.has_admin_access) and not _allows_admin_access(views, claim.namespace):
        why = f"ResourceClaim {claim.name} has admin access, which needs the namespace label {ADMIN_ACCESS_LABEL}=true"
        plan.events += [
            Event(reference_to(PODS, pod), "FailedResourceClaimReservation", why, "Warning") for pod in waiting
        ]
        return []
    return [{"resource": "pods", "name": pod.name, "uid": pod.uid} for pod in waiting]


def _pods_naming(views: Views, claim: Claim) -> list[Pod]:
    return core_lens(views, Pod).with_item(ENTRIES, "resourceClaimName", claim.name, claim.namespace)


def _allows_admin_access(views: Views, name: str) -> bool:
    namespace = views[Namespace].get("", name)
    return namespace is not None and namespace.admin_access == "true"


def _owner(views: Views, claim: Claim) -> Pod | None:
    pod = views[Pod].of_uid(claim.owner) if claim.owner else None
    return pod if pod and pod.namespace == claim.namespace else None


def _deallocate(claim: Claim) -> Write:
    """Undoing an allocation takes two writes. Return the write that is due next."""
    if claim.allocation is not None or claim.consumers:
        return _write_status(claim, reservedFor=None, allocation=None)
    body = {"metadata": {"finalizers": [each for each in claim.finalizers or () if each != FINALIZER] or None}}
    return patch_object(RESOURCE_CLAIMS, claim, body, revision=claim.revision, missing_ok=True)


def _write_status(claim: Claim, **status: object) -> Write:
    return patch_status(RESOURCE_CLAIMS, claim, {"status": status}, revision=claim.revision, group=1, missing_ok=True)


def _may_have_work(views: Views, key: str) -> bool:
    """Whether the claim may need a reconcile.

    Returns False for the usual changes of a generated claim: its creation, and its allocation by the scheduler.
    """
    claim = views[Claim].get(*split(key))
    if claim is None or key in views.memory:
        return key in views.memory
    owner = _owner(views, claim)
    if owner is None or owner.is_done or claim.deleted is not None:
        return True
    return claim.allocation is not None and (list(claim.pods) != [owner.uid] or bool(_pods_naming(views, claim)))


def _claims_of_pod(views: Views, key: str) -> list[str]:
    """The claims to reconcile after a pod has changed.

    These are the claims that the pod needs but has not reserved, and the claims that it no longer needs. The claims of
    an earlier pod of the same name are included too.
    """
    namespace, name = split(key)
    pod = views[Pod].get(namespace, name)
    held: list[Claim] = core_lens(views, Claim).with_item(CONSUMERS, "name", name, namespace)
    names = {claim.name for claim in held}
    if pod is not None and pod.is_done:
        names.update(claim.name for claim in views[Claim].controlled_by(pod.uid))
    elif pod is not None:
        names.update(claim.name for claim in pod.claims if claim.name and pod.node)
        for claim in held:
            if [uid for uid, holder in claim.pods.items() if holder == name] == [pod.uid]:
                names.discard(claim.name)
    return [f"{namespace}/{each}" for each in sorted(names)]


def _claims_of_namespace(views: Views, key: str) -> list[str]:
    name = split(key)[1]
    claims = views[Claim].in_namespace(name) if _allows_admin_access(views, name) else ()
    return [f"{name}/{claim.name}" for claim in claims]


CONTROLLER = Controller(
    name="resource-claim",
    account="resource-claim-reservation-controller",
    source="resource_claim",
    watches=(
        Watch(RESOURCE_CLAIMS, Claim, (Itself(only_if=_may_have_work),)),
        Watch(
            PODS,
            Pod,
            tuple(Related(Itself(fields=_POD_FIELDS, containing=each), _claims_of_pod) for each in HAS_CLAIMS),
        ),
        Watch(NAMESPACES, Namespace, (Related(Itself(), _claims_of_namespace),)),
    ),
    writes=(
        Writes(PODS, ("get",)),
        Writes(RESOURCE_CLAIMS, ("delete", "patch")),
        Writes(RESOURCE_CLAIMS, ("patch",), "status", ("status.allocation", CONSUMERS)),
        Writes(RESOURCE_CLAIMS, ("patch",), "binding"),
    ),
    reconcile=reconcile,
    workers=50,
)
