"""What is wrong inside running pods, as their nodes report it: mounts, data, processes, connections and tokens."""

import re
from collections.abc import Iterable
from typing import Final

from knarr.client.resources import PODS, SERVICE_ACCOUNTS
from knarr.conventions.container_troubles import Trouble
from knarr.conventions.faults import ObjectRef, Severity, ref_of
from knarr.diagnosis import connection_troubles as connections
from knarr.diagnosis.inquiry import CAUSES_MAX, Cause, Inquiry
from knarr.diagnosis.object_refs import ref_to
from knarr.diagnosis.pod_index import Pod
from knarr.diagnosis.restarts import safe_restart_hint
from knarr.kits.objects import uid_of
from knarr.kits.text.wording import command

_IN_IMAGE_VOLUME: Final = "data-in-image-volume"
_SHARED_MEMORY: Final = "/dev/shm"


async def trouble_causes(inquiry: Inquiry, pods: Iterable[Pod]) -> list[Cause]:
    causes: dict[Cause, None] = {}
    for pod in pods:
        if pod.started and not pod.deleted and not pod.is_hollow:
            where = ref_to(PODS, pod.name, pod.namespace)
            causes.update(dict.fromkeys(await inquiry.isolated(where, _causes_of_pod(inquiry, pod))))
    return list(causes)


async def _causes_of_pod(inquiry: Inquiry, pod: Pod) -> list[Cause]:
    facts = await inquiry.nodes.facts(pod)
    beside_claim = {each.detail for each in facts.troubles if each.state.endswith("-beside-claim")}
    troubles = [each for each in facts.troubles if each.state != _IN_IMAGE_VOLUME or each.detail not in beside_claim]
    found = [await _trouble_cause(inquiry, pod, each) for each in troubles[: CAUSES_MAX + 1]]
    if facts.token_accounts:
        found.append(await _token_cause(inquiry, pod, facts.token_accounts))
    causes = [each for each in found if each]
    for cause in causes:
        cause.affected.append(ref_of(pod.stub()))
        cause.history = "none"
    return causes


async def _trouble_cause(inquiry: Inquiry, pod: Pod, trouble: Trouble) -> Cause | None:
    where = await inquiry.workload_of(pod.stub())
    match trouble.state:
        case "covered" | "detached" | "moved":
            return await _stale_mount_cause(inquiry, pod, trouble, where)
        case "full" | "full-in-memory" | "no-inodes":
            return _full_mount_cause(inquiry, pod, trouble, where)
        case "locked" | "unwritable-empty" | "unwritable":
            return await _unwritable_cause(inquiry, pod, trouble, where)
        case "unwritable-host-path":
            return await _host_path_cause(inquiry, pod, trouble, where)
        case "no-pids":
            text = "a pod is at its limit of processes, so it can start no process or thread"
            evidence = f"pod {pod.name} on node {pod.node} may have {trouble.detail}; zombies count too"
            hint = (
                "if its first process leaves zombies, set shareProcessNamespace: true; if it needs more, raise the "
                f"node's pod-max-pids. For relief now: {await _replace_hint(inquiry, pod)}"
            )
            return inquiry.cause("error", "ProcessLimitReached", text, where, evidence, hint=hint)
        case "data-beside-claim" | "files-beside-claim":
            return await _stray_data_cause(inquiry, pod, trouble, where)
        case "data-in-image-volume":
            return _image_volume_cause(inquiry, pod, trouble, where)
        case "killed" | "killed-and-missing" | "killed-often":
            return await _killed_process_cause(inquiry, pod, trouble, where)
        case "no-network":
            return await connections.no_network_cause(inquiry, pod, trouble, where, await _replace_hint(inquiry, pod))
        case "api-unreachable":
            return await connections.api_cause(inquiry, pod, trouble, where)
        case "dead-address":
            return await connections.dead_address_cause(inquiry, pod, trouble, where)
        case "no-cluster-dns":
            return await connections.cluster_dns_cause(inquiry, pod, trouble, where)
        case "wildcard-search" | "empty-wildcard-search":
            return connections.search_domain_cause(inquiry, pod, trouble)
        case "network-untried":
            inquiry.reader.record_unchecked(f"node {pod.node} cannot try the network of its pods: {trouble.detail}")
        case "slow":
            inquiry.reader.record_note(f"node {pod.node} has not yet examined the mounts of all pods; ask again")
        case "hanging":
            inquiry.reader.record_unchecked(f"a mount of pod {pod.namespace}/{pod.name} does not respond")
        case "unexamined":
            inquiry.reader.record_unchecked(f"a mount of pod {pod.namespace}/{pod.name}: {trouble.detail}")
        case "denied":
            inquiry.reader.record_note("some mounts were not examined, because their file servers deny access to root")
    return None


