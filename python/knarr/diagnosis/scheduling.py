"""Why a pod has no node.

The scheduler's verdict is in the condition PodScheduled, since only the scheduler knows its own configuration. This
module adds what that message lacks: which taints and labels, and how much of a resource is missing.
"""

import re
from collections import Counter
from typing import Final, NamedTuple

from knarr.client.protocol import Object
from knarr.client.resources import NODES, PERSISTENT_VOLUME_CLAIMS
from knarr.codec import Quantity, json_dumps
from knarr.conventions.faults import ObjectRef
from knarr.conventions.pod_claims import claim_names
from knarr.diagnosis.devices import allocation_cause, resource_claim_causes
from knarr.diagnosis.inquiry import REACTION_SECONDS, START_SECONDS, Cause, Inquiry
from knarr.diagnosis.nodes import not_ready_causes
from knarr.diagnosis.reader import MISSING
from knarr.kits.objects import at, condition, controller_of, name_of, namespace_of
from knarr.kits.text.wording import format_count, format_names, format_quantity
from knarr.pods import Placement, host_ports, pod_total

_CORDON: Final = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
_NAMED_NODES_MAX: Final = 3
_COMPARED_BYTES_MAX: Final = 20_000_000  # the limit on (bytes of a pod's constraints) * (number of nodes)
_EFFECTS: Final = ("NoSchedule", "NoExecute")
_TAKEN_PLACE_REASONS: Final = ("HostPortInUse", "InsufficientResources", "PodAntiAffinity", "TopologySpread")
_SELECTOR_MISMATCH: Final = ("NodeSelectorMismatch", "correct the nodeSelector or node affinity, or label a node")
#: A pattern in the scheduler's message, a reason and a hint. The entries are in the reverse order of the scheduler's
#: filters. So the first match is about the nodes that passed the most filters.
#: Source: kube-scheduler `pkg/scheduler/framework/plugins`.
_SCHEDULER_FAILURES: Final = (
    ("the pod has more than", "Unschedulable", "shorten that list in the pod's spec"),
    ("required features", "Unschedulable", "upgrade the nodes, or remove the newer fields from the pod's spec"),
    ("affinity terms conflict", *_SELECTOR_MISMATCH),
    ("anti-affinity", "PodAntiAffinity", "add nodes, run fewer replicas, or make the anti-affinity a preference"),
    ("pod affinity", "PodAffinity", "start the pods that its podAffinity selects, or make it a preference"),
    ("topology spread", "TopologySpread", "add or label nodes, raise maxSkew, or use ScheduleAnyway"),
    (r"node\.kubernetes\.io/\w+-pressure", "UntoleratedTaint", "`knarr status` says what the node is short of"),
    (
        "volume|free storage|disk|CSI driver|[Cc]laim|pvc",
        "VolumeUnavailable",
        "provide a volume on a node where the pod may run",
    ),
    ("Insufficient |Too many pods", "InsufficientResources", "request less, remove other pods, or add a node"),
    ("free ports", "HostPortInUse", "use another hostPort or a Service, or add a node"),
    ("taint", "UntoleratedTaint", "add a toleration to the pod, or remove the taint"),
    ("were unschedulable", "NodesCordoned", "run knarr uncordon NODE, or add a node"),
    (r"node affinity/selector|\[NodeAffinity\]", *_SELECTOR_MISMATCH),
    ("no nodes available", "NoNodes", "add a node"),
)


class _CandidateNodes(NamedTuple):
    """The cluster's nodes, narrowed step by step by a pod's spec."""

    all: list[Object]
    selected: list[Object]  # nodes that match nodeSelector and affinity
    allowed: list[Object]  # selected nodes whose taints the pod tolerates


async def scheduling_causes(inquiry: Inquiry, pod: Object) -> list[Cause]:
    spec, name, where = pod["spec"], name_of(pod), await inquiry.workload_of(pod)
    if gates := format_names(each["name"] for each in spec.get("schedulingGates") or ()):
        severity = inquiry.severity(pod["metadata"]["creationTimestamp"], REACTION_SECONDS)
        text, hint = f"the pod waits for the scheduling gate {gates}", "check the controller that removes the gate"
        return [inquiry.cause(severity, "SchedulingGated", text, where, hint=hint, identity=gates)]
    if causes := await volume_claim_causes(inquiry, pod) + await resource_claim_causes(inquiry, pod):
        return causes
    verdict = condition(pod, "PodScheduled", "False").get("message")
    if not verdict:
        created, scheduler = pod["metadata"]["creationTimestamp"], spec.get("schedulerName")
        severity = inquiry.severity(created, REACTION_SECONDS, "error")
        text = f"the scheduler {scheduler} has not placed the pod"
        evidence = f"pod {name} is {inquiry.age(created)} old"
        hint = "check that a scheduler of this name runs" if severity == "error" else ""
        return [inquiry.cause(severity, "NotScheduled", text, where, evidence, hint=hint, identity=scheduler)]
    verdict = re.split(r"(?<=\.),? (?:preemption: |no new claims to deallocate)", verdict)[0]
    if node := at(pod, "status", "nominatedNodeName"):
        text = f"the pod waits until pods of lower priority have left node {node}"
        return [inquiry.cause("progressing", "Preempting", text, where, f"the scheduler reports: {verdict}")]
    if cause := await allocation_cause(inquiry, pod, verdict):
        return [cause]
    causes = await _unschedulable_causes(inquiry, pod, verdict)
    if causes[0].reason in _TAKEN_PLACE_REASONS and await _waits_for_predecessor(inquiry, pod):
        return inquiry.softened(causes, "progressing")
    return causes


