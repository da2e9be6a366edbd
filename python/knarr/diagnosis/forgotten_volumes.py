"""Directories of local volumes that the cluster has forgotten in a restore; see conventions/volume_reports.py."""

from __future__ import annotations

from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import NODES, PERSISTENT_VOLUMES
from knarr.conventions.faults import FaultType, ref_of
from knarr.conventions.volume_reports import UnconfirmedVolume, unconfirmed_volumes
from knarr.diagnosis.inquiry import Cause, Inquiry
from knarr.diagnosis.reader import MISSING
from knarr.kits.objects import annotations_of, at, name_of, namespace_of, title

FORGOTTEN: Final = FaultType("ForgottenVolume", "warning")
HELD: Final = FaultType("EarlierVolumeFound")
_SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"


async def held_claim_cause(inquiry: Inquiry, claim: Object) -> Cause | None:
    """Explain an unbound claim that the provisioner holds back. The hint's names come from Nodes, which are trusted
    more than Events."""
    if at(claim, "spec", "volumeName") or _SELECTED_NODE not in annotations_of(claim):
        return None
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
        for each in await _forgotten_on(inquiry, node):
            found.setdefault((each.namespace, each.claim), each)
    return found


async def node_causes(inquiry: Inquiry, node: Object) -> list[Cause]:
    causes = []
    for each in await _forgotten_on(inquiry, node):
        fields = {"volume": each.name, "namespace": each.namespace, "claim": each.claim}
        causes.append(inquiry.adopt(FORGOTTEN.finding(ref_of(node), each.problem, each.cure, fields=fields)))
    return causes


async def _forgotten_on(inquiry: Inquiry, node: Object) -> list[UnconfirmedVolume]:
    found = []
    for each in unconfirmed_volumes(name_of(node), at(node, "metadata", "annotations")):
        volume = await inquiry.reader.get(PERSISTENT_VOLUMES, each.name)
        if volume is MISSING or (volume and not each.is_known(at(volume, "spec", "claimRef", "uid") or "")):
            found.append(each)
    return found
