"""A deleted claim is removed only when no pod uses it any more. On a bound claim, the condition Unused says how
long the claim has been idle. Source: kubernetes `pkg/controller/volume/pvcprotection`.

The condition Unused is computed from the cached pods, whereas Kubernetes reads a fresh list of pods.
"""

from collections.abc import Iterable
from datetime import datetime
from typing import Annotated, Any, Final

from knarr.client.errors import ApiError
from knarr.client.protocol import Object
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PODS
from knarr.controllers._plans import patch_status
from knarr.controllers.runtime.cached import pods_with_claims
from knarr.controllers.runtime.declare import Controller, ObjectRow, Question, Views, Watch, Writes
from knarr.controllers.runtime.objects import set_condition, split
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import ItsNamespace
from knarr.controllers.storage._protection import FinalizerRow, add_finalizer, awaits_finalizer, remove_finalizer
from knarr.kits.objects import at, condition_status, find_controller
from knarr.kits.text.timestamps import format_time

FINALIZER: Final = "kubernetes.io/pvc-protection"
_RETRY_SECONDS: Final = 5.0
_UNUSED: Final = {"status": "True", "reason": "NoPodsUsingPVC", "message": "No pods are currently referencing this PVC"}
_USED: Final = {"status": "False", "reason": "PodUsingPVC", "message": "A pod is currently referencing this PVC"}


class Claim(FinalizerRow):
    owners: Annotated[list[dict[str, Any]] | None, "metadata.ownerReferences"]
    phase: Annotated[str | None, "status.phase"]
    conditions: Annotated[list[dict[str, Any]] | None, "status.conditions"]


class Pod(ObjectRow):
    node: Annotated[str | None, "spec.nodeName"]
    volumes: Annotated[list[dict[str, Any]] | None, "spec.volumes"]
    grace: Annotated[int | None, "metadata.deletionGracePeriodSeconds"]


class PodState(Pod):
    phase: Annotated[str | None, "status.phase"]
    running_since: Annotated[str | None, "status.containerStatuses[max].state.running.startedAt"]
    init_running_since: Annotated[str | None, "status.initContainerStatuses[max].state.running.startedAt"]

    @property
    def has_ended(self) -> bool:
        is_stopped = self.grace is not None and not self.running_since and not self.init_running_since
        return is_stopped or self.phase in ("Succeeded", "Failed")


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Sync the finalizers and the Unused conditions of all claims in a namespace. The key is `/namespace`."""
    namespace = split(key)[1]
    claims = views[Claim].in_namespace(namespace)
    writes = [write for claim in claims for write in add_finalizer(PERSISTENT_VOLUME_CLAIMS, claim, FINALIZER)]
    writes += _update_conditions(views, namespace, claims, now)
    terminating = [claim for claim in claims if awaits_finalizer(claim, FINALIZER)]
    unused = _removable_claims(terminating, pods_with_claims(views, PodState, namespace)) if terminating else []
    if not unused:
        return Plan(writes)
    # Confirm with the server: the view may lack a new pod, and deleting the claim may delete its data.
    (pods,) = views.ask(Question(PODS.path(namespace)))
    if isinstance(pods, ApiError):
        return Plan(writes, requeue_after=_RETRY_SECONDS, report=[f"cannot list pods: {pods}"])
    unused = _removable_claims(unused, [_pod_row(pod) for pod in pods["items"]])
    writes += [remove_finalizer(PERSISTENT_VOLUME_CLAIMS, claim, FINALIZER) for claim in unused]
    return Plan(writes, requeue_after=_RETRY_SECONDS if len(unused) < len(terminating) else None)


def _update_conditions(views: Views, namespace: str, claims: list[Claim], now: datetime) -> list[Write]:
    bound = [claim for claim in claims if claim.phase == "Bound" and claim.deleted is None]
    if not bound:
        return []
    pods = (pod for pod in pods_with_claims(views, PodState, namespace) if not pod.has_ended)
    unused = {claim.name for claim in _unused_claims(bound, pods)}
    writes = []
    for claim in bound:
        wanted = _UNUSED if claim.name in unused else _USED
        if condition_status(claim.conditions, "Unused") != wanted["status"]:
            new = {"type": "Unused", "lastTransitionTime": format_time(now)} | wanted
            body = {"status": {"conditions": set_condition(claim.conditions or [], new)}}
            writes.append(patch_status(PERSISTENT_VOLUME_CLAIMS, claim, body, revision=claim.revision, missing_ok=True))
    return writes


def _pod_row(pod: Object) -> Pod:
    metadata, spec = pod["metadata"], pod["spec"]
    identity = (metadata["namespace"], metadata["name"], metadata["uid"], 0)
    return Pod(*identity, spec.get("nodeName"), spec.get("volumes"), metadata.get("deletionGracePeriodSeconds"))


def _removable_claims(claims: list[Claim], pods: Iterable[Pod]) -> list[Claim]:
    """The claims that no scheduled pod uses. An unscheduled pod gets no node while its claim is being deleted."""
    return _unused_claims(claims, (pod for pod in pods if pod.node))


def _unused_claims(claims: list[Claim], pods: Iterable[Pod]) -> list[Claim]:
    named, ephemeral = set(), set()
    for pod in pods:
        for volume in pod.volumes or ():
            if "persistentVolumeClaim" in volume:
                named.add(volume["persistentVolumeClaim"]["claimName"])
            elif "ephemeral" in volume and pod.grace != 0:
                # Ignore a pod that its node has stopped (grace period 0). In a foreground deletion, that pod waits for
                # its claim to be deleted, so the claim must not wait for the pod.
                ephemeral.add((f"{pod.name}-{volume['name']}", pod.uid))
    return [
        claim
        for claim in claims
        if claim.name not in named and (claim.name, at(find_controller(claim.owners), "uid")) not in ephemeral
    ]


CONTROLLER = Controller(
    name="persistentvolumeclaim-protection",
    account="pvc-protection-controller",
    watches=(
        Watch(PERSISTENT_VOLUME_CLAIMS, Claim, (ItsNamespace(),)),
        # "Claim" matches persistentVolumeClaim and volumeClaimTemplate. Pods with neither trigger no reconcile.
        Watch(PODS, PodState, (ItsNamespace(containing=("spec.volumes", "Claim")),)),
    ),
    writes=(
        Writes(PERSISTENT_VOLUME_CLAIMS, ("patch",), fields=("metadata.finalizers",)),
        Writes(PERSISTENT_VOLUME_CLAIMS, ("patch",), "status", ("status.conditions",)),
        Writes(PODS, ("list",)),
    ),
    reconcile=reconcile,
)
