"""Nodes, and the disruption budgets that keep them from being drained.

Source: kube-apiserver `pkg/registry/core/pod/storage/eviction.go`.
"""

from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import NAMESPACES, NODES, POD_DISRUPTION_BUDGETS, PODS
from knarr.conventions import ipv6
from knarr.conventions.faults import FaultType, host_ref, ref_of
from knarr.conventions.load_runs import run_of
from knarr.conventions.node_faults import node_findings, not_ready_findings
from knarr.diagnosis import forgotten_volumes
from knarr.diagnosis.host_agreement import read_leases, renew_time, renewal_seconds
from knarr.diagnosis.inquiry import REACTION_SECONDS, Cause, Inquiry, Verdict
from knarr.diagnosis.labels import SelectorIndex
from knarr.diagnosis.load_runs import left_over_cause
from knarr.diagnosis.object_refs import ref_to
from knarr.diagnosis.pod_index import Pod
from knarr.diagnosis.reader import MISSING
from knarr.kits.objects import at, condition, name_of, namespace_of, reason_and_message, title
from knarr.kits.text.wording import command, format_count, format_names

AGENT_UNREACHABLE: Final = FaultType("AgentUnreachable")


def not_ready_causes(inquiry: Inquiry, node: Object) -> list[Cause]:
    findings = not_ready_findings(node, inquiry.now)
    if findings and (run := run_of(node)):  # A simulated node has no machine to check.
        return [left_over_cause(inquiry, run)]
    return [inquiry.adopt(each) for each in findings]


async def check_node(inquiry: Inquiry, node: Object) -> Verdict:
    name, where = name_of(node), ref_of(node)
    if run_of(node) and (causes := not_ready_causes(inquiry, node)):
        return Verdict("it is a simulated node, and is not ready", causes)
    causes = [inquiry.adopt(each) for each in node_findings(node, inquiry.now)]
    is_ready = bool(condition(node, "Ready", "True"))
    causes += await _ipv6_causes(inquiry, node)
    causes += await forgotten_volumes.node_causes(inquiry, node)
    summary = "it is not ready" if not is_ready else "it is ready, but has a problem" if causes else "it is ready"
    if not at(node, "spec", "unschedulable"):
        return Verdict(summary, causes)
    found: list[Cause] = []
    for pod in await inquiry.reader.pods_on(name) or ():
        found += await _drain_causes(inquiry, name, pod)
    if not found:
        text = f"node {name} is cordoned, so it gets no new pods"
        hint = "when it should: " + command("knarr uncordon {}", name)
        found = [inquiry.cause("warning", "Cordoned", text, where, hint=hint)]
    return Verdict(f"{summary}, and is cordoned", causes + found)


async def unreachable_agent_causes(inquiry: Inquiry) -> list[Cause]:
    """The causes for nodes that are Ready and alive, but that the API server could not reach during this diagnosis.

    A host that has just died is still Ready, and a restarting agent closes its port for a moment. So a node is reported
    only if it renews its Lease after the failed connection, and a second connection then fails too.
    """
    ports = dict(inquiry.nodes.unreachable_ports)
    before = await read_leases(inquiry) if ports else {}
    if not before:
        return []
    await inquiry.reader.wait(renewal_seconds(map(before.get, ports)))
    after = await read_leases(inquiry)
    causes = []
    for name, port in ports.items():
        gap = inquiry.nodes.describe_gap(name)
        is_alive = name in after and renew_time(after[name]) != renew_time(before.get(name))
        if is_alive and (failure := await inquiry.nodes.why_still_unreachable(name)):
            inquiry.reader.withdraw_unchecked(gap)
            text = f"the API server cannot reach port {port} of node {name}, so logs and exec fail for its pods"
            hint = f"a firewall probably blocks it: allow TCP port {port} on that node, for the cluster's hosts only"
            evidence = (failure, "the node is Ready, and reaches the API server")
            finding = AGENT_UNREACHABLE.finding(
                host_ref(name), text, hint, evidence=evidence, fields={"port": str(port)}
            )
            causes.append(inquiry.adopt(finding))
            causes[-1].affected = [finding.object]
    return causes


async def _ipv6_causes(inquiry: Inquiry, node: Object) -> list[Cause]:
    """Warn if the cluster uses IPv6 and this node does not support it."""
    why = at(node, "metadata", "annotations", ipv6.SUPPORT)
    if not why or why == ipv6.READY:
        return []
    system = await inquiry.reader.get(NAMESPACES, "kube-system", optional=True)
    if system is None or system is MISSING or not ipv6.pod_ranges(system):
        return []
    text, hint = f"the pods of node {name_of(node)} get only IPv4", "correct that, and restart knarr there"
    return [inquiry.cause("warning", "NoIPv6", text, ref_of(node), why, hint=hint)]


async def _drain_causes(inquiry: Inquiry, node: str, pod: Pod) -> list[Cause]:
    """Why a pod of a cordoned node cannot be evicted; empty if it can."""
    return await inquiry.isolated(ref_to(PODS, pod.name, pod.namespace), _blocked_drain_causes(inquiry, node, pod))


