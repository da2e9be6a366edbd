"""Deletes the pods that keep a StatefulSet from rolling out a new template.

While any pod is unready, the StatefulSet controller replaces no pods, even if the new template would repair that pod.
Source: Kubernetes' documentation of StatefulSets, "Forced rollback".
"""

from contextlib import suppress
from typing import Final

from knarr.client import resources as kinds
from knarr.client.errors import ApiError, Conflict, NotFound
from knarr.client.http import HttpClient
from knarr.client.protocol import Object, Preconditions
from knarr.kits.objects import at, controller_uid, is_outdated, is_ready, is_terminating, labels_of, name_of, uid_of
from knarr.kits.polling import Polls
from knarr.undo.executor import POLL_SECONDS
from knarr.undo.plan import Note, UndoPlan
from knarr.values import selector_text

REVISION_HASH: Final = "controller-revision-hash"
_OBSERVED_SECONDS_MAX: Final = 10.0


async def free_stateful_sets(client: HttpClient, plan: UndoPlan) -> list[Note]:
    """Delete the stuck pods of each StatefulSet that got a different template from the plan.

    Returns a note for each StatefulSet whose pods could not be deleted.
    """
    notes = []
    for step in plan.steps:
        is_new_template = at(step.live, "spec", "template") != at(step.body, "spec", "template")
        if step.action == "update" and step.key.is_a(kinds.STATEFUL_SETS) and is_new_template:
            try:
                await delete_stuck_pods(client, await _await_observed(client, step.key.name, step.key.namespace))
            except ApiError as error:
                text = f"{step.key} may keep an unready pod of the undone template: {error.message}"
                notes.append(Note(text, f"see `knarr why {step.key.arguments}`", step.key))
    return notes


async def _await_observed(client: HttpClient, name: str, namespace: str) -> Object:
    """Wait until the controller has observed a StatefulSet's spec.

    Until then, the controller could recreate a deleted pod from the old template.
    """
    client = client._patient()
    async for _ in Polls(_OBSERVED_SECONDS_MAX, POLL_SECONDS, client.wire.sleep):
        if not is_outdated(live := await client.get(kinds.STATEFUL_SETS, name, namespace)):
            break
    return live


async def delete_stuck_pods(client: HttpClient, stateful_set: Object) -> None:
    """Delete the pods that are unready, and that the rollout would replace anyway. Raises ApiError."""
    spec = stateful_set["spec"]
    revision = at(stateful_set, "status", "updateRevision")
    if not revision or is_outdated(stateful_set) or at(spec, "updateStrategy", "type") != "RollingUpdate":
        return
    namespace = stateful_set["metadata"]["namespace"]
    first = (at(spec, "ordinals", "start") or 0) + (at(spec, "updateStrategy", "rollingUpdate", "partition") or 0)
    for pod in (await client.list(kinds.PODS, namespace, label_selector=selector_text(spec["selector"])))["items"]:
        is_earlier = controller_uid(pod) == uid_of(stateful_set) and labels_of(pod).get(REVISION_HASH) != revision
        if not is_earlier or is_ready(pod) or is_terminating(pod):
            continue
        ordinal = name_of(pod).rpartition("-")[2]
        if ordinal.isdecimal() and int(ordinal) >= first and not await _holds_doomed_claim(client, pod):
            with suppress(NotFound, Conflict):
                await client.delete(kinds.PODS, name_of(pod), namespace, preconditions=Preconditions(uid_of(pod)))


async def _holds_doomed_claim(client: HttpClient, pod: Object) -> bool:
    """Whether a pod uses a claim that is being deleted. Deleting its last pod would remove the claim."""
    for volume in pod["spec"].get("volumes") or ():
        if name := at(volume, "persistentVolumeClaim", "claimName"):
            with suppress(NotFound):
                if is_terminating(await client.get(kinds.PERSISTENT_VOLUME_CLAIMS, name, pod["metadata"]["namespace"])):
                    return True
    return False
