"""The findings for the mistakes that mounts.py detects."""

from knarr.client.protocol import Object
from knarr.conventions.faults import Severity
from knarr.diagnosis import mounts
from knarr.diagnosis.inquiry import Cause, Inquiry
from knarr.kits.objects import name_of


async def unmounted_claim_causes(inquiry: Inquiry, pod: Object) -> list[Cause]:
    causes = []
    for volume in mounts.unmounted_claims(pod["spec"]):
        text = f"no container mounts the volume {volume['name']}, so nothing is stored in its claim"
        evidence = f"pod {name_of(pod)} has the claim {volume['persistentVolumeClaim']['claimName']} in its volumes"
        hint = (
            "add it to a container's volumeMounts. That replaces the pod, so first save what the container has written:"
            " files outside volumes are lost whenever it restarts"
        )
        where = await inquiry.workload_of(pod)
        causes.append(inquiry.cause("warning", "ClaimNotMounted", text, where, evidence, hint=hint))
    return causes


async def relative_path_cause(
    inquiry: Inquiry, pod: Object, volume: Object, severity: Severity, report: str = ""
) -> Cause:
    text = f"the hostPath {volume['hostPath']['path']} of the volume {volume['name']} is not an absolute path"
    evidence = f"the node of pod {name_of(pod)} reports: {report}" if report else ""
    hint = "a hostPath is a path on the node, not beside the manifest: give the whole path, or keep the data in a claim"
    return inquiry.cause(severity, "RelativeHostPath", text, await inquiry.workload_of(pod), evidence, hint=hint)


def hidden_file_hint(mount: Object) -> str:
    return (
        f"the volume {mount['name']} hides all that the image has in {mount['mountPath']}: mount it elsewhere, mount"
        " single files with subPath, or put the missing file into the volume"
    )
