"""A deleted claim is removed only when no pod uses it any more. Source: kubernetes
`pkg/controller/volume/pvcprotection`."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Any, Final, NamedTuple

from knarr.client.errors import ApiError
from knarr.client.protocol import Object
from knarr.controllers.runtime.declare import Controller, Question, Views, Watch, Writes
from knarr.controllers.runtime.objects import CLAIMS, PODS, split
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import ItsNamespace

FINALIZER: Final = "kubernetes.io/pvc-protection"
_RETRY_SECONDS: Final = 5.0


class Claim(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    finalizers: Annotated[list[str] | None, "metadata.finalizers"]


class Pod(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    node: Annotated[str | None, "spec.nodeName"]
    volumes: Annotated[list[dict[str, Any]] | None, "spec.volumes"]
    grace: Annotated[int | None, "metadata.deletionGracePeriodSeconds"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """key: /namespace. Its claims are handled together, so that they share one list of pods."""
    namespace = split(key)[1]
    claims = views[Claim].in_namespace(namespace)
    dying = [claim for claim in claims if claim.deleted and FINALIZER in (claim.finalizers or ())]
    used = _used(views[Pod].in_namespace(namespace)) if dying else set()
    if all(claim.name in used for claim in dying):
        return Plan()
    # A pod may be too new for the view, and the claim's data may be deleted with it.
    (pods,) = views.ask(Question(PODS.path(namespace)))
    if isinstance(pods, ApiError):
        return Plan(requeue_after=_RETRY_SECONDS, report=[f"cannot list pods: {pods}"])
    used |= _used([_row(pod) for pod in pods["items"]])
    writes = [unprotect(claim) for claim in dying if claim.name not in used]
    return Plan(writes, requeue_after=_RETRY_SECONDS if len(writes) < len(dying) else None)


def _row(pod: Object) -> Pod:
    metadata, spec = pod["metadata"], pod["spec"]
    identity = (metadata["namespace"], metadata["name"], metadata["uid"], 0)
    return Pod(*identity, spec.get("nodeName"), spec.get("volumes"), metadata.get("deletionGracePeriodSeconds"))


def _used(pods: list[Pod]) -> set[str]:
    """The claims of pods that have a node. A pod without a node does not get one while its claim is being deleted."""
    names = set()
    for pod in pods:
        for volume in (pod.volumes or ()) if pod.node else ():
            if "persistentVolumeClaim" in volume:
                names.add(volume["persistentVolumeClaim"]["claimName"])
            elif "ephemeral" in volume and pod.grace != 0:
                # A pod that its node has stopped may wait for this claim, if it is deleted in the foreground.
                names.add(f"{pod.name}-{volume['name']}")
    return names


def unprotect(claim: Claim) -> Write:
    body = {"metadata": {"finalizers": [each for each in claim.finalizers or () if each != FINALIZER] or None}}
    return Write(
        "patch", CLAIMS, claim.namespace, claim.name, body, uid=claim.uid, revision=claim.revision, missing_ok=True
    )


CONTROLLER = Controller(
    name="persistentvolumeclaim-protection",
    account="pvc-protection-controller",
    watches=(
        Watch(CLAIMS, Claim, (ItsNamespace(),)),
        # A pod's volumes never change, so only its creation and deletion matter.
        Watch(PODS, Pod, (ItsNamespace(fields=("spec.volumes", "metadata.deletionGracePeriodSeconds")),)),
    ),
    writes=(Writes(CLAIMS, ("patch",), fields=("metadata.finalizers",)), Writes(PODS, ("list",))),
    reconcile=reconcile,
)
