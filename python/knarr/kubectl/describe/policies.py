"""Describes namespaces, quotas, limit ranges, disruption budgets and priority classes."""

from collections.abc import Sequence

from knarr.client.errors import NotFound
from knarr.codec import Quantity
from knarr.kubectl.describe.network import describe_conditions
from knarr.kubectl.describe.registry import describes
from knarr.kubectl.describe.subject import Subject, write_header, write_names
from knarr.kubectl.describe.text import Text
from knarr.kubectl.describe.values import format_labels, join_values
from knarr.kubectl.session import Object
from knarr.values import selector_text

_SCOPES = {
    "Terminating": "Matches all pods that have an active deadline. These pods have a limited lifespan on a node before "
    "being actively terminated by the system.",
    "NotTerminating": "Matches all pods that do not have an active deadline. These pods usually include long running "
    "pods whose container command is not expected to terminate.",
    "BestEffort": "Matches all pods that do not have resource requirements set. These pods have a best effort quality "
    "of service.",
    "NotBestEffort": "Matches all pods that have at least one resource requirement set. These pods have a burstable or "
    "guaranteed quality of service.",
}
_LIMITS = ("Type", "Resource", "Min", "Max", "Default Request", "Default Limit", "Max Limit/Request Ratio")


@describes("", "Namespace", events=None)
def describe_namespace(subject: Subject, text: Text) -> None:
    write_header(subject, text, with_namespace=False)
    text.field("Status", subject.status.get("phase", ""))
    if subject.status.get("conditions"):
        describe_conditions(text, subject.status["conditions"])
    inside = f"/api/v1/namespaces/{subject.name}"
    for plural, write in (("resourcequotas", _describe_quotas), ("limitranges", _describe_limit_ranges)):
        try:
            found = subject.search(plural, inside)
        except NotFound:  # the server does not serve this resource
            continue
        text.row()
        write(text, found)


def _describe_quotas(text: Text, found: Sequence[Object]) -> None:
    if not found:
        text.row("No resource quota.")
        return
    text.row("Resource Quotas")
    inside = text.inside()
    for quota in sorted(found, key=lambda quota: quota["metadata"]["name"]):
        inside.field("Name", quota["metadata"]["name"])
        _describe_scopes(inside, quota, "* ")
        inside.row("Resource", "Used", "Hard")
        inside.row("--------", "---", "---")
        status = quota.get("status") or {}
        for name, hard in sorted((status.get("hard") or {}).items()):
            inside.row(name, (status.get("used") or {}).get(name, "0"), hard)


def _describe_scopes(text: Text, quota: Object, bullet: str) -> None:
    scopes = sorted((quota.get("spec") or {}).get("scopes") or [])
    if scopes:
        text.field("Scopes", join_values(scopes))
        for scope in scopes:
            if scope in _SCOPES:
                text.row(bullet + _SCOPES[scope])


def _describe_limit_ranges(text: Text, found: Sequence[Object]) -> None:
    if not found:
        text.row("No LimitRange resource.")
        return
    text.row("Resource Limits")
    text.inside(1).table(_LIMITS, (row for each in found for row in _limit_range_rows(each)))


def _limit_range_rows(limit_range: Object) -> list[tuple[str, ...]]:
    """A row for each type and resource that a LimitRange limits."""
    fields = ("min", "max", "defaultRequest", "default", "maxLimitRequestRatio")
    return [
        (limit["type"], name, *((limit.get(field) or {}).get(name, "-") for field in fields))
        for limit in limit_range["spec"]["limits"]
        for name in sorted({name for field in fields for name in limit.get(field) or {}})
    ]


@describes("", "LimitRange", events=None)
def describe_limit_range(subject: Subject, text: Text) -> None:
    write_names(subject, text)
    text.table(_LIMITS, _limit_range_rows(subject.item))


@describes("", "ResourceQuota", events=None)
def describe_quota(subject: Subject, text: Text) -> None:
    write_names(subject, text)
    _describe_scopes(text, subject.item, " * ")
    used = subject.status.get("used") or {}
    hard = sorted((subject.status.get("hard") or {}).items())
    text.table(
        ("Resource", "Used", "Hard"),
        ((name, _format_like_limit(used.get(name, "0"), limit), limit) for name, limit in hard),
    )


def _format_like_limit(used: str, hard: str) -> str:
    """Format the used amount in binary units if the limit has them, and otherwise in decimal units."""
    if used.endswith("i") == hard.endswith("i"):
        return used
    value = Quantity(used).value
    return str(Quantity.from_bytes(value) if hard.endswith("i") else Quantity(value))


@describes("policy", "PodDisruptionBudget")
def describe_disruption_budget(subject: Subject, text: Text) -> None:
    spec, status = subject.spec, subject.status
    write_names(subject, text)
    text.if_present("Min available", spec, "minAvailable")
    text.if_present("Max unavailable", spec, "maxUnavailable")
    text.field("Selector", selector_text(spec["selector"]) or "<none>" if "selector" in spec else "<unset>")
    text.row("Status:")
    inside = text.inside(4)
    inside.field("Allowed disruptions", status.get("disruptionsAllowed", 0))
    inside.field("Current", status.get("currentHealthy", 0))
    inside.field("Desired", status.get("desiredHealthy", 0))
    inside.field("Total", status.get("expectedPods", 0))


@describes("scheduling.k8s.io", "PriorityClass")
def describe_priority_class(subject: Subject, text: Text) -> None:
    item = subject.item
    text.field("Name", subject.name)
    text.field("Value", item["value"])
    text.field("GlobalDefault", item.get("globalDefault", False))
    text.field("PreemptionPolicy", item.get("preemptionPolicy", ""))
    text.field("Description", item.get("description", ""))
    text.field("Annotations", format_labels(subject.meta.get("annotations")))
