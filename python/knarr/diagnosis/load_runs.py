"""The objects that a run of `knarr load` has left behind, for example because it was killed."""

from knarr.client.resources import LEASES, NAMESPACES, NODES
from knarr.conventions.load_runs import (
    CLEAN_COMMAND,
    LABEL,
    RUN_LEASE_NAMESPACE,
    run_lease_name,
    run_of,
    seconds_until_expiry,
)
from knarr.diagnosis.inquiry import Cause, Inquiry
from knarr.diagnosis.object_refs import ref_to


def left_over_cause(inquiry: Inquiry, run: str) -> Cause:
    text = f"the load test {run} no longer responds, but its objects remain"
    where = ref_to(LEASES, run_lease_name(run), RUN_LEASE_NAMESPACE)
    hint = f"`{CLEAN_COMMAND}` deletes the namespaces, simulated nodes and other objects of all tests that have ended"
    cause = inquiry.cause("error", "LoadTestLeftOver", text, where, f"they have the label {LABEL}={run}", hint=hint)
    cause.history = "none"
    return cause


async def left_over_causes(inquiry: Inquiry, namespace: str) -> list[Cause]:
    """One cause for each run that has ended and left objects behind.

    If only one namespace is diagnosed, the report gets a note instead of a cause. A run that seems alive is noted too,
    because it may have been killed a moment ago.
    """
    reader = inquiry.reader
    if reader.notes_on_the_past():  # A past state cannot be checked, because the history has no Leases.
        return []
    leases = await reader.objects_if_allowed(LEASES, RUN_LEASE_NAMESPACE, LABEL)
    if leases is None:
        return []
    by_run = {run_of(lease): lease for lease in leases}
    marked = [] if namespace else [*(await reader.objects(NAMESPACES) or ()), *(await reader.objects(NODES) or ())]
    causes = []
    for run in sorted({*by_run, *map(run_of, marked)} - {""}):
        if seconds_until_expiry(by_run.get(run), inquiry.now):
            reader.record_note(f"the load test {run} is running; if it was just killed, run `{CLEAN_COMMAND}`")
        elif namespace:
            reader.record_note(f"the load test {run} has left objects in the cluster; `{CLEAN_COMMAND}` removes them")
        else:
            causes.append(left_over_cause(inquiry, run))
    return causes
