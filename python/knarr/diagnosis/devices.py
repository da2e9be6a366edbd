"""Why a pod does not get the devices of its ResourceClaims, and which of its devices are unhealthy."""

import re
from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import DEVICE_CLASSES, RESOURCE_CLAIM_TEMPLATES, RESOURCE_CLAIMS
from knarr.conventions.resource_claims import ADMIN_ACCESS_LABEL, pod_claims
from knarr.diagnosis.inquiry import REACTION_SECONDS, START_SECONDS, Cause, Inquiry
from knarr.diagnosis.pod_index import named_device_requests, unhealthy_devices
from knarr.diagnosis.reader import MISSING
from knarr.kits.objects import at, name_of, namespace_of
from knarr.kits.text.wording import format_names

_ADMIN_HINT: Final = f"remove adminAccess, or have the namespace labelled {ADMIN_ACCESS_LABEL}=true"
_QUOTA_HINT: Final = "request fewer devices, or raise the quota"
#: A pattern in the scheduler's message, and its hint. The first match counts.
_HINTS: Final = (
    (re.escape(ADMIN_ACCESS_LABEL), _ADMIN_HINT),
    ("DynamicResources.*quota", _QUOTA_HINT),
    ("CEL runtime error", "correct the selector; test an attribute that some devices lack with `has(...)`"),
    ("device binding", "check the driver's controller, which makes the device ready"),
    ("resourceclaim not available on the node", "pods that share a claim must fit on the node of its devices"),
    ("resourceclaim in use", "at most 256 pods can share a claim: use a ResourceClaimTemplate"),
    ("resourceclaim .* is being deleted", "create the claim again once it is gone"),
    ("was not created for [Pp]od", "delete the pod, and create it anew"),
    ("timed out trying to allocate devices", "use fewer requests, alternatives or constraints"),
    ("invalid resource pools", "check the driver, whose ResourceSlices contradict each other"),
    (r"devices: .*\d in use", "request fewer devices, end pods that use them, or add a node with devices"),
    ("devices: .*untolerated taint", "add a toleration to the request, or remove the device's taint"),
    ("cannot allocate all claims", "compare the request with the devices: knarr get resourceslices -o yaml"),
    ("DynamicResources", "correct the claim"),
)
_MISSING_CLASS: Final = re.compile(r"request (\S+): device class (\S+) does not exist")
_SHORTAGE: Final = re.compile(r" devices: claim \S+, request ([^\s:/]+)")


async def resource_claim_causes(inquiry: Inquiry, pod: Object) -> list[Cause]:
    """The causes for an unscheduled pod that is waiting for its ResourceClaims."""
    namespace, causes = namespace_of(pod), []
    for each in pod_claims(pod):
        resource, name = (RESOURCE_CLAIMS, each.name) if each.name else (RESOURCE_CLAIM_TEMPLATES, each.template or "")
        found = await inquiry.reader.get(resource, name, namespace)
        if found is MISSING and not (each.name and each.is_generated):
            evidence, hint = f"pod {name_of(pod)} uses it", f"create it in namespace {namespace}, or correct the name"
            causes.append(inquiry.missing(resource, name, namespace, evidence, hint=hint))
        elif not each.name:
            causes.append(await _creation_cause(inquiry, pod, name))
        elif found and (conditions := _unmet_binding_conditions(found)):
            since = found["status"]["allocation"].get("allocationTimestamp")
            severity, where = inquiry.severity(since, START_SECONDS, "error"), await inquiry.workload_of(pod)
            text = f"the pod waits until its devices have the condition {format_names(conditions)}"
            hint = "check the driver's controller, which sets it"
            causes.append(inquiry.cause(severity, "DeviceNotReady", text, where, f"its claim is {name}", hint=hint))
    return causes


