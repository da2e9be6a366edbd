"""Whether running pods could start again, and the hints that restart them.

A running pod no longer needs the objects that it read at its start, so no other check notices their deletion.
Pods with the same needs share one lookup, and only metadata is read where that is enough.

If the user may not read an object, the pod's node is asked whether the object exists. If the node cannot answer, the
report gets only a note, because a missing permission is not a fault.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from knarr.client import resources
from knarr.client.protocol import Object
from knarr.client.workload_resources import workload_resources
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.conventions.pod_needs import Need, unmet_need
from knarr.conventions.workload_kinds import ROLLOUT_KINDS
from knarr.diagnosis.inquiry import CAUSES_MAX, Cause, Inquiry
from knarr.diagnosis.object_refs import ref_to
from knarr.diagnosis.pod_index import Pod
from knarr.diagnosis.reader import MISSING
from knarr.diagnosis.references import describe_use, missing_key_cause
from knarr.kits.objects import at, is_terminating
from knarr.kits.text.wording import command, format_names

NEEDED_RESOURCES: Final = {
    each.kind: each
    for each in (
        resources.SECRETS,
        resources.CONFIG_MAPS,
        resources.SERVICE_ACCOUNTS,
        resources.PERSISTENT_VOLUME_CLAIMS,
        resources.RESOURCE_CLAIMS,
        resources.RESOURCE_CLAIM_TEMPLATES,
        resources.RUNTIME_CLASSES,
        resources.PRIORITY_CLASSES,
    )
}
_WATCHED_BY_NODES: Final = ("Secret", "ConfigMap", "RuntimeClass")
_ROLLOUT_RESOURCES: Final = {(each.api_version, each.kind): each for each in workload_resources(ROLLOUT_KINDS)}
NOT_YET: Final = "do not restart it yet"
_DO_NOT_RESTART: Final = "Until then, do not restart or delete these pods"


class Obstacles(NamedTuple):
    """What blocks a pod's next start. An entry of `absent` names a key only if the object exists but lacks that key."""

    absent: Sequence[Need] = ()
    deleted_claims: Sequence[Object] = ()
    lost_images: Sequence[str] = ()
    unread: Sequence[Need] = ()
    doubtful: Sequence[Need] = ()  # pull secrets that are absent, but may not be needed

    @property
    def prevent_start(self) -> bool:
        return bool(self.absent or self.deleted_claims or self.lost_images)


async def obstacles_of(inquiry: Inquiry, pod: Pod) -> Obstacles:
    found = await inquiry.once(_look_up, pod.namespace, pod.needs)
    facts = await inquiry.nodes.facts(pod, is_needed=bool(found.unread or found.doubtful))
    if facts.missing is None:
        return found
    absent = list(found.absent)
    for need in (*found.unread, *found.doubtful):
        if (need.kind, need.name, "") in facts.missing:
            absent.append(need._replace(key=""))
        elif (need.kind, need.name, need.key) in facts.missing:
            absent.append(need)
    return found._replace(
        absent=absent,
        lost_images=facts.lost_images,
        unread=[each for each in found.unread if each.kind not in _WATCHED_BY_NODES],
        doubtful=[each for each in found.doubtful if (each.kind, each.name, "") not in facts.missing],
    )


async def _look_up(inquiry: Inquiry, namespace: str, needs: tuple[Need, ...]) -> Obstacles:
    absent, deleted_claims, unread, doubtful = [], [], [], []
    for need in needs:
        resource, is_claim = NEEDED_RESOURCES[need.kind], need.kind == "PersistentVolumeClaim"
        found = await inquiry.reader.get(resource, need.name, namespace, metadata=not is_claim, optional=True)
        # Metadata lists only the keys that have a field manager, so read the whole object if the key is not listed.
        if found and need.key and need.key not in found["keys"]:
            found = await inquiry.reader.get(resource, need.name, namespace, optional=True)
        if found is None:
            unread.append(need)
        elif found is MISSING and need.is_for_pulls:
            doubtful.append(need)
        elif unmet := unmet_need(need, None if found is MISSING else found.get("keys", ())):
            absent.append(unmet)
        elif is_claim and is_terminating(found):
            deleted_claims.append(found)
    return Obstacles(absent, deleted_claims, unread=unread, doubtful=doubtful)


async def next_start_causes(inquiry: Inquiry, pods: Iterable[Pod]) -> list[Cause]:
    """Why running pods could not start again."""
    causes: dict[Cause, None] = {}
    for pod in pods:
        if pod.started and not pod.deleted and not pod.runs_once:
            where = ref_to(resources.PODS, pod.name, pod.namespace)
            causes.update(dict.fromkeys(await inquiry.isolated(where, _causes_of_pod(inquiry, pod))))
    return list(causes)


