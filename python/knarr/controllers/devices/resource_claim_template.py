"""Creates a pod's ResourceClaims from their templates, and writes their names into its status.

A claim's name is derived from the pod's uid. So the server refuses a duplicate, even if the response to the first
creation was lost and no view has the claim yet.

Source: kubernetes `pkg/controller/resourceclaim`.
"""

import hashlib
import itertools
from collections.abc import Iterator
from datetime import datetime
from typing import Annotated, Final

from knarr.client.protocol import Object
from knarr.client.resources import PODS, RESOURCE_CLAIM_TEMPLATES, RESOURCE_CLAIMS
from knarr.controllers._plans import patch_status, reference_to, with_kind
from knarr.controllers.devices._rows import ENTRIES, STATUSES, OwnedClaim, Pod
from knarr.controllers.runtime.cached import core_lens
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import SAFE_ALPHABET, split
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import ItsController, Itself, Related
from knarr.conventions.resource_claims import POD_CLAIM_ANNOTATION, PodClaim

_CLAIMS_MAX: Final = 100  # The scheduler has the same limit.
_FAILED: Final = "FailedResourceClaimCreation"
_PREFIX_LENGTH_MAX: Final = 57  # With a hyphen and the suffix, a name has at most 63 characters.
_SUFFIX_LENGTH: Final = 5
_TEMPLATE_NAME: Final = "resourceClaimTemplateName"


class Claim(OwnedClaim):
    entry: Annotated[str | None, f"metadata.annotations['{POD_CLAIM_ANNOTATION}']"]


class Template(ObjectRow):
    spec: Annotated[Object, "spec"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Create the next missing claim of the pod that the key names.

    A plan creates at most one claim, because a pod may refer to a large template many times.
    """
    plan = Plan()
    pod = views[Pod].get(*split(key))
    if pod is None or not pod.is_active:
        return plan
    if len(pod.entries or ()) > _CLAIMS_MAX:
        why = f"the pod has more than {_CLAIMS_MAX} resource claims"
        return Plan(events=[Event(reference_to(PODS, pod), _FAILED, why, "Warning")])
    owned = _owned_claims(views, pod)
    owned_names = {claim.name for claim in owned}
    by_entry = {claim.entry: claim.name for claim in owned}
    new_statuses = {}
    for wanted in pod.claims:
        if wanted.template is None or wanted.name in owned_names:
            continue
        name = by_entry.get(wanted.entry) or _create_claim(views, plan, pod, wanted)
        if name and name != wanted.name:
            new_statuses[wanted.entry] = {"name": wanted.entry, "resourceClaimName": name}
        if wanted.entry not in by_entry:
            break
    if new_statuses:
        statuses = {status["name"]: status for status in pod.statuses or ()} | new_statuses
        body = {"status": {"resourceClaimStatuses": [statuses[entry] for entry in sorted(statuses)]}}
        plan.writes.append(patch_status(PODS, pod, body, group=1, missing_ok=True))
    return plan


def _owned_claims(views: Views, pod: Pod) -> list[Claim]:
    return [claim for claim in views[Claim].controlled_by(pod.uid) if claim.namespace == pod.namespace]


def _create_claim(views: Views, plan: Plan, pod: Pod, wanted: PodClaim) -> str | None:
    """Add the creation to the plan. Returns the claim's name, or None if its template is missing."""
    template = views[Template].get(pod.namespace, wanted.template or "")
    if template is None:
        missing = f'resourceclaimtemplate.resource.k8s.io "{wanted.template}" not found'
        plan.events.append(_failure(pod, wanted, f'resource claim template "{wanted.template}": {missing}'))
        return None
    name = next(name for name in _possible_names(pod, wanted) if views[Claim].get(pod.namespace, name) is None)
    given = template.spec.get("metadata") or {}
    metadata = {
        "name": name,
        "generateName": _name_prefix(pod.name, wanted.entry),
        "ownerReferences": [with_kind(PODS, name=pod.name, uid=pod.uid, controller=True)],
        "labels": given.get("labels"),
        "annotations": (given.get("annotations") or {}) | {POD_CLAIM_ANNOTATION: wanted.entry},
    }
    body = with_kind(RESOURCE_CLAIMS, metadata=metadata, spec=template.spec.get("spec") or {})
    failed = _failure(pod, wanted, f"create ResourceClaim {name}: {{error}}")
    plan.writes.append(Write("create", RESOURCE_CLAIMS, pod.namespace, body=body, on_failure=failed))
    return name


def _possible_names(pod: Pod, wanted: PodClaim) -> Iterator[str]:
    """The names that a pod's claim may have.

    The name in the pod's status comes first, because that claim may exist although the view does not have it yet.
    """
    if wanted.name:
        yield wanted.name
    for attempt in itertools.count():
        digest = hashlib.sha256(f"{pod.uid}/{wanted.entry}/{attempt}".encode()).digest()
        suffix = "".join(SAFE_ALPHABET[byte % len(SAFE_ALPHABET)] for byte in digest[:_SUFFIX_LENGTH])
        yield _name_prefix(pod.name, wanted.entry) + suffix


def _name_prefix(pod: str, entry: str) -> str:
    """The prefix `POD-ENTRY-` of a claim's name. If it is too long, both parts are shortened in proportion."""
    prefix = f"{pod}-{entry}-"
    if len(prefix) <= _PREFIX_LENGTH_MAX:
        return prefix
    parts = (part[: max(1, len(part) * _PREFIX_LENGTH_MAX // len(prefix))] for part in (pod, entry))
    return "-".join(part.rstrip(".") for part in parts)


def _failure(pod: Pod, wanted: PodClaim, why: str) -> Event:
    message = f"PodResourceClaim {wanted.entry}: {why}"
    return Event(reference_to(PODS, pod), _FAILED, message, "Warning")


def _has_lost_claim(views: Views, key: str) -> bool:
    """Whether a pod's generated claim has disappeared. A write by this controller never makes this true.

    Returns False for a pod without claim statuses, because its first plan is still running or being retried.
    """
    pod = views[Pod].get(*split(key))
    if pod is None or pod.statuses is None:
        return False
    owned = {claim.name for claim in _owned_claims(views, pod)}
    return any(wanted.template and wanted.name not in owned for wanted in pod.claims)


def _pods_of_template(views: Views, key: str) -> list[str]:
    namespace, name = split(key)
    if views[Template].get(namespace, name) is None:
        return []
    return [
        f"{namespace}/{pod.name}" for pod in core_lens(views, Pod).with_item(ENTRIES, _TEMPLATE_NAME, name, namespace)
    ]


CONTROLLER = Controller(
    name="resource-claim-template",
    account="resource-claim-controller",
    source="resource_claim",
    watches=(
        Watch(
            PODS,
            Pod,
            (
                Itself(fields=(), containing=(ENTRIES, _TEMPLATE_NAME)),
                Itself(fields=(), containing=(STATUSES, "["), only_if=_has_lost_claim),
            ),
        ),
        Watch(RESOURCE_CLAIMS, Claim, (ItsController("Pod", only_if=_has_lost_claim),)),
        Watch(RESOURCE_CLAIM_TEMPLATES, Template, (Related(Itself(fields=()), _pods_of_template),)),
    ),
    writes=(
        Writes(RESOURCE_CLAIMS, ("create",)),
        Writes(PODS, ("patch",), "status", (STATUSES,)),
    ),
    reconcile=reconcile,
    workers=50,
)
