"""Maps a changed object to the keys that must be reconciled: the third argument of a `Watch`.

    Watch(PODS, Pod, wakes=(ItsController("ReplicaSet"), SelectedBy(ReplicaSet, "spec.selector", orphans=True)))

Keys are `namespace/name`, or `/name` for cluster-scoped objects. The core evaluates the mappings
(rust/knarr-view/src/view/subscription.rs). Only the keys reach Python, each once, however many changes led to it.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True, slots=True, kw_only=True)
class Wakes:
    """The base class of the mappings. fields: the paths whose changes wake a key (None: all fields of the row).
    Creations and deletions always do."""

    fields: tuple[str, ...] | None = None


@dataclass(frozen=True, slots=True)
class Itself(Wakes):
    """The object's own key. containing: a path and a text; only while the JSON at that path contains the text."""

    containing: tuple[str, str] | None = field(default=None, kw_only=True)


@dataclass(frozen=True, slots=True)
class ItsNamespace(Wakes):
    """The key of its namespace: `/its-namespace`."""


@dataclass(frozen=True, slots=True)
class ItsController(Wakes):
    """Its controller, if that is of this kind."""

    kind: str


@dataclass(frozen=True, slots=True)
class NamedByLabel(Wakes):
    """The object in the same namespace whose name is the value of a label."""

    label: str


@dataclass(frozen=True, slots=True)
class NamedByField(Wakes):
    """The cluster-scoped object whose name is in a field: `/node-1` from `spec.nodeName`."""

    path: str


@dataclass(frozen=True, slots=True)
class SelectedBy(Wakes):
    """The objects of another row class in its namespace whose selector, at `path`, matches its labels.

    plain: the selector is a map of labels, as in a Service, not a LabelSelector.
    orphans: only if it has no controller.
    """

    row: type[Any]
    path: str
    plain: bool = False
    orphans: bool = False


@dataclass(frozen=True, slots=True)
class Every(Wakes):
    """All objects of a row class, for rare changes that affect all of them. with_field: only those with this value at
    this path."""

    row: type[Any]
    with_field: tuple[str, str] | None = None
