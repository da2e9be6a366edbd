"""Running pods that still use an earlier version of their image, Secret or ConfigMap."""

from collections.abc import AsyncIterator, Sequence
from typing import Final

from knarr.client.resources import CONFIG_MAPS, PODS, SECRETS
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.diagnosis.inquiry import CAUSES_MAX, Cause, Inquiry
from knarr.diagnosis.object_refs import ref_to
from knarr.diagnosis.pod_index import Pod
from knarr.diagnosis.restarts import NOT_YET, obstacles_of, restart_hint

_REASONS: Final = {"Secret": "StaleSecret", "ConfigMap": "StaleConfigMap"}
_RESOURCES: Final = {each.kind: each for each in (SECRETS, CONFIG_MAPS)}


async def stale_causes(inquiry: Inquiry, pods: Sequence[Pod]) -> list[Cause]:
    causes: dict[Cause, None] = {}
    pending = (pod for pod in pods if pod.phase == "Pending" and not pod.deleted)
    waiting = {await inquiry.workload_of(pod.stub()) for pod in pending}
    for pod in pods:
        if pod.started and not pod.deleted:
            where = ref_to(PODS, pod.name, pod.namespace)
            causes.update(dict.fromkeys(await inquiry.isolated(where, _causes_of_pod(inquiry, pod, waiting))))
    return list(causes)


async def _causes_of_pod(inquiry: Inquiry, pod: Pod, waiting: set[ObjectRef]) -> list[Cause]:
    """The causes for one pod.

    waiting: the workloads that have a pod which has not started.
    """
    causes = []
    for reason, text, evidence in [each async for each in _outdated_parts(inquiry, pod)][: CAUSES_MAX + 1]:
        where = await inquiry.workload_of(pod.stub())
        cause = inquiry.cause("warning", reason, text, where, evidence)
        # The workload's pods share this cause and its hint. A restart is safe only if every pod can start again.
        # So if the hint from an earlier pod warns against a restart, keep that hint.
        if not cause.hint.startswith(NOT_YET):
            hint = await restart_hint(inquiry, pod, where)
            cause.hint = f"{NOT_YET}: one of its new pods has not started" if where in waiting else hint
        cause.affected.append(ref_of(pod.stub()))
        causes.append(cause)
    return causes


async def _outdated_parts(inquiry: Inquiry, pod: Pod) -> AsyncIterator[tuple[str, str, str]]:
    """The reason, message and evidence of each finding."""
    facts = await inquiry.nodes.facts(pod)
    for image in facts.old_images:
        evidence = f"pod {pod.name} runs another image than the one that has this name on node {pod.node} now"
        yield "StaleImage", f"image {image} changed after the pod started", evidence
    for kind, name, is_mounted in pod.read_once:
        has_changed = None if is_mounted else facts.sources.get(f"{kind}/{name}")
        # If the node cannot tell whether the object changed, use the time of the object's last write.
        # That time does not show which keys changed.
        written = await inquiry.once(_last_write_time, kind, name, pod.namespace) if has_changed is None else 0
        if not has_changed and written <= pod.started:
            continue
        if any(each[:2] == (kind, name) for each in (await obstacles_of(inquiry, pod)).absent):
            continue
        use = "files that are mounted with subPath" if is_mounted else "variables"
        evidence = (
            f"pod {pod.name} still has"
            if has_changed
            else f"it was written {inquiry.ago(written)}; pod {pod.name} may still have"
        )
        evidence += f" the earlier values, because {use} are read only at the start"
        yield _REASONS[kind], f"{kind} {name} changed after the pod started", evidence


async def _last_write_time(inquiry: Inquiry, kind: str, name: str, namespace: str) -> float:
    found = await inquiry.reader.get(_RESOURCES[kind], name, namespace, metadata=True, optional=True)
    return float(found["written"]) if found else 0
