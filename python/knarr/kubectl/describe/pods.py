"""Describes pods and pod templates."""

from typing import Final

from knarr.kits.objects import find_controller
from knarr.kubectl.describe.containers import describe_containers, describe_resources, describe_seccomp
from knarr.kubectl.describe.registry import describes
from knarr.kubectl.describe.subject import Subject, events_about, write_labels, write_names
from knarr.kubectl.describe.text import Text
from knarr.kubectl.describe.values import annotation_lines, field_name, format_age, format_local_time, label_lines
from knarr.kubectl.describe.volumes import describe_volumes
from knarr.kubectl.session import Object
from knarr.pods import qos_class
from knarr.values import selector_text

_MIRROR: Final = "kubernetes.io/config.mirror"


def _pod_events(subject: Subject) -> list[Object]:
    """Find a pod's events. For a mirror pod, the kubelet reports them under the uid of the static pod."""
    mirrored = (subject.meta.get("annotations") or {}).get(_MIRROR)
    return events_about(subject, uid=mirrored or subject.meta["uid"])


@describes("", "Pod", events=_pod_events)
def describe_pod(subject: Subject, text: Text) -> None:
    item, meta, spec, status = subject.item, subject.meta, subject.spec, subject.status
    write_names(subject, text)
    text.if_present("Priority", spec, "priority")
    text.optional("Priority Class Name", spec.get("priorityClassName"))
    text.optional("Runtime Class Name", spec.get("runtimeClassName"))
    text.optional("Service Account", spec.get("serviceAccountName"))
    text.field("Node", f"{spec['nodeName']}/{status.get('hostIP', '')}" if spec.get("nodeName") else "<none>")
    if status.get("startTime"):
        text.field("Start Time", format_local_time(status["startTime"]))
    write_labels(subject, text)
    _describe_phase(subject, text)
    describe_seccomp(text, text, spec)
    text.field("IP", status.get("podIP", ""))
    addresses = text.list_section("IPs", status.get("podIPs"))
    for each in status.get("podIPs") or ():
        addresses.field("IP", each["ip"])
    write_controlled_by(text, meta)
    text.optional("NominatedNodeName", status.get("nominatedNodeName"))
    if spec.get("resources"):
        describe_resources(text.section("Resources"), spec["resources"])
    for title in ("Init Container", "Container", "Ephemeral Container"):
        field = field_name(title)
        if containers := spec.get(f"{field}s"):
            describe_containers(text, f"{title}s", containers, status.get(f"{field}Statuses") or (), item)
    conditions = {each["type"]: each["status"] for each in status.get("conditions") or []}
    gates = [gate["conditionType"] for gate in spec.get("readinessGates") or []]
    _describe_conditions(text, "Readiness Gates", {gate: conditions.get(gate, "<none>") for gate in gates})
    _describe_conditions(text, "Conditions", conditions)
    describe_volumes(text, spec.get("volumes") or (), step=2)
    text.field("QoS Class", status.get("qosClass") or qos_class(spec))
    _describe_placement(text, spec)
    _describe_topology_spread(text, spec)


def _describe_phase(subject: Subject, text: Text) -> None:
    meta, status = subject.meta, subject.status
    phase = status.get("phase", "")
    if meta.get("deletionTimestamp") and phase not in ("Failed", "Succeeded"):
        text.field("Status", f"Terminating (lasts {format_age(meta['deletionTimestamp'])})")
        text.field("Termination Grace Period", f"{meta.get('deletionGracePeriodSeconds', 0)}s")
    else:
        text.field("Status", phase)
    text.optional("Reason", status.get("reason"))
    text.optional("Message", status.get("message"))


def _describe_conditions(text: Text, title: str, found: dict[str, str]) -> None:
    if found:
        inside = text.section(title)
        inside.row("Type", "Status")
        for name, status in found.items():
            inside.row(f"{name} ", f"{status} ")


def write_controlled_by(text: Text, meta: Object) -> None:
    if owner := find_controller(meta.get("ownerReferences")):
        text.field("Controlled By", f"{owner['kind']}/{owner['name']}")


def _describe_placement(text: Text, spec: Object) -> None:
    text.field("Node-Selectors", *label_lines(spec.get("nodeSelector")))
    found = sorted(spec.get("tolerations") or [], key=lambda each: each.get("key", ""))
    text.field("Tolerations", *map(_format_toleration, found))


def _format_toleration(found: Object) -> str:
    key, value, effect = found.get("key", ""), found.get("value", ""), found.get("effect", "")
    text = key + (f"={value}" if value else "") + (f":{effect}" if effect else "")
    if found.get("operator") == "Exists" and not value:
        text += " op=Exists" if text else "op=Exists"
    seconds = found.get("tolerationSeconds")
    return text if seconds is None else f"{text} for {seconds}s"


def _describe_topology_spread(text: Text, spec: Object) -> None:
    found = sorted(spec.get("topologySpreadConstraints") or [], key=lambda each: each["topologyKey"])
    lines = []
    for each in found:
        line = f"{each['topologyKey']}:{each['whenUnsatisfiable']} when max skew {each['maxSkew']} is exceeded"
        if "labelSelector" in each:
            line += f" for selector {selector_text(each['labelSelector']) or '<none>'}"
        lines.append(line)
    if lines:
        text.field("Topology Spread Constraints", *lines)


def describe_pod_template(text: Text, found: Object) -> None:
    meta, spec = found.get("metadata") or {}, found["spec"]
    inside = text.section("Pod Template")
    inside.field("Labels", *label_lines(meta.get("labels")))
    if meta.get("annotations"):
        inside.field("Annotations", *annotation_lines(meta["annotations"]))
    inside.optional("Service Account", spec.get("serviceAccountName"))
    if spec.get("initContainers"):
        describe_containers(inside, "Init Containers", spec["initContainers"])
    describe_containers(inside, "Containers", spec["containers"])
    describe_volumes(inside, spec.get("volumes") or (), step=1)
    _describe_topology_spread(inside, spec)
    inside.optional("Priority Class Name", spec.get("priorityClassName"))
    _describe_placement(inside, spec)


def phase_counts(subject: Subject, labels: str) -> str:
    """Count a workload's pods by phase. `labels` is the workload's selector. Raises ApiError."""
    pods = subject.search("pods", labelSelector=labels)
    phases = [(pod.get("status") or {}).get("phase") for pod in pods if subject.controls(pod)]
    names = {"Running": "Running", "Waiting": "Pending", "Succeeded": "Succeeded", "Failed": "Failed"}
    return " / ".join(f"{phases.count(phase)} {name}" for name, phase in names.items())
