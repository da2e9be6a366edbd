"""Creates the claim for a pod's ephemeral volume. The claim is deleted with the pod. Source: kubernetes
`pkg/controller/volume/ephemeral`."""

from datetime import datetime
from typing import Annotated, Any

from knarr.client.protocol import Object
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PODS
from knarr.controllers._plans import reference_to, with_kind
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import controller_reference, split
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import Itself
from knarr.kits.objects import at, find_controller


class Pod(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    volumes: Annotated[list[dict[str, Any]] | None, "spec.volumes"]


class Claim(ObjectRow):
    owners: Annotated[list[dict[str, Any]] | None, "metadata.ownerReferences"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Create the missing claims for the pod or the claim with the key `namespace/name`.

    A claim is named POD-VOLUME, and both parts may contain hyphens, so each prefix is tried as a pod's name."""
    plan = Plan()
    namespace, name = split(key)
    parts = name.split("-")
    for count in range(1, len(parts) + 1):
        pod = views[Pod].get(namespace, "-".join(parts[:count]))
        if pod is None or pod.deleted is not None:
            continue
        for volume in pod.volumes or ():
            if name in (pod.name, f"{pod.name}-{volume['name']}"):
                _ensure_claim(views, plan, pod, volume)
    return plan


def _ensure_claim(views: Views, plan: Plan, pod: Pod, volume: Object) -> None:
    template = (volume.get("ephemeral") or {}).get("volumeClaimTemplate")
    if template is None:
        return
    name = f"{pod.name}-{volume['name']}"
    claim = views[Claim].get(pod.namespace, name)
    if claim is None:
        meta = template.get("metadata") or {}
        metadata = {
            "name": name,
            "ownerReferences": [controller_reference(PODS, pod.name, pod.uid)],
            "labels": meta.get("labels"),
            "annotations": meta.get("annotations"),
        }
        body = with_kind(PERSISTENT_VOLUME_CLAIMS, metadata=metadata, spec=template["spec"])
        failed = _failed_binding_event(pod, volume, f"create PVC {name}: {{error}}")
        plan.writes.append(
            Write("create", PERSISTENT_VOLUME_CLAIMS, pod.namespace, body=body, exists_ok=True, on_failure=failed)
        )
    elif at(find_controller(claim.owners), "uid") != pod.uid:
        why = f"PVC {pod.namespace}/{name} was not created for pod {pod.namespace}/{pod.name} (pod is not owner)"
        plan.events.append(_failed_binding_event(pod, volume, why))


def _failed_binding_event(pod: Pod, volume: Object, why: str) -> Event:
    regarding = reference_to(PODS, pod)
    return Event(regarding, "FailedBinding", f"ephemeral volume {volume['name']}: {why}", "Warning")


CONTROLLER = Controller(
    name="ephemeral-volume",
    account="ephemeral-volume-controller",
    source="ephemeral_volume",
    watches=(
        Watch(PODS, Pod, (Itself(fields=(), containing=("spec.volumes", '"ephemeral"')),)),
        Watch(PERSISTENT_VOLUME_CLAIMS, Claim, (Itself(),)),
    ),
    writes=(Writes(PERSISTENT_VOLUME_CLAIMS, ("create",)),),
    reconcile=reconcile,
    extra_rules=({"apiGroups": [""], "resources": ["pods/finalizers"], "verbs": ["update"]},),
)
