"""Maps a changed object to the keys that must be reconciled: the third argument of a `Watch`.

    Watch(PODS, Pod, wakes=(ItsController("ReplicaSet"), SelectedBy(ReplicaSet, "spec.selector", orphans=True)))

Keys are `namespace/name`, or `/name` for cluster-scoped objects. The core evaluates the mappings
(rust/knarr-view/src/view/subscription.rs). Only the keys reach Python, each once, however many changes led to it.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True, slots=True, kw_only=True)
class Wakes:
    """The base class of the mappings. A created or deleted object always wakes the keys that it maps to."""

    # The paths whose changes wake a key; by default, all paths of the row class. `("*",)` means any change.
    fields: tuple[str, ...] | None = None
    # A filter, only for knarr's own controllers. It takes the views and a key, and returns whether the key may need a
    # reconcile. With a filter, a large view reports keys in batches, up to half a second late.
    only_if: Callable[[Any, str], bool] | None = None


@dataclass(frozen=True, slots=True)
class Itself(Wakes):
    """Wakes the changed object's own key."""

    # A path and a text. Only objects whose JSON at that path contains the text wake their key.
    containing: tuple[str, str] | None = field(default=None, kw_only=True)


@dataclass(frozen=True, slots=True)
class ItsNamespace(Wakes):
    """Wakes the key of the changed object's namespace: `/NAMESPACE`."""

    containing: tuple[str, str] | None = field(default=None, kw_only=True)  # As for `Itself`.


@dataclass(frozen=True, slots=True)
class ItsController(Wakes):
    """Wakes the changed object's controlling owner, if the owner is of this kind."""

    kind: str


@dataclass(frozen=True, slots=True)
class NamedByLabel(Wakes):
    """Wakes the object whose name is in a label of the changed object. Both objects are in the same namespace."""

    label: str


@dataclass(frozen=True, slots=True)
class NamedByField(Wakes):
    """Wakes the cluster-scoped object whose name is in a field, such as `/node-1` for `spec.nodeName`."""

    path: str


@dataclass(frozen=True, slots=True)
class SelectedBy(Wakes):
    """Wakes the `row` objects in the same namespace whose selector at `path` matches the changed object."""

    row: type[Any]
    path: str
    plain: bool = False  # The selector is a map of labels, as in a Service, not a LabelSelector.
    orphans: bool = False  # Only objects without a controller wake keys.


@dataclass(frozen=True, slots=True)
class ReferencedBy(Wakes):
    """Wakes the `row` objects whose string at `path` is the changed object's name. If both kinds are namespaced, only
    objects in the changed object's namespace are woken."""

    row: type[Any]
    path: str


@dataclass(frozen=True, slots=True)
class Every(Wakes):
    """Wakes all objects of a row class, for rare changes that affect all of them."""

    row: type[Any]
    with_field: tuple[str, str] | None = None  # A path and a value. Only objects with that value are woken.


@dataclass(frozen=True, slots=True)
class Related(Wakes):
    """Passes each key of another mapping to a function, and wakes the returned keys. Only for knarr's own controllers.

    This mapping ignores the objects that exist at the start, so the related objects must also wake their own keys.
    """

    changes: Itself | NamedByField | NamedByLabel
    keys: Callable[[Any, str], list[str]]  # Gets the views and a key of `changes`.


def core_mapping(wakes: Wakes) -> Wakes:
    """The part of a mapping that the core evaluates."""
    return wakes.changes if isinstance(wakes, Related) else wakes
