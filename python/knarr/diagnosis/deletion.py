"""Objects and namespaces that are deleted, but do not go away.

Source: kube-controller-manager `pkg/controller/namespace/deletion`.
"""

import re
from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import API_SERVICES, PODS
from knarr.conventions import resource_claims
from knarr.conventions.faults import ref_of
from knarr.diagnosis import deleted_claims
from knarr.diagnosis.inquiry import REACTION_SECONDS, Cause, Inquiry, Verdict, has_error
from knarr.kits.objects import at, condition, name_of, namespace_of, title
from knarr.kits.text.wording import command, format_names

#: The hints for Kubernetes' own finalizers. No hint suggests removing the finalizer, because that loses data or leaks
#: resources.
_BUILT_IN_FINALIZER_HINTS: Final = {
    "external-provisioner.volume.kubernetes.io/finalizer": (
        "it stays until its claim is gone and its data is deleted; the policy Retain keeps the data and lets it go"
    ),
    resource_claims.FINALIZER: "it keeps its devices until the pods in its status.reservedFor have ended",
    "foregroundDeletion": "it stays until the objects that it owns are gone: see why they stay",
    "orphan": "check that the garbage collector runs",
    "batch.kubernetes.io/job-tracking": "check that the Job controller runs",
    "service.kubernetes.io/load-balancer-cleanup": "check the controller that removes its load balancer",
    "customresourcecleanup.apiextensions.k8s.io": "it stays until all objects of its kind are gone: see why they stay",
}
_NAMESPACE_FAILURES: Final = (
    "NamespaceDeletionDiscoveryFailure",
    "NamespaceDeletionGroupVersionParsingFailure",
    "NamespaceDeletionContentFailure",
    "NamespaceFinalizersRemaining",
    "NamespaceContentRemaining",
)


async def check_deleted(inquiry: Inquiry, item: Object) -> Verdict:
    causes = await finalizer_causes(inquiry, item)
    return Verdict("it is being deleted", causes, conclusive=False)


async def finalizer_causes(inquiry: Inquiry, item: Object) -> list[Cause]:
    """One cause per pending finalizer. Objects of one kind that wait for the same finalizer share a cause."""
    deleted, namespace, causes = item["metadata"]["deletionTimestamp"], namespace_of(item), []
    severity = inquiry.severity(deleted, REACTION_SECONDS, "error")
    for finalizer in dict.fromkeys(item["metadata"].get("finalizers") or ()):
        if finalizer == deleted_claims.CLAIM_FINALIZER and item["kind"] == "PersistentVolumeClaim":
            causes += await deleted_claims.claim_causes(inquiry, item, deleted)
            continue
        group = item["apiVersion"].rpartition("/")[0]
        kind = item["kind"].lower()
        if group:
            kind += f".{group}"
        edit = command("knarr edit {}/{} -n {}" if namespace else "knarr edit {}/{}", kind, name_of(item), namespace)
        hint = f"check the controller that owns the finalizer; to skip its cleanup, remove the finalizer: {edit}"
        identity = finalizer
        if finalizer == deleted_claims.VOLUME_FINALIZER:
            hint, identity = deleted_claims.volume_hint(item), name_of(item)
        cause = inquiry.cause(
            severity,
            "Finalizer",
            f"the deletion of a {item['kind']} waits for the finalizer {finalizer}",
            ref_of(item),
            f"{title(item)} was deleted {inquiry.age(deleted)} ago",
            hint=_BUILT_IN_FINALIZER_HINTS.get(finalizer, hint),
            identity=identity,
        )
        causes.append(cause)
    return causes


async def check_namespace(inquiry: Inquiry, namespace: Object) -> Verdict:
    """Check the Namespace object and what blocks its deletion."""
    name, deleted = name_of(namespace), namespace["metadata"].get("deletionTimestamp")
    if not deleted:
        return Verdict("it is active")
    messages = {each: condition(namespace, each, "True").get("message") or "" for each in _NAMESPACE_FAILURES}
    causes = await _content_causes(inquiry, name, messages["NamespaceContentRemaining"])
    if failure := messages["NamespaceDeletionDiscoveryFailure"]:
        apis = await inquiry.reader.objects(API_SERVICES) or ()
        named = (each for each in apis if f"{at(each, 'spec', 'group')}/{at(each, 'spec', 'version')}:" in failure)
        for cause in await inquiry.causes_of(named):
            cause.evidence.append("no namespace can be deleted while an API is unavailable")
            causes.append(cause)
    causes += await finalizer_causes(inquiry, namespace)
    if not causes or (not has_error(causes) and any(messages[each] for each in _NAMESPACE_FAILURES[:3])):
        others = [each for each in at(namespace, "spec", "finalizers") or () if each != "kubernetes"]
        evidence = [*messages.values(), f"spec.finalizers has {format_names(others)}" if others else ""]
        severity = inquiry.severity(deleted, REACTION_SECONDS, "error" if any(evidence) else "unknown")
        text = f"the deletion of namespace {name} has not finished"
        hint = "remove what remains" if any(evidence) else "check that the namespace controller runs"
        hint *= severity != "progressing"
        causes.append(inquiry.cause(severity, "NamespaceTerminating", text, ref_of(namespace), *evidence, hint=hint))
    # List the claims first, so that their warnings about data loss come before any hint to delete a pod.
    causes = [*await deleted_claims.causes_in_namespace(inquiry, namespace), *causes]
    return Verdict(f"it was deleted {inquiry.age(deleted)} ago, and still exists", causes)


async def _content_causes(inquiry: Inquiry, namespace: str, message: str) -> list[Cause]:
    """Find the causes behind a message such as `Some resources are remaining: configmaps. has 1 resource instances`."""
    remaining = {each.rstrip(".") for each in re.findall(r"(?<!\S)(\S+) has \d+ resource instances", message)}
    causes: list[Cause] = []
    for served in await inquiry.reader.served() if remaining else ():
        if served.resource == PODS and "pods" in remaining:
            index = await inquiry.reader.all_pods(namespace)
            causes += await inquiry.causes_of_pods(index.by_namespace.get(namespace, ()) if index else ())
        elif served.resource.group_resource in remaining:
            items = await inquiry.reader.objects(served.resource, namespace, metadata=True) or ()
            causes += await inquiry.causes_of(each for each in items if "deletionTimestamp" in each["metadata"])
    return causes
