"""What the detectors of `knarr status` share."""

from collections.abc import Iterator, Mapping
from typing import Final

from knarr.cluster.refusal import Refusal
from knarr.conventions.faults import FaultType, Finding, ObjectRef

CLUSTER: Final = ObjectRef("knarr.dev/v1", "Cluster", "", "cluster")
"""The object of the faults that belong to no host, such as a full store."""


def from_refusal(fault: FaultType, where: ObjectRef, refusal: Refusal | None) -> Iterator[Finding]:
    """The findings for the error with which another command would stop."""
    for each in refusal.split() if refusal else ():
        yield fault.finding(where, each.message, each.hint)


def from_problem(fault: FaultType, where: ObjectRef, problem: Mapping[str, object] | None) -> Iterator[Finding]:
    """The finding for a `Problem` of the status document."""
    if problem:
        yield fault.finding(where, str(problem["message"]), str(problem["hint"]))
