"""PersistentVolumeClaims and PersistentVolumes.

Source: kube-controller-manager `pkg/controller/volume/persistentvolume`.
"""

from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES
from knarr.conventions.faults import ref_of
from knarr.diagnosis.claim_data import claim_data_causes, data_verdict, volume_of
from knarr.diagnosis.forgotten_volumes import held_claim_cause
from knarr.diagnosis.inquiry import REACTION_SECONDS, START_SECONDS, Cause, Inquiry, Verdict
from knarr.diagnosis.object_refs import ref_to
from knarr.diagnosis.reader import MISSING
from knarr.kits.objects import at, condition, name_of, namespace_of, reason_and_message, title
from knarr.kits.text.wording import command, format_names
from knarr.volumes.conventions.backups import PROVISIONED_BY
from knarr.volumes.conventions.verdicts import State

_SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
_NO_PROVISIONER: Final = "kubernetes.io/no-provisioner"
_SUMMARIES: Final[dict[State | None, str]] = {
    "present": "",
    "missing": ", but its directory is missing",
    "stranded": ", but its node has left the cluster or is not ready",
    "restore-failed": ", but its restore failed",
    "diverged": ", but another node has writes that it lacks",
    None: " (its node could not be read)",
}


async def check_claim(inquiry: Inquiry, claim: Object) -> Verdict:
    spec, where, phase = claim["spec"], ref_of(claim), at(claim, "status", "phase")
    if phase == "Bound":
        errors = [reason_and_message(condition(claim, f"{each}ResizeError", "True")) for each in ("Controller", "Node")]
        text, hint = f"{title(claim)} cannot be expanded", "request a size that its storage can provide"
        causes = [inquiry.cause("warning", "ResizeFailed", text, where, *errors, hint=hint)] if any(errors) else []
        summary = f"it is bound to volume {spec.get('volumeName')}"
        if (volume := await volume_of(inquiry, claim)) is None:
            return Verdict(f"{summary} (the volume and its node could not be read)", causes)
        state, faults = await data_verdict(inquiry, where, volume or None)
        return Verdict(summary + _SUMMARIES[state], [*faults, *causes])
    restores = await claim_data_causes(inquiry, claim)
    if phase == "Lost":
        text = f"{title(claim)} has lost its volume {spec.get('volumeName')}"
        hint = "restore that PersistentVolume; only if its data is lost for good, create a new claim, which is empty"
        return Verdict("it is lost", [*restores, inquiry.cause("error", "ClaimLost", text, where, hint=hint)])
    cause = await held_claim_cause(inquiry, claim) or await _unbound_cause(inquiry, claim)
    if cause is None:
        return Verdict("it is not bound until a pod that uses it is scheduled", restores, conclusive=False)
    return Verdict("it is not bound", [*restores, cause])


async def _class_names(inquiry: Inquiry) -> str:
    return format_names(map(name_of, await inquiry.reader.objects(STORAGE_CLASSES) or ()))


