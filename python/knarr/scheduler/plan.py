"""The results of a `Snapshot`."""

from __future__ import annotations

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
    """The node of each pod, or None, in the order in which the pods were given.

    pods: (namespace, name). positions: for each pod the index of its node in `nodes`, or -1; 32-bit integers, which
    `numpy.asarray` does not copy. reasons: why a pod has no node, by the pod's index.
    """

    pods: list[tuple[str, str]]
    nodes: list[str]
    positions: memoryview
    reasons: dict[int, str]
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
    """The results for one node. reasons: why it did not fit. scores: by plugin, weighted. Both are empty if the
    node was not examined, because enough others had been found."""

    reasons: list[str]
    scores: dict[str, int]

    @property
    def total(self) -> int:
        return sum(self.scores.values())


@dataclass(frozen=True, slots=True)
class Explanation:
    """The details of one pod's scheduling decision.

    node: the chosen node, or None if no node fits; `reason` then says why.
    nodes: the results for each node.
    """

    node: str | None
    reason: str
    nodes: dict[str, Report]