async def _replace_hint(inquiry: Inquiry, pod: Pod) -> str:
    """A hint on how to replace a pod. The hint names only this pod, because the other replicas may be healthy."""
    hint = command("knarr delete pod {} -n {}", pod.name, pod.namespace)
    if not pod.controller:
        hint = "save the pod's manifest, delete the pod, and create it again"
    elif pod.runs_once:
        hint = f"if its Job may run again, {hint}"
    return await safe_restart_hint(inquiry, pod, hint)


async def _stale_mount_cause(inquiry: Inquiry, pod: Pod, trouble: Trouble, where: ObjectRef) -> Cause:
    text = f"{trouble.path} in container {trouble.container} is no longer {trouble.detail} of node {pod.node}"
    restart = await _replace_hint(inquiry, pod)
    if trouble.state == "covered":
        evidence = f"a disk was mounted there after pod {pod.name} started, so the pod does not see its files"
        hint = f"what it wrote since then is hidden under the mount, so copy out what you need; then: {restart}"
    else:
        evidence = f"the directory was unmounted, moved or deleted after pod {pod.name} started"
        hint = (
            "a new pod gets whatever is at that path, so first mount the disk or put the data back, and copy out what "
            f"only the pod still sees. If the finding stays: {restart}"
        )
    severity: Severity = "warning" if trouble.state == "moved" and not trouble.claim else "error"
    return inquiry.cause(severity, "StaleMount", text, where, evidence, hint=hint)


def _full_mount_cause(inquiry: Inquiry, pod: Pod, trouble: Trouble, where: ObjectRef) -> Cause:
    lack = "has no inodes left" if trouble.state == "no-inodes" else "is full"
    text = f"{trouble.path} in container {trouble.container} {lack}"
    hint = "remove files that it does not need, or enlarge the volume"
    if trouble.claim:
        hint = f"remove files that it does not need, or enlarge claim {trouble.claim}"
    elif trouble.path == _SHARED_MEMORY:
        hint = "mount an emptyDir with `medium: Memory` and a larger sizeLimit there; it counts as the pod's memory"
    severity: Severity = "warning" if trouble.state == "full-in-memory" else "error"
    return inquiry.cause(severity, "MountFull", text, where, f"in pod {pod.name} on node {pod.node}", hint=hint)


async def _is_shared(inquiry: Inquiry, pod: Pod, claim: str) -> bool:
    """Whether a pod of another workload uses the claim too."""
    index = await inquiry.reader.all_pods(pod.namespace)
    users = (each for each in (index.by_namespace.get(pod.namespace, ()) if index else ()) if claim in each.claims)
    return any((each.owner or each.uid) != (pod.owner or pod.uid) for each in users)


async def _stray_data_cause(inquiry: Inquiry, pod: Pod, trouble: Trouble, where: ObjectRef) -> Cause:
    """The cause for a container that writes outside its volumes while its claim stays empty.

    For a Job it is only a warning, because a Job may store just its result in the claim. For a shared claim it is a
    warning too, because another workload may fill the claim.
    """
    is_certain = trouble.state == "data-beside-claim" and not pod.runs_once and pod.controller[1:2] != ("Job",)
    severity: Severity = "error" if is_certain and not await _is_shared(inquiry, pod, trouble.claim) else "warning"
    text = f"container {trouble.container} writes outside its volumes, while claim {trouble.claim} has no data"
    evidence = f"pod {pod.name} has written {trouble.detail}, but the claim is mounted at {trouble.path}"
    hint = (
        "any restart loses those files, and so does an edit of the pod, so first copy them out with `knarr cp`. Then "
        "mount the claim at their directory and copy them back; or mount an emptyDir there if they may be lost"
    )
    return inquiry.cause(severity, "DataBesideClaim", text, where, evidence, hint=hint)


def _image_volume_cause(inquiry: Inquiry, pod: Pod, trouble: Trouble, where: ObjectRef) -> Cause | None:
    """The cause for data in an image's VOLUME. None for a Job or a one-off pod, whose files are not meant to last."""
    if pod.runs_once or pod.controller[1:2] == ("Job",):
        return None
    text = f"container {trouble.container} has data in its image's VOLUME {trouble.path}, which is in no claim"
    evidence = f"pod {pod.name} has written {trouble.detail}; no backup has it, and any restart loses it"
    hint = (
        "for a Compose service, `knarr compose up` moves the files into a claim. Otherwise first copy them out with "
        "`knarr cp`. Then mount a claim at exactly that path and copy them back; or mount an emptyDir there if they "
        "may be lost"
    )
    return inquiry.cause("warning", "DataInImageVolume", text, where, evidence, hint=hint)


