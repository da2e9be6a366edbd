"""Finds the workloads whose volume has lost its directory. apiserver/routes/missing_volumes.py gives the verdict."""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from knarr.client.http import HttpClient
from knarr.conventions.faults import ObjectRef
from knarr.diagnosis.data_table import data_table
from knarr.kits.objects import Object
from knarr.planning.report import Unknown
from knarr.planning.writes import Write
from knarr.releasing.problems import not_read, unknown
from knarr.releasing.server_checks import NotRead, ask_server
from knarr.releasing.writes import runs_now, stops_pods
from knarr.volumes.conventions.checks import MISSING_PATH, MissingVolume


class MissingData(NamedTuple):
    workload: ObjectRef
    volume: MissingVolume

    @property
    def last_copy(self) -> str:
        """Why the workload's pods must not stop; "" if no running pod still has the lost directory mounted."""
        pod = self.volume.pod
        return f"{self.volume.message}, and pod {pod} may hold the only copy of it" if pod else ""

    @property
    def rescue_hint(self) -> str:
        return f"save what the pod can still export; `knarr why -n {self.workload.namespace}` says how to go on"


def find_missing_data(http: HttpClient, workloads: Iterable[Object]) -> list[MissingData]:
    """The missing volume directories of these workloads. Only workloads that run pods are checked.

    The client must be a blocking one. Raises NotRead, ApiError.
    """
    uses = {(path.workload, row.claim) for path, row in data_table(workloads).items() if row.claim}
    namespaces = {workload.namespace for workload, _ in uses}
    missing = {each: ask_server(http, MISSING_PATH, {"namespace": each}) or {} for each in namespaces}
    return [
        MissingData(workload, MissingVolume(**fields))
        for workload, claim in sorted(uses)
        if (fields := missing[workload.namespace].get(claim))
    ]


def unknowns_of_data(http: HttpClient, writes: Sequence[Write], title: Callable[[ObjectRef], str]) -> list[Unknown]:
    """An `Unknown` for each workload whose data is missing and whose pods the release does not replace.

    These pods may still answer without their data. Raises ApiError.
    """
    staying = [each.before for each in writes if each.before and not stops_pods(each)]
    try:
        missing = find_missing_data(http, filter(runs_now, staying))
    except NotRead as error:
        return [not_read(f"whether the volumes still have their directories: {error}")]
    return [
        unknown("data-at-risk", ref, f"whether {title(ref)} keeps its data: {volume.message}\n  {volume.hint}")
        for ref, volume in missing
    ]
