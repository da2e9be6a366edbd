"""Claims and volumes that are being deleted. Unblocking the deletion may destroy data, so each hint warns first."""

from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.conventions.faults import ref_of
from knarr.conventions.pod_claims import claim_names
from knarr.diagnosis.inquiry import REACTION_SECONDS, Cause, Inquiry
from knarr.diagnosis.reader import MISSING
from knarr.kits.objects import at, name_of, namespace_of, title
from knarr.kits.text.wording import command, format_names

CLAIM_FINALIZER: Final = "kubernetes.io/pvc-protection"
VOLUME_FINALIZER: Final = "kubernetes.io/pv-protection"
_RETAIN: Final = """knarr patch pv {} -p '{{"spec":{{"persistentVolumeReclaimPolicy":"Retain"}}}}'"""
_LOCAL_PATH: Final = "knarr.dev/local-path"


def loses_data(volume: Object | None) -> bool:
    """Whether the data is deleted with the claim. True for an unreadable volume, which may have any reclaim policy."""
    return bool(at(volume, "spec", "persistentVolumeReclaimPolicy") != "Retain")


def claim_hint(claim: Object, volume: Object | None) -> str:
    """What to do about a bound claim that will be deleted as soon as its pods are gone."""
    name = claim["spec"]["volumeName"]
    if not loses_data(volume):
        reuse = command("to use it again, remove the claimRef of volume {}, and name that in a new claim", name)
        return f"the policy Retain keeps the data. Delete the pods that use the claim; {reuse}"
    hint = f"with the policy Delete, the data goes with the pod. To keep it, first run `{command(_RETAIN, name)}`"
    annotations = at(volume, "metadata", "annotations") or {}
    if annotations.get("pv.kubernetes.io/provisioned-by") == _LOCAL_PATH:
        if annotations.get("knarr.dev/bin") == "false":
            hint += ". This volume does not go to the bin"
        else:
            restore = command("knarr volume restore {} -n {}", name_of(claim), namespace_of(claim))
            hint += f". Otherwise it stays in the node's bin, by default for three days; `{restore}` brings it back"
    return f"{hint}. The deletion ends when the pods that use the claim are deleted"


def volume_hint(volume: Object) -> str:
    """What to do about a deleted volume that a claim still holds."""
    if not loses_data(volume):
        return "it stays until its claim is deleted; the policy Retain then keeps the data"
    retain = command(_RETAIN, name_of(volume))
    return f"it stays until its claim is deleted, and with the policy Delete the data goes too. To keep that: {retain}"


async def claim_causes(inquiry: Inquiry, claim: Object, deleted: str) -> list[Cause]:
    """The cause for a claim whose own deletion, or whose namespace's deletion, began at the time `deleted`."""
    namespace, name = namespace_of(claim), name_of(claim)
    if "spec" not in claim:  # only the claim's metadata was listed
        claim = await inquiry.reader.get(PERSISTENT_VOLUME_CLAIMS, name, namespace, optional=True) or claim
    index = await inquiry.reader.all_pods(namespace)
    users = index.by_claim.get((namespace, name), []) if index else []
    severity = inquiry.severity(deleted, REACTION_SECONDS, "error")
    text, hint = f"the deletion of {title(claim)} waits for the pods that use it", "it has no volume: delete those pods"
    fields = {}
    if volume_name := at(claim, "spec", "volumeName"):
        volume = await inquiry.reader.get_if_allowed(PERSISTENT_VOLUMES, volume_name)
        running = [pod.name for pod in users if pod.node and not pod.deleted]
        if running and volume is not MISSING:
            fields = {"pod": running[-1], "losesData": str(loses_data(volume)).lower()}
        hint = claim_hint(claim, volume)
        if loses_data(volume):
            text = f"{title(claim)} is being deleted, and its data goes when its pods do"
            if running:
                severity = "error"  # Any eviction or rollout now destroys the data.
    elif "spec" not in claim:
        hint = "with the policy Delete, the data goes with the pod. To keep it, first give its volume the policy Retain"
    evidence = [f"its deletion began {inquiry.age(deleted)} ago, and the finalizer {CLAIM_FINALIZER} delays it"]
    evidence += [f"it is used by pod {format_names(pod.name for pod in users)}"] if users else []
    cause = inquiry.cause(severity, "Finalizer", text, ref_of(claim), *evidence, hint=hint)
    cause.fields = fields
    return [cause]


async def causes_in_namespace(inquiry: Inquiry, namespace: Object) -> list[Cause]:
    """The causes for the claims of a deleted namespace.

    A namespace's claims are deleted only after its pods, so this includes bound claims that are not yet terminating.
    """
    deleted = namespace["metadata"]["deletionTimestamp"]
    causes: list[Cause] = []
    for claim in await inquiry.reader.objects(PERSISTENT_VOLUME_CLAIMS, name_of(namespace)) or ():
        if "deletionTimestamp" in claim["metadata"]:
            causes += (await inquiry.check(claim)).causes
        elif at(claim, "spec", "volumeName"):
            causes += await claim_causes(inquiry, claim, deleted)
    return causes


async def causes_for_pod(inquiry: Inquiry, pod: Object) -> list[Cause]:
    """The causes for a pod's deleted claims. Other hints may say to delete the pod, which could destroy the data."""
    causes: list[Cause] = []
    for name in claim_names(pod) if pod["spec"].get("nodeName") else ():
        claim = await inquiry.reader.get(PERSISTENT_VOLUME_CLAIMS, name, namespace_of(pod), optional=True)
        if claim and "deletionTimestamp" in claim["metadata"]:
            causes += (await inquiry.check(claim)).causes
    return causes
