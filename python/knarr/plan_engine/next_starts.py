"""Checks whether each workload could still start a new pod after the change.

A running pod may keep working although a replacement pod would fail, for example because a Secret is gone.

Only obstacles that the change causes are reported. So the checks also run once beforehand, just before the first write
that could change their results. The checks skip the namespaces that the change does not touch.
"""

import re
from collections.abc import Collection, Iterator
from typing import Final

from knarr.client import resources
from knarr.client.protocol import Object
from knarr.codec import Quantity
from knarr.conventions.pod_needs import Need, pod_needs
from knarr.conventions.workload_kinds import WORKLOAD_KINDS
from knarr.errors import StatusError
from knarr.kits.objects import at, name_of
from knarr.plan_engine.images import LOADED_IMAGES, NodeImages, full_image_name, loaded_images
from knarr.plan_engine.inventory import Inventory, group_version_plural
from knarr.plan_engine.needs import Needs
from knarr.plan_engine.outlines import Outlines, pod_spec_of
from knarr.plan_engine.records import Ref
from knarr.plan_engine.workloads import harm, unknown, without_pod_name
from knarr.planning.guard import Target
from knarr.planning.kinds import Coverage
from knarr.planning.report import Harm, Unknown

_ADMITTING: Final = (
    "limitranges",
    "namespaces",
    "priorityclasses",
    "resourcequotas",
    "runtimeclasses",
    "serviceaccounts",
)
#: A quota's refusal has the amounts only in its message. Source: apiserver `pkg/admission/plugin/resourcequota`.
_EXCEEDED: Final = re.compile(r"exceeded quota: .*, used: (\S+), limited: (\S+)")


