"""Reads the input for volumes/conventions/verdicts.py, and turns that module's findings into causes."""

from knarr.client.protocol import Object
from knarr.client.resources import CONFIG_MAPS, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.diagnosis.inquiry import Cause, Inquiry
from knarr.diagnosis.reader import MISSING
from knarr.kits.objects import at
from knarr.volumes.conventions import tasks as volume_tasks
from knarr.volumes.conventions.verdicts import State, VolumeFacts, claim_ref, is_tied_to_nodes, judge_claim


async def data_verdict(inquiry: Inquiry, claim: ObjectRef, volume: Object | None) -> tuple[State | None, list[Cause]]:
    """The state of a claim's data, and the causes of any faults in that data.

    The state is None for a user who may not read the nodes. volume: None if the claim has no volume.
    """
    needs_nodes = volume is not None and is_tied_to_nodes(volume)
    facts = await inquiry.once(_facts, needs_nodes)
    verdict = judge_claim(claim, volume, facts, inquiry.now)
    state = None if needs_nodes and not facts.knows_nodes else verdict.state
    return state, [inquiry.adopt(each) for each in verdict.findings]


async def volume_of(inquiry: Inquiry, claim: Object) -> Object | None:
    """The volume that a claim names, MISSING, or None if it cannot be read. Most tenants may not read volumes."""
    return await inquiry.reader.get_if_allowed(PERSISTENT_VOLUMES, at(claim, "spec", "volumeName") or "")


async def claim_data_causes(inquiry: Inquiry, claim: Object) -> list[Cause]:
    volume = await volume_of(inquiry, claim)
    return [] if volume is None else (await data_verdict(inquiry, ref_of(claim), volume or None))[1]


async def absent_claim_causes(inquiry: Inquiry, namespace: str) -> list[Cause]:
    """The causes for failed restores whose claim does not exist. Searches one namespace, or the whole cluster."""
    facts = await inquiry.once(_facts, False)
    causes: list[Cause] = []
    for claim in map(claim_ref, sorted({*facts.failed_restores, *facts.refused_restores})):
        if namespace in ("", claim.namespace):
            found = await inquiry.reader.get(PERSISTENT_VOLUME_CLAIMS, claim.name, claim.namespace)
            if found is MISSING or (found and "deletionTimestamp" in found["metadata"]):
                causes += (await data_verdict(inquiry, claim, None))[1]
    for cause in causes:
        cause.affected.append(cause.object)
    return causes


async def _facts(inquiry: Inquiry, with_nodes: bool) -> VolumeFacts:
    nodes = await inquiry.reader.objects_if_allowed(NODES) if with_nodes else None
    return VolumeFacts(nodes, await inquiry.once(_tasks))


async def _tasks(inquiry: Inquiry) -> list[volume_tasks.TaskSummary]:
    found = await inquiry.reader.objects_if_allowed(CONFIG_MAPS, volume_tasks.NAMESPACE, volume_tasks.LABEL)
    return volume_tasks.summarize(found or ())
