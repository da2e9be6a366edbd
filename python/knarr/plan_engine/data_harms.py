"""Finds what a change does to the data at each workload's mount paths.

diagnosis/data_losses.py compares where each path's data is stored before and after the change.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from knarr.client.protocol import Object
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.diagnosis.data_losses import data_losses, is_bound_to_host
from knarr.diagnosis.data_table import data_table, ephemeral_paths
from knarr.kits.objects import name_of
from knarr.kits.text.wording import format_names
from knarr.plan_engine.course import Course
from knarr.plan_engine.outlines import Outlines
from knarr.plan_engine.records import Key, Pod, Ref, State
from knarr.plan_engine.workloads import harm, unknown
from knarr.planning.pod_data import EndedPod
from knarr.planning.report import Harm, Unknown


@dataclass(frozen=True, slots=True)
class WorkloadState:
    """The cluster before or after the change. pods: the live pods on nodes that are not lost, by their workload."""

    state: State
    outlines: Outlines
    pods: dict[Ref, dict[Key, Pod]]

    @classmethod
    def of(cls, course: Course, state: State, outlines: Outlines) -> WorkloadState:
        pods: dict[Ref, dict[Key, Pod]] = {}
        for key, pod in state.pods.items():
            if pod.is_live and state.node_state(pod.node) != "Unknown":
                ref = course.workloads[pod.uid]
                pods.setdefault(ref if ref in outlines.workloads else Ref("Pod", *key), {})[key] = pod
        return cls(state, outlines, pods)

    def uids(self, ref: Ref) -> set[str]:
        return {pod.uid for pod in self.pods.get(ref, {}).values()}

    def objects(self, refs: set[Ref]) -> Iterator[Object]:
        """Yield the objects that `data_table` needs: these workloads, their pods, and their namespaces' storage."""
        yield from self.outlines.storage({each.namespace for each in refs})
        for ref in sorted(refs & self.outlines.workloads.keys()):
            workload = self.outlines.workload(ref)
            yield workload
            owner = {"apiVersion": workload["apiVersion"], "kind": ref.kind, "uid": workload["metadata"]["uid"]}
            for pod in self.pods.get(ref, {}).values() if ref.kind != "Pod" else ():
                metadata = {"uid": pod.uid, "ownerReferences": [owner | {"controller": True}]}
                yield {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"nodeName": pod.node}}


def touched_workloads(before: WorkloadState, after: WorkloadState) -> set[Ref]:
    """The workloads that were created, edited or deleted, or whose set of pods has changed."""
    old, new = before.outlines.workloads, after.outlines.workloads
    return {ref for ref in {*old, *new} if old.get(ref) != new.get(ref) or before.uids(ref) != after.uids(ref)}


def path_harms(
    before: WorkloadState, after: WorkloadState, touched: set[Ref], takeovers: dict[Ref, list[Ref]]
) -> Iterator[Harm | Unknown]:
    """The harms to the data at the workloads' paths.

    A deleted claim is not reported here, because `claim-deleted` names its paths.
    """
    heirs = {
        _object_ref(before, ref): [_object_ref(after, each) for each in others] for ref, others in takeovers.items()
    }
    refs = touched | takeovers.keys()
    harmed = set()
    for loss in data_losses(before.objects(refs), after.objects(refs), heirs):
        ref = Ref(loss.path.workload.kind, loss.path.workload.namespace, loss.path.workload.name)
        if loss.former.source == "host" or _has_kept_claim(
            before.state, after.state, (ref.namespace, loss.former.claim)
        ):
            harmed.add(ref)
            if loss.is_certain:
                yield harm("data-hidden", ref, loss.text, "data")
            else:
                yield unknown("data-at-risk", ref, f"a variable decides whether it finds its data at {loss.path.path}")
    for ref in sorted(touched - harmed):
        yield from _possible_move(before, after, ref)


def _object_ref(view: WorkloadState, ref: Ref) -> ObjectRef:
    return ref_of(view.outlines.workload(ref))


def _has_kept_claim(before: State, after: State, key: Key) -> bool:
    """Whether a claim existed before the change, and stays.

    A claim that the copy lacks may just be unreadable, so the result is True if a ready pod used the claim before.
    """
    old, new = before.claims.get(key), after.claims.get(key)
    if old is None:
        return any(key[1] in pod.claims and pod.is_ready for own, pod in before.pods.items() if own[0] == key[0])
    return new is not None and new.uid == old.uid and not new.is_terminating


def _possible_move(before: WorkloadState, after: WorkloadState, ref: Ref) -> Iterator[Unknown]:
    """Yield an `Unknown` if a replacement pod might land on another node, away from the workload's hostPath data.

    In the copy, the new pod stays on the node with the directory. The real scheduler may choose another node.
    """
    is_replaced = before.uids(ref) - after.uids(ref) and after.uids(ref) - before.uids(ref)
    if ref.kind == "DaemonSet" or not is_replaced or '"hostPath"' not in after.outlines.workloads.get(ref, ""):
        return
    workload = after.outlines.workload(ref)
    nodes = {pod.node for pod in before.pods[ref].values()}
    others = list(
        islice((name for each in after.outlines.candidate_nodes(workload) if (name := name_of(each)) not in nodes), 1)
    )
    directories = {path.path: row.directory for path, row in data_table([workload]).items() if is_bound_to_host(row)}
    for path, directory in directories.items() if others else ():
        text = f"nothing keeps its new pods on {format_names(sorted(nodes))}, which has the directory {directory}"
        yield unknown("data-at-risk", ref, f"{text}. On another node, they do not find their data at {path}")


def claim_paths(before: WorkloadState, claims: set[Key]) -> dict[Key, str]:
    """Which workload mounts each of these claims at which path, such as `Deployment web has it at /data`."""
    refs = {
        ref
        for ref, pods in (before.pods.items() if claims else ())
        if any((ref.namespace, name) in claims for pod in pods.values() for name in pod.claims)
    }
    return {
        (path.workload.namespace, row.claim): f"{path.workload.kind} {path.workload.name} has it at {path.path}"
        for path, row in data_table(before.objects(refs)).items()
    }


def ended_pods(
    before: WorkloadState, after: WorkloadState, touched: set[Ref], restarted: set[str]
) -> Iterator[EndedPod]:
    """The running pods that the change removes or restarts, and that therefore lose their local files.

    restarted: the uids of the pods that get another image.
    """
    for ref in sorted(touched & before.outlines.workloads.keys()):
        staying = after.uids(ref)
        pods = {key: pod for key, pod in before.pods.get(ref, {}).items() if pod.phase == "Running"}
        pods = {key: pod for key, pod in pods.items() if pod.uid not in staying or pod.uid in restarted}
        paths = ephemeral_paths(before.outlines.workload(ref)) if pods else {}
        for (_, name), pod in pods.items():
            yield EndedPod(*ref, name, pod.uid, pod.node, paths, is_replaced=pod.uid not in staying)
