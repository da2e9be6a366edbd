"""The fallback check for any other kind: reads its conventional conditions and checks the objects it owns."""

import math
from typing import Final

from knarr.client import resources
from knarr.client.built_in_groups import BUILT_IN_GROUPS
from knarr.client.protocol import Object
from knarr.client.workload_resources import workload_resources
from knarr.conventions.faults import Severity, ref_of
from knarr.diagnosis.inquiry import START_SECONDS, Cause, Inquiry, Verdict
from knarr.diagnosis.object_refs import uid_or_name
from knarr.diagnosis.pod_troubles import trouble_causes
from knarr.diagnosis.restarts import next_start_causes
from knarr.kits.objects import conditions_of, controller_uid, is_outdated, namespace_of, reason_and_message, title
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.text.wording import format_names

#: The condition types whose meaning is known. For other types, True could be good or bad.
_READY_TYPES: Final = ("Ready", "Available", "Healthy", "Succeeded", "Established", "Programmed")
HEALTHY_CONDITIONS: Final = (*_READY_TYPES, "Synced", "Reconciled", "Accepted", "NamesAccepted", "ResolvedRefs")
UNHEALTHY_CONDITIONS: Final = ("Stalled", "Degraded", "Failed", "Failure", "Error", "Denied")
# These conditions are final, so a bad status is an error even for a new object.
_FINAL_TYPES: Final = ("Succeeded", "Stalled", "Failed", "Failure", "Denied")
_OWNED_RESOURCES: Final = (*workload_resources(), resources.SERVICES, resources.PERSISTENT_VOLUME_CLAIMS)


def is_custom(group: str) -> bool:
    return group not in BUILT_IN_GROUPS


def is_young(inquiry: Inquiry, item: Object) -> bool:
    """Whether a custom object's operator may still be setting it up."""
    age = inquiry.now - seconds_or_zero(item["metadata"].get("creationTimestamp"))
    return age < START_SECONDS and is_custom(item["apiVersion"].rpartition("/")[0])


def reports_health(item: Object) -> bool:
    """Whether an object's conditions say that it works, and none says otherwise."""
    statuses = {each["type"]: str(each["status"]).capitalize() for each in conditions_of(item)}
    is_ready = any(statuses.get(each) == "True" for each in _READY_TYPES)
    return is_ready and not any(_is_bad(*each) for each in statuses.items())


def _is_bad(type_: str, status: str) -> bool:
    return type_ in {"False": HEALTHY_CONDITIONS, "True": UNHEALTHY_CONDITIONS}.get(status, ())


async def check_by_conditions(inquiry: Inquiry, item: Object) -> Verdict:
    where, causes, good = ref_of(item), [], []
    for each in conditions_of(item):
        type_, status = each["type"], str(each["status"]).capitalize()
        text, details = f"{title(item)} reports {type_}={status}", reason_and_message(each)
        if is_outdated(item, each) and type_ in (*HEALTHY_CONDITIONS, *UNHEALTHY_CONDITIONS):
            text, hint = f"the last change of {title(item)} is not processed yet", "if this lasts, check its operator"
            evidence = f"for an earlier version, it reported {type_}={status}{f' ({details})' if details else ''}"
            causes.append(inquiry.cause("progressing", "NotObserved", text, where, evidence, hint=hint))
        elif _is_bad(type_, status):
            severity: Severity = "progressing" if type_ not in _FINAL_TYPES and is_young(inquiry, item) else "error"
            causes.append(inquiry.cause(severity, "Condition", text, where, details, hint="see its controller's log"))
        elif type_ in HEALTHY_CONDITIONS and status != "True":
            # An object with a Succeeded condition runs to completion, which may take any time.
            grace_seconds = math.inf if type_ == "Succeeded" else START_SECONDS
            severity = inquiry.severity(each.get("lastTransitionTime"), grace_seconds)
            causes.append(inquiry.cause(severity, "Condition", text, where, details))
        elif type_ in _READY_TYPES:
            good.append(f"{type_}=True")
    if causes:
        summary = "its conditions show trouble"
    elif good:
        summary = f"it reports {format_names(good)}"
    elif conditions_of(item):
        types = format_names(each["type"] for each in conditions_of(item))
        summary = f"none of its conditions is known to mean health: {types}"
    else:
        summary = "it exists, but has no conditions to judge it by"
    if where.namespace and is_custom(where.api_version.rpartition("/")[0]):
        owned = await _owned_causes(inquiry, item)
        if owned:
            summary += "; something that it owns has a problem"
        causes = owned + causes
    return Verdict(summary, causes, conclusive=bool(good))


async def _owned_causes(inquiry: Inquiry, item: Object) -> list[Cause]:
    namespace, uid, causes = namespace_of(item), uid_or_name(item), []
    for resource in _OWNED_RESOURCES:
        causes += await inquiry.causes_of(await inquiry.reader.grouped(resource, namespace, controller_uid, uid) or ())
    index = await inquiry.reader.all_pods(namespace)
    pods = index.by_owner.get(uid, ()) if index else ()
    causes += await trouble_causes(inquiry, pods)
    return causes + await inquiry.causes_of_pods(pods) + await next_start_causes(inquiry, pods)
