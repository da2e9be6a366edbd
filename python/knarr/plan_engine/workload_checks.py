"""Checks whether each workload keeps its data, can get its images, and could start a new pod after the change."""

import time
from collections.abc import Iterator
from dataclasses import replace
from typing import Final, NamedTuple

from knarr.client import resources
from knarr.kits.objects import name_of
from knarr.plan_engine import backups, data_harms
from knarr.plan_engine.course import Course
from knarr.plan_engine.data_harms import WorkloadState
from knarr.plan_engine.harms import lost_nodes
from knarr.plan_engine.images import NodeImages, local_images
from knarr.plan_engine.inventory import Inventory
from knarr.plan_engine.next_starts import NextStarts
from knarr.plan_engine.outlines import Outlines, pod_spec_of
from knarr.plan_engine.records import Key, Ref
from knarr.plan_engine.workloads import unknown
from knarr.planning.guard import parse_path
from knarr.planning.kinds import Coverage
from knarr.planning.pod_data import EndedPod
from knarr.planning.report import Harm, Unknown

#: A harm of one of these types already says that a workload gets no new pods, unless the harm is brief.
_FAILED_STARTS: Final = ("admission", "degraded", "downtime", "pending", "quota", "rollback", "stopped")

Selectors = dict[Key, dict[str, str]]


class Result(NamedTuple):
    """The result of the checks. ended_pods: the pods that end; the real nodes must be asked if these pods hold data."""

    harms: list[Harm]
    unknowns: list[Unknown]
    ended_pods: list[EndedPod]


