"""Finds the workloads whose volume has lost its directory. conventions/volume_verdicts.py gives the verdict."""

from __future__ import annotations

import time
from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

from knarr.client import resources
from knarr.client.errors import Forbidden, NotFound
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.conventions import volume_tasks
from knarr.conventions.faults import Finding, ObjectRef, is_lasting
from knarr.conventions.volume_backups import host_of, is_local_path
from knarr.conventions.volume_verdicts import MISSING, VolumeFacts, claim_ref, judge_claim
from knarr.diagnosis.data_table import data_table
from knarr.kits.objects import Object, at
from knarr.releasing.survey import list_all


class MissingData(NamedTuple):
    workload: ObjectRef
    finding: Finding

    @property
    def last_copy(self) -> str:
        """Why the workload's pods must not stop; "" if no running pod still has the lost directory mounted."""
        pod = self.finding.fields.get("pod")
        return f"{self.finding.message}, and pod {pod} may hold the only copy of it" if pod else ""

    @property
    def rescue_hint(self) -> str:
        return f"save what the pod can still export; `knarr why -n {self.workload.namespace}` says how to go on"


def find_missing_data(http: HttpClient, workloads: Iterable[Object]) -> list[MissingData]:
    """The missing volume directories of these workloads. Only workloads that run pods are checked.

    The result is empty if the user may not read volumes and nodes. The client must be a blocking one. Raises ApiError.
    """
    rows = data_table(workloads).items()
    uses = {(path.workload, claim_ref(f"{path.workload.namespace}/{row.claim}")) for path, row in rows if row.claim}
    volumes = {claim: volume for claim in {claim for _, claim in uses} if (volume := _local_volume(http, claim))}
    if not volumes:
        return []
    hosts = ",".join(sorted(set(map(host_of, volumes.values()))))
    nodes = list_all(http, resources.NODES, label_selector=f"kubernetes.io/hostname in ({hosts})")
    tasks = list_all(http, resources.CONFIG_MAPS, volume_tasks.NAMESPACE, label_selector=volume_tasks.LABEL)
    facts = VolumeFacts(nodes, volume_tasks.summarize(tasks or ()))
    return [
        MissingData(workload, finding)
        for workload, claim in sorted(uses)
        for finding in judge_claim(claim, volumes.get(claim), facts, time.time()).findings
        if finding.reason == MISSING.code and is_lasting(finding)
    ]


def _local_volume(http: HttpClient, claim: ObjectRef) -> Object | None:
    with suppress(Forbidden, NotFound):
        found = finish(http.get(resources.PERSISTENT_VOLUME_CLAIMS, claim.name, claim.namespace))
        if name := at(found, "spec", "volumeName"):
            volume = finish(http.get(resources.PERSISTENT_VOLUMES, name))
            return volume if is_local_path(volume) and host_of(volume) else None
    return None
