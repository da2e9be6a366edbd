"""Finds only the faults of volumes, for `knarr status`. It uses the same detectors as `why -A`."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from knarr.client.http import HttpClient
from knarr.client.protocol import Object, Resource
from knarr.client.resources import CONFIG_MAPS, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.conventions.faults import Finding
from knarr.diagnosis import claim_data, deleted_claims, forgotten_volumes
from knarr.diagnosis.backups import check_all_backups
from knarr.diagnosis.inquiry import Cause, Inquiry, Verdict
from knarr.diagnosis.pod_facts import PodFactReader
from knarr.diagnosis.reader import Reader
from knarr.kits.objects import at, is_terminating
from knarr.volumes.conventions import tasks as volume_tasks


class VolumeFaults(NamedTuple):
    findings: list[Finding]
    unchecked: list[str]


async def find_volume_faults(http: HttpClient, lists: Mapping[Resource, Sequence[Object]], now: float) -> VolumeFaults:
    """Find the faults of all volumes and their backups. Raises ApiError if the server is down.

    lists: all claims, volumes and Nodes, and the ConfigMaps of volume tasks.
    """
    reader = Reader(http, now, "")
    for resource in (PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, NODES):
        reader.preload(resource, lists[resource])
    reader.preload(CONFIG_MAPS, lists[CONFIG_MAPS], volume_tasks.NAMESPACE, volume_tasks.LABEL)
    inquiry = Inquiry(reader, PodFactReader(http, reader, all_namespaces=False), now, _check, may_connect=False)
    causes = await inquiry.causes_of([*lists[PERSISTENT_VOLUME_CLAIMS], *lists[NODES]])
    causes += await claim_data.absent_claim_causes(inquiry, "")
    causes += (await check_all_backups(inquiry, "")).causes
    return VolumeFaults([each.finding() for each in dict.fromkeys(causes)], reader.unchecked)


async def _check(inquiry: Inquiry, item: Object) -> Verdict:
    if item["kind"] == "Node":
        return Verdict("", await forgotten_volumes.node_causes(inquiry, item))
    causes: list[Cause] = []
    if not is_terminating(item):
        causes += await claim_data.claim_data_causes(inquiry, item)
    elif at(item, "spec", "volumeName"):
        causes += await deleted_claims.claim_causes(inquiry, item, item["metadata"]["deletionTimestamp"])
    if not at(item, "spec", "volumeName") and (held := await forgotten_volumes.held_claim_cause(inquiry, item)):
        causes.append(held)
    return Verdict("", causes)
