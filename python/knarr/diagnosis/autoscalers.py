"""HorizontalPodAutoscalers.

Source: kube-controller-manager `pkg/controller/podautoscaler/horizontal.go`.
"""

from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import API_SERVICES
from knarr.conventions.faults import ref_of
from knarr.diagnosis.inquiry import REACTION_SECONDS, Cause, Inquiry, Verdict, has_error, only_warnings
from knarr.diagnosis.reader import MISSING
from knarr.kits.objects import at, condition, conditions_of, reason_and_message, title
from knarr.kits.text.wording import format_count

_FIRST_METRICS_SECONDS: Final = 120  # A new pod has no metrics until it has been measured twice.
#: Maps the reason of a failed metrics request to the API group that serves the metric.
_METRICS_APIS: Final = {
    "FailedGetResourceMetric": "metrics.k8s.io",
    "FailedGetContainerResourceMetric": "metrics.k8s.io",
    "FailedGetPodsMetric": "custom.metrics.k8s.io",
    "FailedGetObjectMetric": "custom.metrics.k8s.io",
    "FailedGetExternalMetric": "external.metrics.k8s.io",
}


async def check_autoscaler(inquiry: Inquiry, item: Object) -> Verdict:
    where, active = ref_of(item), condition(item, "ScalingActive")
    if not conditions_of(item):
        severity = inquiry.severity(item["metadata"]["creationTimestamp"], REACTION_SECONDS)
        text = f"no controller has processed {title(item)}"
        return Verdict("it has no status", [inquiry.cause(severity, "NotObserved", text, where)])
    if unable := condition(item, "AbleToScale", "False"):
        return Verdict(
            "it cannot scale", await _target_causes(inquiry, item) or [_cannot_scale_cause(inquiry, item, unable)]
        )
    if active.get("reason") == "ScalingDisabled":
        return Verdict("it is inactive while its target has 0 replicas", conclusive=False)
    if active.get("status") == "False":
        return Verdict("it cannot compute the number of replicas", await _missing_metrics_causes(inquiry, item, active))
    summary = f"it wants {format_count(at(item, 'status', 'desiredReplicas') or 0, 'replica')}"
    if condition(item, "ScalingLimited", "True").get("reason") == "TooManyReplicas":
        text = f"{title(item)} needs more replicas than its maximum of {item['spec']['maxReplicas']}"
        return Verdict(summary, [inquiry.cause("warning", "AtMaximum", text, where, hint="raise maxReplicas")])
    return Verdict(summary, conclusive=bool(active))


def _cannot_scale_cause(inquiry: Inquiry, item: Object, entry: Object) -> Cause:
    text, hint = f"{title(item)} cannot scale its target", "check scaleTargetRef"
    return inquiry.cause("error", "CannotScale", text, ref_of(item), reason_and_message(entry), hint=hint)


async def _target_causes(inquiry: Inquiry, item: Object, *, follow: bool = False) -> list[Cause]:
    """Check that the scale target exists. With `follow`, also diagnose the target."""
    target, namespace = item["spec"]["scaleTargetRef"], ref_of(item).namespace
    group = (target.get("apiVersion") or "").rpartition("/")[0]
    if (resource := await inquiry.reader.resource_of(group, target["kind"])) is None:
        return []
    found = await inquiry.reader.get(resource, target["name"], namespace)
    if found is MISSING:
        evidence, hint = f"{title(item)} scales it", "create it, or correct scaleTargetRef"
        return [inquiry.missing(resource, target["name"], namespace, evidence, hint=hint)]
    # Do not follow a target that is an autoscaler: it cannot be scaled, and such a chain could have any depth.
    return await inquiry.causes_of([found] if found and follow and resource.kind != item["kind"] else [])


async def _served_groups(inquiry: Inquiry) -> set[str]:
    return {each.resource.group for each in await inquiry.reader.served()}


async def _missing_metrics_causes(inquiry: Inquiry, item: Object, active: Object) -> list[Cause]:
    group, message = _METRICS_APIS.get(active.get("reason", "")), active.get("message") or ""
    if group is None:
        return [_cannot_scale_cause(inquiry, item, active)]
    text, hint = f"{title(item)} gets no metrics", f"check that {group} has this metric; new pods have none at first"
    cause = inquiry.cause("error", "NoMetrics", text, ref_of(item), message, hint=hint)
    if "missing request for" in message:
        cause.hint = "a target in percent needs resources.requests in every container of the pods"
        return [cause]
    if group not in await inquiry.once(_served_groups):
        apis = await inquiry.reader.objects(API_SERVICES)
        own = [each for each in apis or () if at(each, "spec", "group") == group]
        if own or apis is None:
            return [cause, *await inquiry.causes_of(own)]
        cause.evidence.append(f"the cluster does not serve the API {group}")
        cause.hint = (
            "install metrics-server" if group == "metrics.k8s.io" else "install a metrics adapter that serves it"
        )
        return [cause]
    causes = await _target_causes(inquiry, item, follow=True)
    if has_error(causes):
        return [*causes, cause]
    if inquiry.seconds_since(active.get("lastTransitionTime")) < _FIRST_METRICS_SECONDS or not only_warnings(causes):
        return inquiry.softened([cause], "progressing")
    return [cause]
