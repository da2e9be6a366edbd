"""The results of a `Snapshot`."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple, overload


class Evicted(NamedTuple):
    """A pod that is preempted by a pod with a higher priority."""

    namespace: str
    name: str
    node: str


@dataclass(frozen=True, slots=True)
class Plan(Sequence["str | None"]):
    """The node of each pod, or None, in the order in which the pods were given."""

    pods: list[tuple[str, str]]  # Each pod's namespace and name.
    nodes: list[str]
    positions: memoryview  # Each pod's index into `nodes`, or -1, as int32. `numpy.asarray` does not copy it.
    reasons: dict[int, str]  # Why a pod has no node, by the pod's index.
    evicted: list[Evicted]

    def __len__(self) -> int:
        return len(self.positions)

    @overload
    def __getitem__(self, index: int) -> str | None: ...
    @overload
    def __getitem__(self, index: slice) -> list[str | None]: ...
    def __getitem__(self, index: int | slice) -> str | list[str | None] | None:
        if isinstance(index, slice):
            return [self._node_name(position) for position in self.positions[index]]
        return self._node_name(self.positions[index])

    def __iter__(self) -> Iterator[str | None]:
        return map(self._node_name, self.positions)

    def _node_name(self, position: int) -> str | None:
        return None if position < 0 else self.nodes[position]


class Report(NamedTuple):
    """One node's filter and score results. Empty if the node was skipped because enough others fit."""

    reasons: list[str]  # Why the pod does not fit.
    scores: dict[str, int]  # The weighted score of each plugin.

    @property
    def total(self) -> int:
        return sum(self.scores.values())


@dataclass(frozen=True, slots=True)
class Explanation:
    """The details of one pod's scheduling decision."""

    node: str | None  # The chosen node, if any fits.
    reason: str  # Why no node fits.
    nodes: dict[str, Report]
