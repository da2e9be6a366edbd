"""A deleted claim is removed only when no pod uses it any more. Source: kubernetes
`pkg/controller/volume/pvcprotection`."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Any, Final

from knarr.client.errors import ApiError
from knarr.client.protocol import Object
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PODS
from knarr.controllers.runtime.declare import Controller, ObjectRow, Question, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.runtime.wakes import ItsNamespace
from knarr.controllers.storage._protection import FinalizerRow, add_finalizer, awaits_finalizer, remove_finalizer
from knarr.controllers.storage._rows import controller_uid

FINALIZER: Final = "kubernetes.io/pvc-protection"
_RETRY_SECONDS: Final = 5.0


class Claim(FinalizerRow):
    owners: Annotated[list[dict[str, Any]] | None, "metadata.ownerReferences"]


class Pod(ObjectRow):
    node: Annotated[str | None, "spec.nodeName"]
    volumes: Annotated[list[dict[str, Any]] | None, "spec.volumes"]
    grace: Annotated[int | None, "metadata.deletionGracePeriodSeconds"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Sync the protection finalizers of all claims in a namespace, with one list of pods. The key is `/namespace`."""
    namespace = split(key)[1]
    claims = views[Claim].in_namespace(namespace)
    writes = [write for claim in claims for write in add_finalizer(PERSISTENT_VOLUME_CLAIMS, claim, FINALIZER)]
    terminating = [claim for claim in claims if awaits_finalizer(claim, FINALIZER)]
    unused = _unused_claims(terminating, views[Pod].in_namespace(namespace)) if terminating else []
    if not unused:
        return Plan(writes)
    # Confirm with the server: the view may lack a new pod, and deleting the claim may delete its data.
    (pods,) = views.ask(Question(PODS.path(namespace)))
    if isinstance(pods, ApiError):
        return Plan(writes, requeue_after=_RETRY_SECONDS, report=[f"cannot list pods: {pods}"])
    unused = _unused_claims(unused, [_pod_row(pod) for pod in pods["items"]])
    writes += [remove_finalizer(PERSISTENT_VOLUME_CLAIMS, claim, FINALIZER) for claim in unused]
    return Plan(writes, requeue_after=_RETRY_SECONDS if len(unused) < len(terminating) else None)


def _pod_row(pod: Object) -> Pod:
    metadata, spec = pod["metadata"], pod["spec"]
    identity = (metadata["namespace"], metadata["name"], metadata["uid"], 0)
    return Pod(*identity, spec.get("nodeName"), spec.get("volumes"), metadata.get("deletionGracePeriodSeconds"))


def _unused_claims(claims: list[Claim], pods: list[Pod]) -> list[Claim]:
    """The claims that no scheduled pod uses. An unscheduled pod gets no node while its claim is being deleted."""
    named, ephemeral = set(), set()
    for pod in pods:
        for volume in (pod.volumes or ()) if pod.node else ():
            if "persistentVolumeClaim" in volume:
                named.add(volume["persistentVolumeClaim"]["claimName"])
            elif "ephemeral" in volume and pod.grace != 0:
                # A pod that its node has stopped may wait for this claim, if it is deleted in the foreground.
                ephemeral.add((f"{pod.name}-{volume['name']}", pod.uid))
    return [
        claim
        for claim in claims
        if claim.name not in named and (claim.name, controller_uid(claim.owners)) not in ephemeral
    ]


CONTROLLER = Controller(
    name="persistentvolumeclaim-protection",
    account="pvc-protection-controller",
    watches=(
        Watch(PERSISTENT_VOLUME_CLAIMS, Claim, (ItsNamespace(),)),
        # A pod's volumes never change, so only its creation and deletion matter.
        Watch(PODS, Pod, (ItsNamespace(fields=("spec.volumes", "metadata.deletionGracePeriodSeconds")),)),
    ),
    writes=(Writes(PERSISTENT_VOLUME_CLAIMS, ("patch",), fields=("metadata.finalizers",)), Writes(PODS, ("list",))),
    reconcile=reconcile,
)
