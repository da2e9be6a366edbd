"""The resources of the kinds in conventions/workload_kinds.py."""

from collections.abc import Iterable

from knarr.client.protocol import Resource
from knarr.conventions.workload_kinds import WORKLOAD_KINDS


def workload_resources(kinds: Iterable[str] = WORKLOAD_KINDS) -> tuple[Resource, ...]:
    """The resources of these kinds of workload, in the same order."""
    return tuple(Resource(WORKLOAD_KINDS[kind].group, "v1", WORKLOAD_KINDS[kind].plural, kind) for kind in kinds)