async def _causes_of_pod(inquiry: Inquiry, pod: Pod) -> list[Cause]:
    obstacles = await obstacles_of(inquiry, pod)
    for kind in {each.kind for each in obstacles.unread}:
        inquiry.reader.record_note(f"running pods need a {kind} that cannot be read, so it may have been deleted")
    if not obstacles.prevent_start and not obstacles.doubtful:
        return []
    causes = await inquiry.causes_of(obstacles.deleted_claims)
    causes += [await _absence_cause(inquiry, pod, need) for need in obstacles.absent[: CAUSES_MAX + 1]]
    causes += [await _lost_image_cause(inquiry, pod, image) for image in obstacles.lost_images]
    causes += [_pull_secret_cause(inquiry, pod, need) for need in obstacles.doubtful[: CAUSES_MAX + 1]]
    for cause in causes:
        cause.affected.append(ref_of(pod.stub()))
        cause.is_dormant = True
    return causes


async def _absence_cause(inquiry: Inquiry, pod: Pod, need: Need) -> Cause:
    """The cause for a missing object or key. Pods that already fail for this reason share the cause."""
    resource, use = NEEDED_RESOURCES[need.kind], describe_use(pod.name, need)
    if need.key:
        found = await inquiry.reader.get(resource, need.name, pod.namespace, optional=True)
        cause = missing_key_cause(inquiry, ref_to(resource, need.name, pod.namespace), need.key, found, use)
        cause.history = "own"
        text, cure = f"the key {need.key} of {need.kind} {need.name} was deleted", "add the key again"
    else:
        cause = inquiry.missing(resource, need.name, pod.namespace, use, hint="")
        text, cure = f"{need.kind} {need.name} was deleted", "undo its deletion, or create it again"
    if resource == resources.PERSISTENT_VOLUME_CLAIMS:
        cure = "save the data that the pods still see, and undo the deletion; a new claim would be empty"
    # A hollow node starts a pod even if the object is missing, so the object may never have existed.
    if not pod.is_hollow:
        cause.message = f"{text}, so pods that run now cannot start again"
    cause.hint = f"{cure}. {_DO_NOT_RESTART}"
    return cause


async def _lost_image_cause(inquiry: Inquiry, pod: Pod, image: str) -> Cause:
    text = f"the loaded image {image} was deleted, so pods that run now cannot start again"
    evidence = f"pod {pod.name} runs it, and node {pod.node} has no image of this name any more"
    hint = "load it again with `knarr image load`, or push it to its registry. " + _DO_NOT_RESTART
    cause = inquiry.cause("error", "MissingImage", text, await inquiry.workload_of(pod.stub()), evidence, hint=hint)
    cause.history = "none"
    return cause


def _pull_secret_cause(inquiry: Inquiry, pod: Pod, need: Need) -> Cause:
    """The warning for a missing pull secret. It is not an error: many charts name a secret even for public images."""
    text, where = f"the pull secret {need.name} does not exist", ref_to(resources.SECRETS, need.name, pod.namespace)
    hint = "if the images are private, create it before the pods restart; otherwise remove it from imagePullSecrets"
    return inquiry.cause("warning", "MissingPullSecret", text, where, describe_use(pod.name, need), hint=hint)


async def safe_restart_hint(inquiry: Inquiry, pod: Pod, hint: str) -> str:
    """Add preconditions to a hint that ends the pod. If no new pod could start, return a warning instead."""
    obstacles = await obstacles_of(inquiry, pod)
    if obstacles.prevent_start:
        gone = [f"{each.kind} {each.name}" + (f" (key {each.key})" if each.key else "") for each in obstacles.absent]
        gone += [f"PersistentVolumeClaim {each['metadata']['name']}" for each in obstacles.deleted_claims]
        gone += [f"image {each}" for each in obstacles.lost_images]
        return f"{NOT_YET}: a new pod cannot start without {format_names(dict.fromkeys(gone))}"
    if at(await inquiry.reader.get(resources.NODES, pod.node, optional=True), "spec", "unschedulable") and pod.drained:
        return f"{NOT_YET}: node {pod.node} is cordoned, so a new pod may find no place"
    if unsure := dict.fromkeys(f"{each.kind} {each.name}" for each in (*obstacles.unread, *obstacles.doubtful)):
        return f"first make sure that a new pod does not lack {format_names(unsure)}; then: {hint}"
    return hint


async def restart_hint(inquiry: Inquiry, pod: Pod, owner: ObjectRef) -> str:
    """How to replace a pod of this workload by a new one."""
    resource = _ROLLOUT_RESOURCES.get((owner.api_version, owner.kind))
    if resource is None and owner.kind != "Pod":
        return "only new pods get the change"
    hint = "delete the pod, and create it again"
    if resource:
        workload = await inquiry.reader.get(resource, owner.name, owner.namespace, optional=True)
        hint = command("knarr rollout restart {}/{} -n {}", owner.kind.lower(), owner.name, owner.namespace)
        if at(workload, "spec", "paused"):
            return "only new pods get the change, and the rollout is paused"
        if at(workload, "spec", "updateStrategy", "type") == "OnDelete":
            hint = command("knarr delete pod {} -n {}", pod.name, pod.namespace)
    return await safe_restart_hint(inquiry, pod, hint)