async def _unbound_cause(inquiry: Inquiry, claim: Object) -> Cause | None:
    """Explain why a claim is unbound. Returns None if the StorageClass makes the claim wait for a pod."""
    spec, where, reader = claim["spec"], ref_of(claim), inquiry.reader
    class_name = spec.get("storageClassName")
    volume = spec.get("volumeName")
    created = claim["metadata"]["creationTimestamp"]
    if volume and await reader.get(PERSISTENT_VOLUMES, volume) is MISSING:
        hint = "create it, or correct volumeName"
        # Provisioners choose names with this prefix, so the volume once existed and was deleted. An undo can leave a
        # claim in this state.
        if volume.startswith("pvc-"):
            restore = command("knarr volume restore {} -n {}", name_of(claim), namespace_of(claim))
            hint = f"an administrator can bring a local volume back with `{restore}`. Otherwise {hint}"
        return inquiry.missing(PERSISTENT_VOLUMES, volume, "", f"{title(claim)} names it", hint=hint)
    storage_class = await reader.get(STORAGE_CLASSES, class_name) if class_name and not volume else None
    if storage_class is MISSING:
        names = await inquiry.once(_class_names)
        evidence = f"{title(claim)} requests it, and is not bound", f"the cluster has {names}" if names else ""
        hint = "create the class, or create the claim again with another one"
        return inquiry.missing(STORAGE_CLASSES, str(class_name), "", *evidence, hint=hint)
    has_node = at(claim, "metadata", "annotations", _SELECTED_NODE)
    events = await reader.events(claim)
    failure = next((each for each in events if each.warning and not each.message.endswith(_NO_PROVISIONER)), None)
    text = f"{title(claim)} is not bound"
    is_lazy = at(storage_class, "volumeBindingMode") == "WaitForFirstConsumer" and failure not in events[:1]
    if not has_node and (is_lazy or any(each.reason.startswith("WaitFor") for each in events[:1])):
        return None
    if failure is not None:
        evidence_of_failure = f"{inquiry.ago(failure.time)}: {failure.message}"
        hint = "see the log of its provisioner; to change its class or modes, create the claim again"
        is_shared = not {"ReadWriteMany", "ReadOnlyMany"}.isdisjoint(spec["accessModes"])
        if is_shared and at(storage_class, "provisioner") == PROVISIONED_BY[1]:
            hint = (
                "create the claim again with ReadWriteOnce;"
                " a volume for several nodes needs a driver (docs/guides/csi.md)"
            )
        return inquiry.cause("error", "ClaimUnbound", text, where, evidence_of_failure, hint=hint)
    latest = f"{inquiry.ago(events[0].time)}: {events[0].message}" if events else ""
    provisioner = at(storage_class, "provisioner")
    if provisioner and provisioner != _NO_PROVISIONER:
        waits = f"it is {inquiry.age(created)} old, and waits for a volume from the provisioner {provisioner}"
        severity = inquiry.severity(created, START_SECONDS, "error")
        hint = "check that this provisioner runs, and its log"
        return inquiry.cause(severity, "ClaimUnbound", text, where, waits, hint=hint)
    if volume or (class_name and storage_class is None):
        return inquiry.cause(inquiry.severity(created, REACTION_SECONDS), "ClaimUnbound", text, where, latest)
    is_certain = any(each.reason == "FailedBinding" or each.message.endswith(_NO_PROVISIONER) for each in events)
    needs = f"{at(spec, 'resources', 'requests', 'storage')}, {format_names(spec['accessModes'])}"
    source = f"its class {class_name} creates no volumes" if class_name else "it has no StorageClass"
    return inquiry.cause(
        "error" if is_certain else inquiry.severity(created, REACTION_SECONDS, "error"),
        "ClaimUnbound",
        text,
        where,
        f"{source}, so it needs an available PersistentVolume that matches ({needs})",
        latest,
        hint="create such a volume, or create the claim again with a class that provisions one",
    )


async def check_volume(inquiry: Inquiry, volume: Object) -> Verdict:
    status = volume.get("status") or {}
    if status.get("phase") == "Failed":
        text = f"{title(volume)} could not be reclaimed"
        hint = "to use its data again, set the policy Retain and remove its claimRef; if not, delete it and its files"
        cause = inquiry.cause("error", "VolumeFailed", text, ref_of(volume), reason_and_message(status), hint=hint)
        return Verdict("it has failed", [cause])
    summary = f"its phase is {status.get('phase')}"
    if status.get("phase") != "Bound":
        return Verdict(summary, conclusive=status.get("phase") == "Available")
    name, namespace = (at(volume, "spec", "claimRef", field) or "" for field in ("name", "namespace"))
    state, causes = await data_verdict(inquiry, ref_to(PERSISTENT_VOLUME_CLAIMS, name, namespace), volume)
    return Verdict(summary + _SUMMARIES[state], causes)
