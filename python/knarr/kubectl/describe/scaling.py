"""HorizontalPodAutoscaler: its metrics, each with the current value and the target."""

from knarr.kits.text.gofmt import quoted
from knarr.kubectl.describe.registry import describes
from knarr.kubectl.describe.subject import Subject, write_header
from knarr.kubectl.describe.text import Text
from knarr.kubectl.describe.values import field_name, format_local_time
from knarr.kubectl.session import Object


@describes("autoscaling", "HorizontalPodAutoscaler", versions=("v2",))
def describe_autoscaler(subject: Subject, text: Text) -> None:
    meta, spec, status = subject.meta, subject.spec, subject.status
    write_header(subject, text)
    text.field("CreationTimestamp", format_local_time(meta["creationTimestamp"]))
    scaled = spec["scaleTargetRef"]
    text.field("Reference", f"{scaled['kind']}/{scaled['name']}")
    text.field("Metrics", "( current / target )")
    current = status.get("currentMetrics") or []
    for at, metric in enumerate(spec.get("metrics") or []):
        _describe_metric(text.inside(), metric, current[at] if at < len(current) else {})
    text.field("Min replicas", spec.get("minReplicas", "<unset>"))
    text.field("Max replicas", spec["maxReplicas"])
    if spec.get("behavior"):
        inside = text.section("Behavior")
        _describe_behavior(inside, "Scale Up", spec["behavior"].get("scaleUp"))
        _describe_behavior(inside, "Scale Down", spec["behavior"].get("scaleDown"))
    numbers = f"{status.get('currentReplicas', 0)} current / {status.get('desiredReplicas', 0)} desired"
    text.field(f"{scaled['kind']} pods", numbers)
    if status.get("conditions"):
        rows = (
            (each["type"], each["status"], each.get("reason", ""), each.get("message", ""))
            for each in status["conditions"]
        )
        text.section("Conditions").table(("Type", "Status", "Reason", "Message"), rows)


def _describe_metric(text: Text, metric: Object, measured: Object) -> None:
    """Describe one metric. `measured` is its entry in the status, or {}."""
    kind = metric["type"]
    field = field_name(kind)
    if field not in metric:
        return text.row(f"<unknown metric type {quoted(kind)}>")
    wanted, target = metric[field], metric[field]["target"]
    now = (measured.get(field) or {}).get("current") or {}
    if kind in ("Resource", "ContainerResource"):
        inside = f' of container "{wanted["container"]}"' if kind == "ContainerResource" else ""
        name = f"resource {wanted['name']}{inside} on pods"
        if "averageValue" in target:
            return text.field(name, f"{now.get('averageValue', '<unknown>')} / {target['averageValue']}")
        used = (
            f"{now['averageUtilization']}% ({now.get('averageValue')})" if "averageUtilization" in now else "<unknown>"
        )
        goal = f"{target['averageUtilization']}%" if "averageUtilization" in target else "<auto>"
        return text.field(f"{name}  (as a percentage of request)", f"{used} / {goal}")
    name, value = quoted(wanted["metric"]["name"]), "averageValue" if "averageValue" in target else "value"
    if kind == "Object":
        name += f" on {wanted['describedObject']['kind']}/{wanted['describedObject']['name']}"
    elif kind == "Pods":
        name += " on pods"
    if kind != "Pods":
        name += " (target average value)" if value == "averageValue" else " (target value)"
    text.field(name, f"{now.get(value, '<unknown>')} / {target.get(value, '0')}")


def _describe_behavior(text: Text, title: str, rules: Object | None) -> None:
    if rules is None:
        return
    inside = text.section(title)
    if "stabilizationWindowSeconds" in rules:
        inside.row(f"Stabilization Window: {rules['stabilizationWindowSeconds']} seconds")
    if rules.get("policies"):
        inside.row(f"Select Policy: {rules.get('selectPolicy', 'Max')}")
        policies = inside.section("Policies")
        for each in rules["policies"]:
            period = f"Period: {each['periodSeconds']} seconds"
            policies.row(f"- Type: {each['type']}", f"Value: {each['value']}", period)
