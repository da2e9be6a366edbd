"""Detects write loops, in which an operator's own writes keep waking the same key for ever.

An example is a reconcile that generates a new password each time. The consecutive reconciles of such a loop are called
a "series". A reconcile continues a series if all of this holds:

- Its writes differ from the previous reconcile's, and a change to an object of the written kind has woken the key.
  This excludes repairing an object that others keep changing, and a heartbeat that uses `requeue_after`.
- Nobody else has changed the objects that the reconcile reads.
- The reconcile writes the same object again, or reads exactly the same data as before. This excludes creating objects
  one by one until there are enough.

Any other reconcile ends the series. So does a plan with `requeue_after=0`, because such a plan deliberately works in
many steps. Nothing here reads a clock.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from knarr.client.http import Outcomes, Written
from knarr.client.protocol import Resource
from knarr.controllers.runtime.plan import Write
from knarr.operators.arguments import UsageError

REWRITES_MAX: Final = 100
_PAUSE_SECONDS_MIN: Final = 0.1
_PAUSE_SECONDS_MAX: Final = 60.0
_DELETED: Final = -1  # stands for the revision of a deletion


class EndlessWritesError(UsageError):
    """A key's own writes have woken the key too many times in a row."""


class Progress(NamedTuple):
    """The state of a key whose last plan wrote something new."""

    plans: int  # How many such plans in a row have been executed.
    series: int  # How many of them have continued the current series.
    is_woken: bool
    has_unsent_plan: bool  # Whether a plan waits to be executed. A plan caused only by a timer does not count.
    is_suspicious: bool  # The key's writes keep changing although nothing that it reads changes.


class _Object(NamedTuple):
    resource: Resource
    namespace: str
    name: str  # "" if the server generates the name


class _Target(NamedTuple):
    object: _Object
    subresource: str


@dataclass(slots=True)
class Reads:
    """What one reconcile has read."""

    rows: list[tuple[Resource, Sequence[Any]]] = field(default_factory=list)
    values: list[Any] = field(default_factory=list)  # Counts and responses, which name no single object.

    def by_object(self) -> dict[tuple[_Object, type], Any]:
        return {
            (_Object(resource, row.namespace, row.name), type(row)): row for resource, rows in self.rows for row in rows
        }


@dataclass(slots=True)
class _Round:
    """A plan, compared with the last one that was executed."""

    digests: dict[_Target, int | None]
    changed: set[_Target]
    rewritten: list[_Target] = field(default_factory=list)  # The targets in `changed` that continue the series.
    reads: Reads | None = None  # Only kept during a series, because there may be many rows.
    has_same_reads: bool = False
    woken_by: set[Resource] = field(default_factory=set)  # The kinds that have woken the key since its reconcile.


@dataclass(slots=True)
class _History:
    """One key's last executed plan, and the one that is about to be executed."""

    last: _Round
    next: _Round
    revisions: dict[_Object, int] = field(default_factory=dict)  # The results of the last plan's writes.
    count: int = 0
    written_at: float = 0.0
    is_reported: bool = False
    plans: int = 0
    has_failed: bool = False  # Whether the key has failed since its last plan was made.


