"""Asks the copy why pods stay Pending, and which budgets block a drain."""

from collections.abc import Iterator, Mapping

from knarr.client import resources
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.diagnosis.devices import with_template_names
from knarr.kits.objects import find_condition
from knarr.kits.text.wording import format_count
from knarr.plan_engine.inventory import Inventory
from knarr.plan_engine.records import Key, Ref
from knarr.plan_engine.workloads import harm
from knarr.planning.report import Harm
from knarr.values import selector_matches, selector_text
lazy from knarr.diagnosis import diagnose


def pending_reasons(
    inventory: Inventory, client: HttpClient, pods: list[Key], obstacles: Mapping[str, str]
) -> dict[Key, str]:
    """The reason that `knarr why` gives for each pending pod.

    Pods that got the same verdict from the scheduler share one diagnosis.
    """
    reasons: dict[Key, str] = {}
    known: dict[object, str] = {}
    for key in pods:
        pod = inventory.state.pods[key]
        if pod.node:
            reasons[key] = obstacles.get(pod.uid, "its node is not ready")
            continue
        item = inventory.get(resources.PODS, key) or {"spec": {}, "status": {}}
        verdict = (find_condition(item["status"].get("conditions"), "PodScheduled") or {}).get("message")
        verdict = with_template_names(verdict or "", item)
        case = (verdict, pod.owner or key) if pod.claims or not verdict else verdict
        if case not in known:
            known[case] = _ask_why(client, key)
        reasons[key] = known[case]
    return reasons


def _ask_why(client: HttpClient, key: Key) -> str:
    """Diagnose a pod as `knarr why` does. Keeps only the scheduler's evidence, since the rest differs between runs."""
    diagnosis = finish(diagnose(client, resources.PODS, key[1], key[0]))
    if not diagnosis.findings:
        return diagnosis.summary
    finding = diagnosis.findings[0]
    return "; ".join([finding.message, *(each for each in finding.evidence if each.startswith("the scheduler "))])


def budget_harms(inventory: Inventory, blocked_pods: list[Key]) -> Iterator[Harm]:
    pods = {key: dict(inventory.state.pods[key].labels) for key in blocked_pods if key in inventory.state.pods}
    for namespace in {key[0] for key in pods}:
        for budget in inventory.objects(resources.POD_DISRUPTION_BUDGETS, namespace):
            if (selector := budget["spec"].get("selector")) is None:
                continue
            text = selector_text(selector)
            if count := sum(key[0] == namespace and selector_matches(text, labels) for key, labels in pods.items()):
                status = budget.get("status") or {}
                state = f"it needs {status.get('desiredHealthy', 0)} ready, and has {status.get('currentHealthy', 0)}"
                ref = Ref("PodDisruptionBudget", namespace, budget["metadata"]["name"])
                yield harm("budget", ref, f"it blocks the eviction of {format_count(count, 'pod')} for good: {state}")
