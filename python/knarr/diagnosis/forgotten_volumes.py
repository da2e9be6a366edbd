"""Directories of local volumes that the cluster has forgotten in a restore; see conventions/volume_reports.py."""

from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import NODES, PERSISTENT_VOLUMES, STORAGE_CLASSES
from knarr.conventions.faults import FaultType, ref_of
from knarr.conventions.volume_reports import REPORT_ANSWER, REPORT_REQUEST, UnconfirmedVolume, unconfirmed_volumes
from knarr.diagnosis.inquiry import Cause, Inquiry
from knarr.diagnosis.reader import MISSING
from knarr.kits.objects import annotations_of, at, is_ready, name_of, namespace_of, title
from knarr.kits.text.wording import command, format_names
from knarr.volumes.conventions.backups import PROVISIONED_BY

FORGOTTEN: Final = FaultType("ForgottenVolume", "warning")
HELD: Final = FaultType("EarlierVolumeFound")
WAITING: Final = FaultType("WaitingForNodes")
_SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"


async def held_claim_cause(inquiry: Inquiry, claim: Object) -> Cause | None:
    """Explain an unbound claim that the provisioner holds back.

    The names in the hint are taken from Nodes, because Nodes are more trustworthy than Events.
    """
    if at(claim, "spec", "volumeName") or _SELECTED_NODE not in annotations_of(claim):
        return None
    return await _earlier_volume_cause(inquiry, claim) or await _down_node_cause(inquiry, claim)


async def _down_node_cause(inquiry: Inquiry, claim: Object) -> Cause | None:
    """The cause for a claim that waits for a node that is down.

    After a restore, the provisioner waits until each node has reported its volumes.
    """
    text = f"{title(claim)} gets no volume while a node that may have its earlier data is down"
    if (nodes := await inquiry.reader.objects_if_allowed(NODES)) is None:
        events = await inquiry.reader.events(claim)
        if not any(each.reason == WAITING.code and each.warning for each in events[:1]):
            return None
        hint = "ask an administrator to start that host, or to remove it if it is lost for good"
        evidence = f"its Event {WAITING.code} names the node"
        return inquiry.adopt(WAITING.finding(ref_of(claim), text, hint, evidence=[evidence]))
    down = sorted(name_of(each) for each in nodes if _is_report_pending(each) and not is_ready(each))
    class_name = at(claim, "spec", "storageClassName")
    if not down or not class_name:
        return None
    if at(await inquiry.reader.get(STORAGE_CLASSES, class_name), "provisioner") != PROVISIONED_BY[1]:
        return None
    evidence = f"node {format_names(down)} has not reported its volumes since the cluster was restored or recovered"
    remove = command("knarr host remove {}", down[0])
    hint = f"start that host. Only if it is lost for good, run `{remove}`, and the claim starts empty"
    return inquiry.adopt(WAITING.finding(ref_of(claim), text, hint, evidence=[evidence]))


def _is_report_pending(node: Object) -> bool:
    annotations = annotations_of(node)
    return annotations.get(REPORT_REQUEST, "") not in ("", annotations.get(REPORT_ANSWER))


async def _earlier_volume_cause(inquiry: Inquiry, claim: Object) -> Cause | None:
    text = f"{title(claim)} gets no volume, so that it does not start empty beside its earlier data"
    if (forgotten := await inquiry.once(_forgotten_by_claim)) is None:
        if not any(each.reason == HELD.code for each in await inquiry.reader.events(claim)):
            return None
        hint = "ask an administrator to restore or discard that directory with `knarr volume`"
        evidence = f"its Event {HELD.code} names the node and the directory"
        return inquiry.adopt(HELD.finding(ref_of(claim), text, hint, evidence=[evidence]))
    if (volume := forgotten.get((namespace_of(claim), name_of(claim)))) is None:
        return None
    return inquiry.adopt(HELD.finding(ref_of(claim), text, volume.cure, evidence=[volume.problem]))


async def _forgotten_by_claim(inquiry: Inquiry) -> dict[tuple[str, str], UnconfirmedVolume] | None:
    if (nodes := await inquiry.reader.objects_if_allowed(NODES)) is None:
        return None
    found: dict[tuple[str, str], UnconfirmedVolume] = {}
    for node in nodes:
        for each in await _forgotten_volumes_on(inquiry, node):
            found.setdefault((each.namespace, each.claim), each)
    return found


async def node_causes(inquiry: Inquiry, node: Object) -> list[Cause]:
    causes = []
    for each in await _forgotten_volumes_on(inquiry, node):
        fields = {"volume": each.name, "namespace": each.namespace, "claim": each.claim}
        causes.append(inquiry.adopt(FORGOTTEN.finding(ref_of(node), each.problem, each.cure, fields=fields)))
    return causes


async def _forgotten_volumes_on(inquiry: Inquiry, node: Object) -> list[UnconfirmedVolume]:
    found = []
    for each in unconfirmed_volumes(name_of(node), at(node, "metadata", "annotations")):
        volume = await inquiry.reader.get(PERSISTENT_VOLUMES, each.name)
        if volume is MISSING or (volume and not each.is_known(at(volume, "spec", "claimRef", "uid") or "")):
            found.append(each)
    return found
