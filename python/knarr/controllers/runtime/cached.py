"""Cheap reads of kinds with many rows, for the built-in controllers."""

from collections.abc import Callable, Hashable
from typing import Any, Final

from knarr._core import Lens
from knarr._core import Tracker as Tracker
from knarr.controllers.runtime.declare import ObjectRow, Views

_CLAIM: Final = "Claim"  # Matches both persistentVolumeClaim and volumeClaimTemplate.


def core_lens(views: Views, row: type[Any]) -> Lens:
    """`views[row]`, with the methods that are not public."""
    lens: Lens = views._lenses[row]
    return lens


def pods_with_claims[R: ObjectRow](views: Views, row: type[R], namespace: str) -> list[R]:
    """The pods of a namespace that use a claim. The filter matches text, so it may let a few other pods through."""
    return core_lens(views, row).containing(namespace, "spec.volumes", _CLAIM)


class RowSummaries[S]:
    """A value for each row, by uid. Only rows that have changed are read again."""

    def __init__(self) -> None:
        self.by_uid: dict[str, S] = {}
        self._tracker = Tracker()

    def update[R: ObjectRow](
        self, views: Views, row: type[R], summarize: Callable[[R], S], controller: str | None = None
    ) -> list[S]:
        """Return all values. If `controller` is a uid, only the rows with that controlling owner count."""
        try:
            changed, gone = self._tracker.changes(core_lens(views, row), controller)
            self.by_uid.update((each.uid, summarize(each)) for each in changed)
        except BaseException:
            self.by_uid, self._tracker = {}, Tracker()
            raise
        for uid in gone:
            self.by_uid.pop(uid, None)
        return list(self.by_uid.values())


def from_all_rows[R: ObjectRow, S, T](
    views: Views, row: type[R], summarize: Callable[[R], S], combine: Callable[[list[S]], T], key: Hashable = None
) -> T:
    """Summarize each row, and return the result of `combine` on the summaries.

    A row is summarized again only after a declared field has changed. Until then, reconciles share the result, so the
    caller must not change the result.

    key: the result's cache key; by default `combine`.
    """
    cache: dict[Hashable, T] = core_lens(views, row).cache()
    if (key := (summarize, key or combine)) not in cache:
        summaries = views.memory.setdefault("summaries", {}).setdefault(summarize, RowSummaries())
        cache[key] = combine(summaries.update(views, row, summarize))
    return cache[key]