async def _waits_for_predecessor(inquiry: Inquiry, pod: Object) -> bool:
    """Whether a new pod may just be waiting for a terminating pod of the same workload to make room."""
    if not controller_of(pod) or inquiry.seconds_since(pod["metadata"]["creationTimestamp"]) >= START_SECONDS:
        return False
    return await inquiry.workload_of(pod) in await inquiry.once(_workloads_with_stopping_pods, namespace_of(pod))


async def _workloads_with_stopping_pods(inquiry: Inquiry, namespace: str) -> set[ObjectRef]:
    with inquiry.reader.ignoring_denials():
        index = await inquiry.reader.all_pods(namespace)
    pods = index.by_namespace.get(namespace, ()) if index else ()
    return {await inquiry.workload_of(pod.stub()) for pod in pods if pod.deleted and pod.node and not pod.ended}


async def volume_claim_causes(inquiry: Inquiry, pod: Object) -> list[Cause]:
    namespace, causes = namespace_of(pod), []
    is_generated = {f"{name_of(pod)}-{each['name']}" for each in pod["spec"].get("volumes", ()) if "ephemeral" in each}
    for name in claim_names(pod):
        claim = await inquiry.reader.get(PERSISTENT_VOLUME_CLAIMS, name, namespace)
        if claim is MISSING and name not in is_generated:
            evidence, hint = f"pod {name_of(pod)} uses it", f"create it in namespace {namespace}, or correct the name"
            hint += ". A new claim is empty: if it was deleted, undo that instead"
            causes.append(inquiry.missing(PERSISTENT_VOLUME_CLAIMS, name, namespace, evidence, hint=hint))
        elif claim:
            causes += [each for each in (await inquiry.check(claim)).causes if each.severity != "warning"]
    return causes


async def _unschedulable_causes(inquiry: Inquiry, pod: Object, verdict: str) -> list[Cause]:
    spec, where = pod["spec"], await inquiry.workload_of(pod)
    obstacles = ((reason, hint) for pattern, reason, hint in _SCHEDULER_FAILURES if re.search(pattern, verdict))
    reason, hint = next(obstacles, ("Unschedulable", "change what the scheduler reports"))
    requests = pod_total(spec, "requests")
    # Build the key that merges duplicate causes. Leave out the counts in the scheduler's message, because they change.
    # Also leave out a DaemonSet pod's affinity, because it differs for each node.
    affinity = where.name if where.kind == "DaemonSet" else spec.get("affinity")
    constraints = [requests, affinity, spec.get("nodeSelector"), spec.get("tolerations")]
    identity = json_dumps([re.sub(r"\d+", "", verdict), *constraints])
    evidence = f"the scheduler reports: {verdict}"
    cause = inquiry.cause("error", reason, "no node fits the pod", where, evidence, hint=hint, identity=identity)
    if not cause.is_new:
        return [cause, *cause.related]
    if not inquiry.reader.allow_costly_request("unschedulable pods were compared with the nodes"):
        return [cause]
    if (found := await inquiry.reader.objects(NODES)) is None:
        if reason == "InsufficientResources":
            cause.evidence.append(_format_requests(requests))
        return [cause]
    if len(json_dumps([*constraints, spec.get("affinity")])) * len(found) > _COMPARED_BYTES_MAX:
        return [cause]
    placement = Placement(spec)
    selected = [each for each in found if placement.selects(name_of(each), each["metadata"].get("labels"))]
    nodes = _CandidateNodes(
        found, selected, [each for each in selected if placement.tolerates(_effective_taints(each), *_EFFECTS)]
    )
    if found and not selected:  # a selector mismatch overrides the scheduler's reason
        cause.reason, cause.hint = _SELECTOR_MISMATCH
        cause.evidence += _label_evidence(spec, found)
    elif reason == "InsufficientResources" and nodes.allowed:
        await _add_shortage_evidence(inquiry, cause, requests, nodes)
    elif reason == "HostPortInUse":
        cause.evidence.append(
            f"it needs the host port {format_names(f'{port}/{kind}' for _, kind, port in host_ports(spec))}"
        )
    cause.evidence += _taint_evidence(placement, nodes)
    if not nodes.allowed:
        down = [node for node in selected if not condition(node, "Ready", "True")]
        cause.related = [each for node in down[:_NAMED_NODES_MAX] for each in not_ready_causes(inquiry, node)]
        if down and len(down) == len(selected):
            cause.hint = "repair the nodes, or add one"
    return [cause, *cause.related]