class Rewrites:
    """Tracks the write loops ("series") of one controller's keys."""

    def __init__(self) -> None:
        self._histories: dict[str, _History] = {}

    def writing_keys(self) -> list[str]:
        """The keys whose last plan wrote something new."""
        return list(self._histories)

    def last_writes(self, key: str) -> list[tuple[_Object, int | None]]:
        """The objects that a key has just written, each with its new revision, or None if it was deleted."""
        revisions = history.revisions if (history := self._histories.get(key)) else {}
        return [(item, None if revision == _DELETED else revision) for item, revision in revisions.items()]

    def progress(self, key: str) -> Progress | None:
        """A key's progress; None if the key has failed, or has nothing new to write."""
        history = self._histories.get(key)
        if history is None or history.has_failed:
            return None
        last, upcoming = history.last, history.next
        return Progress(
            plans=history.plans,
            series=history.count,
            is_woken=bool(upcoming.woken_by),
            has_unsent_plan=upcoming is not last and bool(last.woken_by or not history.plans),
            is_suspicious=history.count > 0 and last.has_same_reads,
        )

    def end_series(self, key: str) -> None:
        self._histories.pop(key, None)

    def on_failure(self, key: str) -> None:
        if history := self._histories.get(key):
            history.has_failed = True

    def on_woken(self, resource: Resource, keys: Iterable[str]) -> None:
        for key in keys:
            if history := self._histories.get(key):
                history.last.woken_by.add(resource)
                history.next.woken_by.add(resource)

    def pause(self, key: str, writes: Sequence[Write], reads: Reads, now: float) -> float:
        """The seconds that a plan must wait. This is 0 unless the plan continues a long series.

        Raises EndlessWritesError once per REWRITES_MAX plans of a series.
        """
        digests: dict[_Target, int | None] = {_target(write): hash((write.verb, repr(write.body))) for write in writes}
        history = self._histories.get(key) or _History(_Round({}, set()), _Round({}, set()))
        changed = {each for each in digests if not each.object.name or digests[each] != history.last.digests.get(each)}
        if not changed:
            self.end_series(key)
            return 0.0
        self._histories[key] = history
        history.next = _Round(digests, changed)
        history.has_failed = False
        _find_rewritten(history, reads)
        if not history.next.rewritten or history.count < REWRITES_MAX:
            return 0.0
        if history.count % REWRITES_MAX == 0 and not history.is_reported:
            history.is_reported = True
            raise EndlessWritesError(_describe(history.next.rewritten[0].object, history.count))
        doublings = min(history.count - REWRITES_MAX, 30)
        seconds: float = min(_PAUSE_SECONDS_MIN * 2**doublings, _PAUSE_SECONDS_MAX)
        return max(0.0, history.written_at + seconds - now)

    def on_executed(self, key: str, writes: Sequence[Write], outcomes: Outcomes, now: float) -> None:
        """Record an executed plan.

        `writes` may be only a part of the plan, because the runner postpones frequent writes of a status.
        """
        history = self._histories.get(key)
        written = [(write, each) for write, each in zip(writes, outcomes, strict=True) if isinstance(each, Written)]
        targets = {_target(write) for write, _ in written}
        if history is None or history.next is history.last or targets.isdisjoint(history.next.changed):
            return
        for target in history.next.changed - targets:
            history.next.digests[target] = history.last.digests.get(target)
        history.count = 0 if targets.isdisjoint(history.next.rewritten) else history.count + 1
        history.last = history.next
        history.plans += 1
        history.written_at = now
        history.is_reported = False
        history.revisions = {
            _target(write).object: _DELETED if write.verb == "delete" else outcome.revision
            for write, outcome in sorted(written, key=lambda pair: pair[1].revision)
        }


def _target(write: Write) -> _Target:
    name = write.name
    if not name and isinstance(write.body, Mapping):
        name = (write.body.get("metadata") or {}).get("name", "")
    return _Target(_Object(write.resource, write.namespace, name), write.subresource)


def _find_rewritten(history: _History, reads: Reads) -> None:
    """Decide whether the next plan continues the series, and store the result in `history.next`."""
    last, upcoming = history.last, history.next
    suspects = [each for each in upcoming.digests if each in upcoming.changed and each.object.resource in last.woken_by]
    if not suspects:
        return
    upcoming.reads = reads
    if last.reads is None or last.reads.values != reads.values:
        return
    before, after = last.reads.by_object(), reads.by_object()
    differences = [
        (item, after.get((item, row)))
        for item, row in before.keys() | after.keys()
        if _differs(before.get((item, row)), after.get((item, row)), item in history.revisions)
    ]
    if all(history.revisions.get(item) == (row.revision if row else _DELETED) for item, row in differences):
        upcoming.has_same_reads = not differences
        upcoming.rewritten = [
            each for each in suspects if not differences or (each.object.name and each in last.digests)
        ]


def _differs(before: Any, after: Any, is_written: bool) -> bool:
    """Whether an object has changed.

    If the key has written the object, its revision is ignored, because both that write and the object's own controller
    change the revision.
    """
    if is_written and before and after:
        return bool(before._replace(revision=0) != after._replace(revision=0))
    return bool(before != after)


def _describe(item: _Object, count: int) -> str:
    what = f"the {item.resource.kind} {item.name}" if item.name else f"a new {item.resource.kind}"
    return (
        f"its own writes have woken it {count} times in a row, and it writes {what} again; "
        "generate a value such as a password or a time only if it is missing, "
        "or, if these steps do end, return Plan(..., requeue_after=0) from each but the last"
    )