async def _creation_cause(inquiry: Inquiry, pod: Object, template: str) -> Cause:
    events = await inquiry.reader.events(pod)
    report = next((each.message for each in events if each.reason == "FailedResourceClaimCreation"), "")
    severity = inquiry.severity(pod["metadata"]["creationTimestamp"], 0 if report else REACTION_SECONDS, "error")
    hint = ""
    if report:
        hint = "correct the template"
    elif severity == "error":
        hint = "check that the controllers run"
    if ADMIN_ACCESS_LABEL in report:
        hint = _ADMIN_HINT
    elif "quota" in report:
        hint = _QUOTA_HINT
    text, where = f"no ResourceClaim was created from the template {template}", await inquiry.workload_of(pod)
    return inquiry.cause(severity, "ClaimNotCreated", text, where, report, hint=hint)


def _unmet_binding_conditions(claim: Object) -> list[str]:
    met = {
        (_device_id(device), condition["type"])
        for device in at(claim, "status", "devices") or ()
        for condition in device.get("conditions") or ()
        if condition["status"] == "True"
    }
    wanted = {
        (_device_id(device), condition)
        for device in at(claim, "status", "allocation", "devices", "results") or ()
        for condition in device.get("bindingConditions") or ()
    }
    return sorted({condition for _, condition in wanted - met})


def _device_id(device: Object) -> str:
    return f"{device['driver']}/{device['pool']}/{device['device']}"


async def allocation_cause(inquiry: Inquiry, pod: Object, verdict: str) -> Cause | None:
    """Explain the scheduler's verdict, if it is about devices. Only knarr's scheduler names the request."""
    if missing := _MISSING_CLASS.search(verdict):
        evidence = f"the request {missing[1]} of pod {name_of(pod)} uses it"
        hint = "correct the name, or install its driver; an administrator sees the names with: knarr get deviceclasses"
        return inquiry.missing(DEVICE_CLASSES, missing[2], "", evidence, hint=hint)
    hint = next((hint for pattern, hint in _HINTS if re.search(pattern, verdict)), "")
    if not hint:
        return None
    shortage = _SHORTAGE.search(verdict)
    text = f"no node has the devices for the request {shortage[1]}" if shortage else "the pod cannot get its devices"
    reports = (f"the scheduler reports: {each}" for each in with_template_names(verdict, pod).split(" devices: ", 1))
    return inquiry.cause("error", "DeviceUnavailable", text, await inquiry.workload_of(pod), *reports, hint=hint)


def with_template_names(verdict: str, pod: Object) -> str:
    """Replace the random names of generated claims, so that all replicas have the same verdict."""
    for each in pod_claims(pod):
        if each.name and each.template:
            verdict = verdict.replace(f"claim {each.name},", f"template {each.template},")
    return verdict


async def unknown_request_causes(inquiry: Inquiry, pod: Object) -> list[Cause]:
    """Warn if a container names a device request that is not in the claim.

    Such a container starts without the device. Only the first such container is reported.
    """
    claim_names = {each.entry: each.name for each in pod_claims(pod)}
    for container, reference in named_device_requests(pod["spec"]):
        name = claim_names.get(reference["name"])
        claim = await inquiry.reader.get(RESOURCE_CLAIMS, name, namespace_of(pod), optional=True) if name else None
        if not claim:
            continue
        requests = [each["name"] for each in at(claim, "spec", "devices", "requests") or ()]
        if reference["request"] not in requests:
            text = f"container {container} gets no device for the unknown request {reference['request']}"
            evidence = f"the requests of its claim {reference['name']} are: {format_names(requests) or 'none'}"
            hint = "correct `request` in the container's resources.claims, or remove it to get all devices of the claim"
            where = await inquiry.workload_of(pod)
            return [inquiry.cause("warning", "UnknownDeviceRequest", text, where, evidence, hint=hint)]
    return []


async def unhealthy_device_causes(inquiry: Inquiry, pod: Object) -> list[Cause]:
    if not (devices := unhealthy_devices(pod)):
        return []
    report = f"device {devices[0]['resourceID']} of pod {name_of(pod)}: {devices[0].get('message') or 'Unhealthy'}"
    where, hint = await inquiry.workload_of(pod), "check the device and its driver on the pod's node"
    return [inquiry.cause("warning", "DeviceUnhealthy", "a device is unhealthy", where, report, hint=hint)]