def _effective_taints(node: Object) -> list[Object]:
    taints = at(node, "spec", "taints") or []
    is_tainted = any(each["key"] == _CORDON["key"] for each in taints)
    return [*taints, _CORDON] if at(node, "spec", "unschedulable") and not is_tainted else taints


def _taint_evidence(placement: Placement, nodes: _CandidateNodes) -> list[str]:
    by_taint: dict[str, list[str]] = {}
    for node in nodes.selected:
        for taint in _effective_taints(node):
            if not placement.tolerates([taint], *_EFFECTS):
                text = f"{taint['key']}{'=' + taint['value'] if taint.get('value') else ''}:{taint['effect']}"
                by_taint.setdefault(text, []).append(name_of(node))
    common = sorted(by_taint.items(), key=lambda each: -len(each[1]))[:2]
    return [f"it does not tolerate the taint {taint} of {_format_node_names(names)}" for taint, names in common]


def _format_node_names(nodes: list[str]) -> str:
    if len(nodes) == 1:
        return f"node {nodes[0]}"
    return f"{format_count(len(nodes), 'node')} ({format_names(nodes, _NAMED_NODES_MAX)})"


def _label_evidence(spec: Object, nodes: list[Object]) -> list[str]:
    evidence = []
    for key, value in (spec.get("nodeSelector") or {}).items():
        values = {at(node, "metadata", "labels", key) for node in nodes} - {None}
        if value not in values:
            others = f"; its values are {format_names(sorted(values))}" if values else ""
            evidence.append(f"no node has the label {key}={value}{others}")
    required = at(spec, "affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution")
    if evidence or not required:
        return evidence or ["no node has all labels of its nodeSelector"]
    terms = [
        " and ".join(
            f"{each['key']} {each['operator']} {','.join(each.get('values') or ())}".strip()
            for each in (*term.get("matchExpressions", ()), *term.get("matchFields", ()))
        )
        for term in required["nodeSelectorTerms"]
    ]
    among = " that its nodeSelector allows" if spec.get("nodeSelector") else ""
    return [f"no node{among} matches its node affinity: {', or '.join(terms)}"]


async def _add_shortage_evidence(
    inquiry: Inquiry, cause: Cause, requests: dict[str, int], nodes: _CandidateNodes
) -> None:
    """Add to the cause how much of a resource the best node lacks."""
    needed = {name: value for name, value in requests.items() if value} | {"pods": 1}
    capacity = {name_of(node): {name: _allocatable(node, name) for name in needed} for node in nodes.allowed}
    which = "node" if len(nodes.allowed) == len(nodes.all) else "eligible node"
    too_large = []
    for resource, value in needed.items():
        node = max(capacity, key=lambda name: capacity[name][resource])
        if value > (most := capacity[node][resource]):
            largest = f"the largest {which}, {node}, has {format_quantity(resource, most)} in all"
            detail = (
                f"{largest}: {format_quantity(resource, value - most)} too little" if most else f"no {which} has any"
            )
            too_large.append(f"{_format_requests({resource: value})}, but {detail}")
    if too_large:
        cause.evidence += too_large
        cause.hint = "request less, or add a node that is large enough"
        return
    if (index := await inquiry.reader.all_pods("")) is None:
        cause.evidence.append(_format_requests(requests))
        return
    free = {}
    for node, allocatable in capacity.items():
        free[node] = Counter(allocatable)
        for pod in index.by_node.get(node, ()):
            if not pod.ended:
                free[node].subtract(dict(pod.requests, pods=1))
    node = min(free, key=lambda name: sum(max(1 - free[name][each] / value, 0) for each, value in needed.items()))
    evidence = []
    for resource, value in needed.items():
        left, total = max(free[node][resource], 0), format_quantity(resource, capacity[node][resource])
        if resource == "pods" and not left:
            evidence.append(f"the closest {which}, {node}, has reached its limit of {total} pods")
        elif value > left:
            state = f"the closest {which}, {node}, has {format_quantity(resource, left)} of {total} unrequested"
            short = format_quantity(resource, value - left)
            evidence.append(f"{_format_requests({resource: value})}, but {state}: {short} too little")
    cause.evidence += evidence or [f"node {node} has enough unrequested resources now"]


def _format_requests(requests: dict[str, int]) -> str:
    amounts = [f"{format_quantity(name, value)} {name}" for name, value in requests.items() if value]
    return f"it requests {', '.join(amounts)}" if amounts else ""


def _allocatable(node: Object, resource: str) -> int:
    quantity = Quantity(at(node, "status", "allocatable", resource) or 0)
    return quantity.milli if resource == "cpu" else quantity.value