async def _index_budgets(inquiry: Inquiry, namespace: str) -> SelectorIndex:
    budgets = await inquiry.reader.objects(POD_DISRUPTION_BUDGETS, namespace) or ()
    return SelectorIndex(inquiry.reader.budget, namespace, budgets)


async def _blocked_drain_causes(inquiry: Inquiry, node: str, pod: Pod) -> list[Cause]:
    if not pod.drained or pod.deleted or pod.ended or pod.phase == "Pending":
        return []
    budgets = await inquiry.once(_index_budgets, pod.namespace)
    own = sorted(budgets.selecting(pod.labels), key=name_of)
    if not own:
        return []
    text, where = f"node {node} is cordoned, but cannot be drained", ref_of(own[0])
    if len(own) > 1:
        names = format_names(map(name_of, own))
        evidence = f"pod {pod.name} has several PodDisruptionBudgets, so no eviction is allowed: {names}"
        return [inquiry.cause("error", "DrainBlocked", text, where, evidence, hint="let only one of them select it")]
    status = own[0].get("status") or {}
    healthy, desired = status.get("currentHealthy", 0), status.get("desiredHealthy", 0)
    may_lose_unready = at(own[0], "spec", "unhealthyPodEvictionPolicy") == "AlwaysAllow" or healthy >= desired > 0
    if status.get("disruptionsAllowed") or (not pod.ready and may_lose_unready):
        return []
    evidence = f"{title(own[0])} does not allow the eviction of pod {pod.name}"
    cause = inquiry.cause(
        "error", "DrainBlocked", text, where, evidence, _describe_requirement(own[0]), hint=_budget_hint(own[0])
    )
    if cause.is_new:
        cause.related = await inquiry.once(_unready_causes_of_budget, pod.namespace, name_of(own[0]))
    return [cause, *cause.related]


async def check_budget(inquiry: Inquiry, budget: Object) -> Verdict:
    status, where = budget.get("status") or {}, ref_of(budget)
    allowed = condition(budget, "DisruptionAllowed")
    if allowed.get("reason") == "SyncFailed":
        text = f"{title(budget)} cannot be computed, so it allows no eviction"
        hint = "use a whole number in minAvailable, or select only pods whose controller can be scaled"
        return Verdict(
            "it is broken",
            [inquiry.cause("error", "BudgetBroken", text, where, reason_and_message(allowed), hint=hint)],
        )
    if not status.get("observedGeneration"):
        severity = inquiry.severity(budget["metadata"]["creationTimestamp"], REACTION_SECONDS)
        text = f"no controller has processed {title(budget)}"
        return Verdict("it has no status", [inquiry.cause(severity, "NotObserved", text, where)])
    if status.get("disruptionsAllowed"):
        return Verdict(f"it allows {format_count(status['disruptionsAllowed'], 'eviction')}")
    pods = await _pods_of(inquiry, budget)
    if pods == []:
        text, hint = f"{title(budget)} selects no pod", "correct its selector, or delete it"
        return Verdict("it protects nothing", [inquiry.cause("warning", "SelectorMismatch", text, where, hint=hint)])
    causes: list[Cause] = []
    for pod in pods or ():
        node = await inquiry.reader.get(NODES, pod.node) if pod.node else None
        if node and at(node, "spec", "unschedulable"):
            causes += await _drain_causes(inquiry, pod.node, pod)
    if not causes:
        text = f"{title(budget)} allows no eviction, so it would block a drain"
        causes = [
            inquiry.cause(
                "warning", "NoDisruptionAllowed", text, where, _describe_requirement(budget), hint=_budget_hint(budget)
            )
        ]
    return Verdict("it allows no eviction", causes + await _unready_causes(inquiry, pods or []))


async def _pods_of(inquiry: Inquiry, budget: Object) -> list[Pod] | None:
    selector = at(budget, "spec", "selector")
    return [] if selector is None else await inquiry.reader.pods(namespace_of(budget), selector)


async def _unready_causes(inquiry: Inquiry, pods: list[Pod]) -> list[Cause]:
    return await inquiry.causes_of_pods(pod for pod in pods if not pod.ready and not pod.ended)


async def _unready_causes_of_budget(inquiry: Inquiry, namespace: str, name: str) -> list[Cause]:
    budget = await inquiry.reader.get(POD_DISRUPTION_BUDGETS, name, namespace)
    pods = await _pods_of(inquiry, budget) if budget else None
    return inquiry.bounded(ref_to(POD_DISRUPTION_BUDGETS, name, namespace), await _unready_causes(inquiry, pods or []))


def _describe_requirement(budget: Object) -> str:
    status = budget.get("status") or {}
    rule = next((f" ({field}: {value})" for field, value in budget["spec"].items() if field.endswith("vailable")), "")
    needed = format_count(status.get("desiredHealthy", 0), "ready pod")
    return f"it needs {needed}{rule}, and has {status.get('currentHealthy', 0)}"


def _budget_hint(budget: Object) -> str:
    status = budget.get("status") or {}
    if status.get("expectedPods", 0) > status.get("desiredHealthy", 0):
        return "get its other pods ready, or relax the budget"
    if "maxUnavailable" in budget["spec"]:
        return "raise maxUnavailable"
    return "lower minAvailable" + ("" if str(budget["spec"].get("minAvailable")).endswith("%") else ", or add replicas")