class WorkloadChecks:
    """Checks the workloads. Create this when the copy is at rest before the change."""

    def __init__(self, inventory: Inventory, coverage: Coverage) -> None:
        self._inventory = inventory
        self._coverage = coverage
        self._before = Outlines(inventory)
        self._images = NodeImages(inventory)
        self._starts = NextStarts(inventory, coverage, self._before, self._images)
        self._selectors: dict[str, Selectors] = {}  # The selectors of the Services before the change, by namespace.
        self._passwords = self._read_passwords()

    def before_request(self, method: str, path: str) -> None:
        if method != "GET" and (target := parse_path(path)):
            self._starts.before_write(target)
            if target.namespace and target.namespace not in self._selectors:
                self._selectors[target.namespace] = self._read_selectors(target.namespace)

    def finish(self, course: Course, earlier: list[Harm]) -> Result:
        """Finish the checks. earlier: the harms that were found elsewhere.

        The result includes those harms, with the paths and backups of their volumes added.
        """
        before = WorkloadState.of(course, course.before, self._before)
        after = WorkloadState.of(course, self._inventory.state, Outlines(self._inventory))
        touched = data_harms.touched_workloads(before, after)
        lasting = (each for each in earlier if each.type in _FAILED_STARTS and each.impact != "brief")
        failed = {Ref(each.kind, each.namespace, each.name) for each in lasting}
        found = [
            *self._with_details(earlier, before),
            *data_harms.path_harms(before, after, touched, self._takeovers(before, after)),
            *self._starts.judge(after.outlines, failed),
            *self._doubtful_images(before, after, touched - failed),
            *self._backup_findings(before, after),
        ]
        return Result(
            [each for each in found if isinstance(each, Harm)],
            [each for each in found if isinstance(each, Unknown)],
            list(data_harms.ended_pods(before, after, touched, course.restarted)),
        )

    def _with_details(self, harms: list[Harm], before: WorkloadState) -> Iterator[Harm]:
        claims = {each: _claim_of(each, before) for each in harms}
        paths = data_harms.claim_paths(before, {each for each in claims.values() if each})
        for each in harms:
            details = [paths[claim]] if (claim := claims[each]) in paths and claim else []
            if each.type == "stranded" and (volume := before.outlines.volume(each.name)):
                details.append(backups.describe_backup(volume, time.time()))
            yield replace(each, message="; ".join([each.message, *details]))

    def _read_selectors(self, namespace: str) -> Selectors:
        services = self._inventory.objects(resources.SERVICES, namespace)
        return {(namespace, name_of(each)): each["spec"].get("selector") or {} for each in services}

    def _takeovers(self, before: WorkloadState, after: WorkloadState) -> dict[Ref, list[Ref]]:
        """Map each old workload that has persistent data to the new workloads that take over its requests.

        A new workload takes over if it is selected by a Service that selected the old workload before.
        """
        added = sorted(after.outlines.workloads.keys() - before.outlines.workloads.keys())
        takeovers: dict[Ref, list[Ref]] = {}
        for namespace in {each.namespace for each in added} & self._selectors.keys():
            heirs = _labels(after, [each for each in added if each.namespace == namespace and _may_serve(after, each)])
            stored = (ref for ref, text in before.outlines.workloads.items() if "Claim" in text or "hostPath" in text)
            earlier = _labels(before, [each for each in stored if each.namespace == namespace])
            for key, selector in self._read_selectors(namespace).items() if earlier else ():
                if selected := _selected(selector, heirs):
                    for ref in _selected(self._selectors[namespace].get(key, {}), earlier):
                        takeovers.setdefault(ref, []).extend(selected)
        return takeovers

    def _doubtful_images(self, before: WorkloadState, after: WorkloadState, refs: set[Ref]) -> Iterator[Unknown]:
        """Yield `Unknown` findings about images that a node may lack.

        The real scheduler may choose a different node than the copy did, and a node may not list all of its images.
        """
        for ref in sorted(refs & after.outlines.workloads.keys()):
            workload = after.outlines.workload(ref)
            spec = pod_spec_of(workload)
            has_new_pods = after.uids(ref) - before.uids(ref)
            for node in after.outlines.candidate_nodes(workload) if has_new_pods and any(local_images(spec)) else ():
                if missing := self._images.missing(spec, node):
                    lacks = "lacks" if missing.is_certain else "may lack"
                    text = f"its pods may go to {name_of(node)}, which {lacks} the image {missing.name}"
                    yield unknown("missing-image", ref, f"{text}, and {missing.why}")
                    break

    def _read_passwords(self) -> dict[str, object]:
        return backups.passwords_in(self._inventory.objects(resources.SECRETS, backups.BACKUP_MASTERS[0]))

    def _backup_findings(self, before: WorkloadState, after: WorkloadState) -> Iterator[Harm | Unknown]:
        yield from backups.password_harms(self._passwords, self._read_passwords())
        if lost := {name for _, name in lost_nodes(before.state, after.state)}:
            listing = self._inventory.get(resources.CONFIG_MAPS, backups.BACKUP_MASTERS)
            working = {name for (_, name), node in after.state.nodes.items() if node.state == "True"}
            yield from backups.backup_harms(listing, lost, working)


def _claim_of(harm: Harm, before: WorkloadState) -> Key | None:
    if harm.type == "claim-deleted":
        return harm.namespace, harm.name
    return before.state.volumes["", harm.name].claim if harm.type == "stranded" else None


def _may_serve(view: WorkloadState, ref: Ref) -> bool:
    """Whether a workload may be a server. A bare pod without a probed port counts as a tool, and not as a server.

    If a Service selects such a pod, that is reported as `ungated` instead.
    """
    return ref.kind != "Pod" or any(pod.program.gated_ports for pod in view.pods.get(ref, {}).values())


def _labels(view: WorkloadState, refs: list[Ref]) -> dict[Ref, dict[str, str]]:
    """The labels of one pod of each workload that has pods."""
    return {ref: dict(pod.labels) for ref in refs for pod in list(view.pods.get(ref, {}).values())[:1]}


def _selected(selector: dict[str, str], labels: dict[Ref, dict[str, str]]) -> list[Ref]:
    return [ref for ref, own in labels.items() if selector and selector.items() <= own.items()]