class NextStarts:
    """Finds workloads that could not start another pod. Call `before_write` for each write, and then `judge`."""

    def __init__(self, inventory: Inventory, coverage: Coverage, before: Outlines, images: NodeImages) -> None:
        self._inventory = inventory
        self._coverage = coverage
        self._before = before
        self._images = images
        self._by_namespace: dict[str, list[Ref]] = {}
        for ref in before.workloads:
            self._by_namespace.setdefault(ref.namespace, []).append(ref)
        self._seen: set[tuple[str, bool]] = set()
        self._unmet: dict[Ref, dict[Need, str]] = {}  # the unmet needs before the change
        self._refusals: dict[Ref, str] = {}  # the refusals before the change
        self._image_list = inventory.get(resources.CONFIG_MAPS, LOADED_IMAGES)

    def before_write(self, target: Target) -> None:
        scope = target.name if target.plural == "namespaces" else target.namespace
        is_admitting = target.plural in _ADMITTING
        is_new_namespace = target.plural == "namespaces" and not scope
        if target.plural == "nodes" or target.subresource or is_new_namespace or (scope, is_admitting) in self._seen:
            return
        self._seen.add((scope, is_admitting))
        needs = Needs(self._inventory, self._coverage)
        for ref in self._by_namespace.get(scope, ()) if scope else self._before.workloads:
            workload = self._before.workload(ref)
            if ref not in self._unmet:
                self._unmet[ref] = _unmet_needs(needs, ref, workload)
            # Check a CronJob before a write to any kind, because any new pod may use up the CronJob's quota.
            if ref not in self._refusals and (is_admitting or ref.kind == "CronJob"):
                self._refusals[ref] = self._refusal(ref, workload)

    def judge(self, after: Outlines, explained: Collection[Ref]) -> Iterator[Harm | Unknown]:
        """Find the workloads that could not start another pod.

        explained: the workloads whose new pods have failed already.
        """
        needs = Needs(self._inventory, self._coverage)
        have_nodes_changed = after.nodes != self._before.nodes
        image_list = self._inventory.get(resources.CONFIG_MAPS, LOADED_IMAGES)
        removed = set[str]()
        if image_list != self._image_list:
            removed = loaded_images(self._image_list).keys() - loaded_images(image_list).keys()
        for ref in sorted(after.workloads.keys() & self._before.workloads.keys() - set(explained)):
            is_edited = after.workloads[ref] != self._before.workloads[ref]
            if not (is_edited or have_nodes_changed or removed or ref in self._unmet):
                continue
            workload = after.workload(ref)
            earlier = self._unmet.get(ref, {})
            unmet = _unmet_needs(needs, ref, workload) if ref in self._unmet else {}
            if any(not each.is_for_pulls for each in earlier) or self._refusals.get(ref):
                continue
            obstacle = (
                next((text for need, text in unmet.items() if not need.is_for_pulls), "")
                or _removed_image(workload, removed)
                or (self._new_refusal(ref, workload) if is_edited or ref in self._refusals else "")
                or (self._new_placement_problem(ref, workload, after) if is_edited or have_nodes_changed else "")
            )
            if obstacle:
                what = "its next run cannot start" if ref.kind == "CronJob" else "it could not start again"
                yield harm("cannot-start", ref, f"{what}: {obstacle}")
            elif lost := next((text for need, text in unmet.items() if need not in earlier), ""):
                yield unknown("pull-secret", ref, f"{lost}, so its next pod cannot pull an image that needs this login")

    def _new_refusal(self, ref: Ref, workload: Object) -> str:
        refusal = self._refusal(ref, workload)
        if refusal and ref not in self._refusals and self._refusal(ref, self._before.workload(ref)):
            return ""
        return refusal and f"its pods are refused: {refusal}"

    def _refusal(self, ref: Ref, workload: Object) -> str:
        """Why the copy's admission would refuse the workload's next pod, or "".

        Except for a CronJob, the next pod is assumed to replace a running pod, so a full quota does not count.
        """
        if ref.kind == "Pod":
            return ""
        template = at(workload, *WORKLOAD_KINDS[ref.kind].template_path)
        claims = {name_of(each) for each in workload["spec"].get("volumeClaimTemplates") or ()}
        volumes = [each for each in template["spec"].get("volumes") or () if each["name"] not in claims]
        volumes += [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in sorted(claims)]
        metadata = (template.get("metadata") or {}) | {"namespace": ref.namespace, "name": "", "generateName": "next-"}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"] | {"volumes": volumes}}
        try:
            place = group_version_plural(resources.PODS)
            self._inventory.server.local.request("create", *place, ref.namespace, query={"dryRun": "All"}, body=pod)
        except StatusError as error:
            if ref.kind == "CronJob" or not _fits_in_place_of_another(error.message):
                return without_pod_name(error.message)
        return ""

    def _new_placement_problem(self, ref: Ref, workload: Object, after: Outlines) -> str:
        if ref.kind == "Pod" or not self._coverage.has(resources.NODES):
            return ""
        problem = self._placement_problem(workload, after)
        return problem if problem and not self._placement_problem(self._before.workload(ref), self._before) else ""

    def _placement_problem(self, workload: Object, cluster: Outlines) -> str:
        problem = "no working node both suits its selectors and volumes, and has only taints that it tolerates"
        for node in cluster.candidate_nodes(workload):
            missing = self._images.missing(pod_spec_of(workload), node)
            if missing is None or not missing.is_certain:
                return ""
            problem = f"no suitable node has the image {missing.name}, and {missing.why}"
        return problem


def _needs_of(needs: Needs, ref: Ref, workload: Object) -> list[Need]:
    spec = pod_spec_of(workload)
    found = pod_needs(spec)
    if not spec.get("imagePullSecrets"):
        found += needs.pull_secrets_of(ref.namespace, spec.get("serviceAccountName") or "default")
    return found


def _unmet_needs(needs: Needs, ref: Ref, workload: Object) -> dict[Need, str]:
    return dict(needs.unmet(ref.namespace, _needs_of(needs, ref, workload)))


def _removed_image(workload: Object, removed: Collection[str]) -> str:
    spec = pod_spec_of(workload)
    for container in (*(spec.get("initContainers") or ()), *spec["containers"]) if removed else ():
        if full_image_name(container.get("image", "")) in removed:
            return f"the nodes remove the loaded image {container['image']}"
    return ""


def _fits_in_place_of_another(refusal: str) -> bool:
    """Whether a quota would admit the refused pod as a replacement, because the usage is still within the limit."""
    if (match := _EXCEEDED.search(refusal)) is None:
        return False
    used, limited = (
        {key: value for key, _, value in (each.partition("=") for each in part.split(","))} for part in match.groups()
    )
    return all(Quantity(used[name]) <= Quantity(limited[name]) for name in used)
