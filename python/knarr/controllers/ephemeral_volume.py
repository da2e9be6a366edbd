"""Creates the claim for a pod's ephemeral volume. It is deleted with the pod. Source: kubernetes
`pkg/controller/volume/ephemeral`."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Any, NamedTuple

from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import CLAIMS, PODS, controller_reference, split
from knarr.controllers.runtime.plan import Event, Plan, Write, reference
from knarr.controllers.runtime.wakes import ItsController, Itself


class Pod(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    volumes: Annotated[list[dict[str, Any]] | None, "spec.volumes"]


class Claim(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """key: namespace/name of a pod."""
    plan = Plan()
    pod = views[Pod].get(*split(key))
    if pod is None or pod.deleted is not None:
        return plan
    for volume in pod.volumes or ():
        template = (volume.get("ephemeral") or {}).get("volumeClaimTemplate")
        name = f"{pod.name}-{volume['name']}"
        if template is None or views[Claim].get(pod.namespace, name) is not None:
            continue
        meta = template.get("metadata") or {}
        body = {
            "apiVersion": "v1",
            "kind": CLAIMS.kind,
            "metadata": {
                "name": name,
                "ownerReferences": [controller_reference(PODS, pod.name, pod.uid)],
                "labels": meta.get("labels"),
                "annotations": meta.get("annotations"),
            },
            "spec": template["spec"],
        }
        text = f"ephemeral volume controller failed to create PVC {pod.namespace}/{name}: {{error}}"
        failed = Event(reference(PODS, pod.namespace, pod.name, pod.uid), "FailedBinding", text, "Warning")
        plan.writes.append(Write("create", CLAIMS, pod.namespace, body=body, exists_ok=True, on_failure=failed))
    return plan


CONTROLLER = Controller(
    name="ephemeral-volume",
    account="ephemeral-volume-controller",
    watches=(
        Watch(PODS, Pod, (Itself(fields=(), containing=("spec.volumes", '"ephemeral"')),)),
        Watch(CLAIMS, Claim, (ItsController("Pod"),)),
    ),
    writes=(Writes(CLAIMS, ("create",)),),
    reconcile=reconcile,
    extra_rules=({"apiGroups": [""], "resources": ["pods/finalizers"], "verbs": ["update"]},),
)
