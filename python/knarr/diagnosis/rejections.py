"""Why the API server rejects the pods that a controller creates.

Source: kube-apiserver's admission plugins `resourcequota`, `serviceaccount`, `webhook`, and pod-security-admission.
"""

import re
from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import PRIORITY_CLASSES, RESOURCE_QUOTAS, RUNTIME_CLASSES, SERVICE_ACCOUNTS
from knarr.codec import Quantity, QuantityError
from knarr.conventions.faults import ref_of
from knarr.diagnosis.extensions import failing_webhook_causes
from knarr.diagnosis.inquiry import Cause, Inquiry, Verdict
from knarr.diagnosis.object_refs import ref_to
from knarr.diagnosis.reader import MISSING
from knarr.kits.objects import at, condition, namespace_of, title
from knarr.kits.text.wording import command, format_names

_MISSING_CLASSES: Final = (
    (PRIORITY_CLASSES, r"no PriorityClass with name (\S+) was found"),
    (RUNTIME_CLASSES, r'RuntimeClass "([^"]+)" not found'),
)


async def creation_causes(inquiry: Inquiry, owner: Object) -> list[Cause]:
    """Explain why an owner cannot create pods or Jobs. Prefers Events, as a ReplicaSet's condition may be outdated."""
    events = (
        each for each in await inquiry.reader.events(owner) if each.reason in ("FailedCreate", "SuccessfulCreate")
    )
    latest, failure = next(events, None), condition(owner, "ReplicaFailure", "True")
    if latest is not None and latest.warning:
        return await _rejection_causes(inquiry, owner, latest.message)
    if failure.get("reason") == "FailedCreate":
        return await _rejection_causes(inquiry, owner, failure.get("message") or "")
    return []


async def _rejection_causes(inquiry: Inquiry, owner: Object, error: str) -> list[Cause]:
    namespace, where = namespace_of(owner), await inquiry.workload_of(owner)
    what = "Jobs" if owner["kind"] == "CronJob" else "claims" if re.match("[Cc]reate Claim", error) else "pods"
    error = re.sub(
        r'^(Error creating( job)?: |[Cc]reate .*? failed error: )?([\w.]+ "[^"]*" is forbidden: )?', "", error
    )
    lacks = f"{where.kind} {where.name} cannot create {what}"
    if match := re.match(r"exceeded quota: (\S+), requested: (\S+), used: (\S+), limited: (\S+)", error):
        if cause := await _quota_exceeded_cause(inquiry, namespace, lacks, *match.groups()):
            return [cause]
    elif match := re.match(r"error looking up service account \S+/(\S+): .*not found", error):
        account = await inquiry.reader.get(SERVICE_ACCOUNTS, match[1], namespace)
        if account is None or account is MISSING:
            create = command("knarr create serviceaccount {} -n {}", match[1], namespace)
            hint = f"{create}, or correct serviceAccountName"
            return [inquiry.missing(SERVICE_ACCOUNTS, match[1], namespace, f"{lacks}: {error}", hint=hint)]
    elif match := re.match(r"failed quota: (\S+): (must specify .*)", error):
        text = f"ResourceQuota {match[1]} requires requests or limits that the pod lacks"
        hint = "set them in each container, or give the namespace a LimitRange with defaults"
        quota = ref_to(RESOURCE_QUOTAS, match[1], namespace)
        return [inquiry.cause("error", "QuotaNeedsResources", text, quota, f"{lacks}: {match[2]}", hint=hint)]
    elif match := re.match(r'violates PodSecurity "([^"]+)": (.*)', error, re.S):
        text = f"{lacks}: they violate the Pod Security level {match[1]}"
        hint = "change the pod as listed, or the namespace's label pod-security.kubernetes.io/enforce"
        return [inquiry.cause("error", "PodSecurity", text, where, *re.split(r"(?<=\)), (?=\w)", match[2]), hint=hint)]
    elif match := re.search(r'failed calling webhook "([^"]+)": (.*)', error, re.S):
        if causes := await failing_webhook_causes(inquiry, match[1], where, f"{lacks}: {match[2]}"):
            return causes
    else:
        hint = "change the template so that it is accepted, or the rule that rejects it"
        cause = inquiry.cause("error", "Rejected", lacks, where, f"the API server last responded: {error}", hint=hint)
        for resource, pattern in _MISSING_CLASSES:
            if match := re.search(pattern, error):
                cause.set_missing(resource, match[1])
        return [cause]
    text = f"{where.kind} {where.name} waits to create {what} again"
    hint = "its controller retries, with growing delays"
    return [inquiry.cause("progressing", "Retrying", text, where, f"this is no longer so: {error}", hint=hint)]


async def _quota_exceeded_cause(
    inquiry: Inquiry, namespace: str, lacks: str, name: str, requested: str, used: str, limited: str
) -> Cause | None:
    """Explain a quota error, unless the request fits by now. The amounts have the form `cpu=1,memory=1Gi`."""
    quota = await inquiry.reader.get(RESOURCE_QUOTAS, name, namespace)
    if quota is None:
        usage, hard = _parse_quantities(used), _parse_quantities(limited)
    else:
        usage, hard = at(quota, "status", "used") or {}, at(quota, "status", "hard") or {}
    evidence = []
    for resource, value in _parse_quantities(requested).items():
        try:
            excess = Quantity(value) + usage.get(resource, 0) - hard[resource]
        except KeyError, QuantityError:
            continue
        if excess > 0:
            state = f"{usage.get(resource, 0)} of {hard[resource]} used"
            evidence.append(f"{lacks}: one more needs {resource}={value}, with {state}: {excess} too much")
    if not evidence:
        return None
    text, hint = f"ResourceQuota {name} is exceeded", "raise the quota, request less, or remove something else"
    cause = inquiry.cause("error", "QuotaExceeded", text, ref_to(RESOURCE_QUOTAS, name, namespace), hint=hint)
    cause.evidence += evidence
    return cause


def _parse_quantities(text: str) -> dict[str, str]:
    return {name: value for name, _, value in (each.partition("=") for each in text.split(","))}


async def check_quota(inquiry: Inquiry, quota: Object) -> Verdict:
    """Check whether a quota is used up. Limits of 0 are ignored, because they forbid something on purpose."""
    used, hard = at(quota, "status", "used"), at(quota, "status", "hard")
    if not used or not hard:
        return Verdict("its usage is not computed", conclusive=False)
    full = [f"{name}: {used[name]} of {most}" for name, most in hard.items() if 0 < Quantity(most) <= used.get(name, 0)]
    if not full:
        return Verdict("it is not used up")
    if known := inquiry.known_causes("QuotaExceeded", ref_of(quota)):
        return Verdict("it is used up", known)
    text, hint = f"{title(quota)} is used up", "raise it before you add more"
    return Verdict(
        "it is used up", [inquiry.cause("warning", "QuotaFull", text, ref_of(quota), format_names(full), hint=hint)]
    )
