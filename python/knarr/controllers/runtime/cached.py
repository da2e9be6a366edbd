"""Results that depend on all rows of a kind, such as all Nodes. Reconciles share them until a row changes."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Final, TypeVar

from knarr.controllers.runtime.declare import Views

R = TypeVar("R")
T = TypeVar("T")

_RESULTS_MAX: Final = 64
"""The number of results for one row class. Tenants can create any number of DaemonSets, which need one each."""


def from_all_rows(views: Views, row: type[R], compute: Callable[[list[R]], T], key: Hashable = None) -> T:
    """Return `compute(views[row].all())`, which runs again only after a row was added or removed, or a declared field
    has changed. So the revisions of rows in the result may be old. The caller must not change the result.

    key: identifies the result; by default `compute` does.
    """
    lens, key = views._lenses[row], key or compute
    cache: dict[Hashable, T] = lens.cache()
    result = cache[key] = cache.pop(key) if key in cache else compute(lens.all())
    if len(cache) > _RESULTS_MAX:
        del cache[next(iter(cache))]
    return result