async def _killed_process_cause(inquiry: Inquiry, pod: Pod, trouble: Trouble, where: ObjectRef) -> Cause:
    """The cause for a process that was OOM-killed.

    A single kill is only a warning, because the process may have been a one-off command.
    """
    text = f"container {trouble.container} runs on, but a process of it was killed because memory ran out"
    evidence = f"the kernel has killed {trouble.detail or 'a process'} in pod {pod.name}"
    hint = "raise resources.limits.memory, or make it use less"
    if trouble.state == "killed-often":
        evidence += ", with several kills in the last ten minutes"
    elif trouble.state == "killed-and-missing":
        evidence += ", and no process of that name has started since"
        hint += f". If that process should be running: {await _replace_hint(inquiry, pod)}"
    severity: Severity = "error" if trouble.state == "killed-often" else "warning"
    return inquiry.cause(severity, "ProcessOutOfMemory", text, where, evidence, hint=hint)


async def _unwritable_cause(inquiry: Inquiry, pod: Pod, trouble: Trouble, where: ObjectRef) -> Cause | None:
    """The cause for a claim that the container cannot write to.

    Nothing is wrong if the container only reads the claim. That is likely if another workload shares the claim.
    """
    is_shared = await _is_shared(inquiry, pod, trouble.claim)
    if is_shared and trouble.state == "unwritable":
        return None
    is_certain = trouble.state == "locked" or (trouble.state == "unwritable-empty" and not is_shared)
    text = f"container {trouble.container} cannot create files in {trouble.path}, where it has claim {trouble.claim}"
    evidence = {
        "locked": "the directory's owner or mode has changed since the container last wrote there",
        "unwritable-empty": "the volume is empty",
    }.get(trouble.state, "")
    hint = (
        "give the directory to the container's user, or set the pod's securityContext.fsGroup; "
        "if the container only reads it, mount it with readOnly: true"
    )
    detail = f"pod {pod.name} on node {pod.node}: {trouble.detail}"
    severity: Severity = "error" if is_certain else "warning"
    return inquiry.cause(severity, "ClaimNotWritable", text, where, detail, evidence, hint=hint)


async def _host_path_cause(inquiry: Inquiry, pod: Pod, trouble: Trouble, where: ObjectRef) -> Cause:
    """The cause for a hostPath that the container cannot write to.

    The container may only need to read what the host writes there. So this is an error only if the container's log
    shows "permission denied" for the path.
    """
    with inquiry.reader.ignoring_denials():
        item = pod.stub() | {"spec": {"nodeName": pod.node}}
        lines = await inquiry.reader.log(item, trouble.container, previous=False, is_for_fault=True) or []
    path = re.compile(rf"(?<![\w/.]){re.escape(trouble.path.rstrip('/'))}(?![-\w.])")
    denials = [each for each in lines if "permission denied" in each.lower() and path.search(each)]
    text = f"container {trouble.container} cannot create files in {trouble.path}, where it has a hostPath"
    hint = (
        "give the directory on the node to the container's user, because fsGroup does not apply to a hostPath; "
        "if the container only reads it, mount it with readOnly: true"
    )
    detail = f"pod {pod.name} on node {pod.node}: {trouble.detail}"
    cause = inquiry.cause("error" if denials else "warning", "HostPathNotWritable", text, where, detail, hint=hint)
    cause.logs = denials[-1:]
    return cause


async def _token_cause(inquiry: Inquiry, pod: Pod, issued_for: tuple[str, ...]) -> Cause | None:
    """The cause for a pod whose token is no longer valid.

    It is only a warning for the service account `default`, because most such pods never use their token.
    """
    name = next((each.name for each in pod.needs if each.kind == "ServiceAccount"), "default")
    account = await inquiry.reader.get(SERVICE_ACCOUNTS, name, pod.namespace, metadata=True, optional=True)
    if not account or set(issued_for) == {uid_of(account)}:
        return None
    text = f"ServiceAccount {name} was deleted and created again, so the API rejects the token of a running pod"
    evidence = f"pod {pod.name} has a token of the earlier account"
    hint = f"wait for the token's renewal, by default within 48 minutes, or: {await _replace_hint(inquiry, pod)}"
    where = await inquiry.workload_of(pod.stub())
    return inquiry.cause("warning" if name == "default" else "error", "StaleToken", text, where, evidence, hint=hint)
