"""The beginning of a release: takes the lock, finds out whether an earlier release is continued, and prints the id."""

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from knarr.client import resources
from knarr.client.command_headers import entry_of, new_session
from knarr.client.errors import Forbidden, NotFound
from knarr.client.history import Change as Edit
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.conventions.faults import ObjectRef
from knarr.kits.objects import at
from knarr.releasing import going_back
from knarr.releasing.change import TIMEOUT_SECONDS, Change, Options
from knarr.releasing.earlier_runs import EarlierRuns, requests_of, whole_request
from knarr.releasing.errors import ReleaseFailed, Superseded
from knarr.releasing.failure import retry_hint
from knarr.releasing.records import Record, Turn
from knarr.releasing.rollouts import Rollout
from knarr.undo.objects import undone_entry

#: After this time, a release that was left behind counts as successful if it got to its final watch, or works.
_PROVEN_SECONDS: Final = 3600.0


@contextmanager
def begin(http: HttpClient, scope: Collection[ObjectRef], namespace: str, options: Options) -> Iterator[Release]:
    """Hold the lock of a release during a `with` block. Raises ReleaseFailed, ApiError.

    scope: the objects of the release. Releases that share an object run one at a time.
    namespace: holds the Lease if no object has a namespace.
    """
    release = Release(http, scope, namespace, options)
    turn = release.turn
    try:
        release.take_turn()
        yield release
    except Superseded:
        message = "another release of these objects has taken over, because this one was silent for too long"
        raise ReleaseFailed(message, "that one continues it", "left", release.entry) from None
    except KeyboardInterrupt:
        if turn.record.stage != "preparing":
            options.warn(f"the release was interrupted; {retry_hint(release.entry)}")
        raise
    finally:
        if turn.record.stage == "preparing":
            turn.drop()
        else:
            turn.hand_back()


class Release:
    """A release that has begun.

    not_taken_back: if this command has continued an earlier release's rollback, what that could not take back.
    """

    def __init__(self, http: HttpClient, scope: Collection[ObjectRef], namespace: str, options: Options) -> None:
        self.http = http
        self.options = options
        self.not_taken_back: list[str] = []
        self._fresh = Record(user=_user_name(http), session=new_session())
        self.turn = Turn(http, scope, namespace, self._fresh)
        self._deadline = time.monotonic() + options.timeout_seconds
        self._changes: Sequence[Edit] = ()
        self._awaited = ""
        self._was_interrupted = False
        self._left_at = 0.0

    @property
    def entry(self) -> str:
        """The release's id in the history."""
        return entry_of(self._fresh.user, self.turn.record.session)

    def earlier_runs(self, change: Change) -> EarlierRuns:
        return EarlierRuns(
            notes=self.turn.record.notes,
            requests=requests_of(change.command, change.wanted()),
            was_interrupted=self._was_interrupted,
            working=self.turn.record.working,
            changes=self._changes,
        )

    def start_afresh(self) -> None:
        """Forget the earlier release, which has been taken back or is to stay."""
        self.turn.record = self._fresh
        self._changes = ()
        self._was_interrupted = False

    def keep_earlier_if_it_works(self, change: Change, workloads: Mapping[ObjectRef, Rollout | None]) -> None:
        """Begin a new release instead of continuing another one whose workloads work by now.

        A failure would otherwise take back both. That is right only if it leads to a version that worked a moment ago.
        workloads: those of `change`, with None for a missing one.
        """
        record = self.turn.record
        is_recent = time.time() - self._left_at <= _PROVEN_SECONDS
        if record.stage == "preparing" or (record.working and is_recent):
            return
        earlier = self.earlier_runs(change)
        for ref, rollout in workloads.items():
            works = rollout is not None and rollout.is_steady and not earlier.owes_pods(ref, rollout.workload)
            if str(ref) in record.started and not works:
                return
        if record.request != whole_request(change.command, change.wanted(), record.session):
            kept = self.entry
            self.start_afresh()
            self.options.say(f"{kept} works by now, and stays; starting the release {self.entry}")

    def take_turn(self) -> None:
        if left := self.turn.take(self._wait_for_turn):
            self.turn.record = self._take_over(left)
        if self.turn.record is left and left.stage != "going-back":
            self.options.say(f"continuing the release {self.entry}, which did not end well")
        else:
            self.options.say(f"starting the release {entry_of(self._fresh.user, self._fresh.session)}")

    def _take_over(self, left: Record) -> Record:
        """The record with which this command goes on, given that of an earlier command."""
        fresh = self._fresh
        self._left_at = left.renewed
        entry = entry_of(left.user, left.session)
        changes = going_back.entry_changes(self.http, entry)
        edits = going_back.later_edits(self.http, changes or ())
        if left.stage == "going-back":
            is_current = all(going_back.is_part_of_rollback(each, entry) for each in edits)
            if changes and is_current and left.user == fresh.user:
                self._undo_rest(left, changes)
                return left
            return replace(fresh, notes=left.notes) if changes is None else fresh
        if left.stage == "watching" and time.time() - left.renewed > _PROVEN_SECONDS:
            return fresh
        self._was_interrupted = left.stage != "failed"
        if changes == [] or edits:
            # The entry cannot be taken back as a whole, so a new one begins. Owed restarts and Jobs are still due.
            is_owing = self._was_interrupted and entry not in map(undone_entry, edits)
            return replace(fresh, notes=left.notes) if is_owing else fresh
        self._changes = changes or ()
        if left.user == fresh.user:
            return left
        self.options.warn(f"the release {entry} of {left.user} did not end well, and is not taken back with this one")
        return replace(left, user=fresh.user, session=fresh.session)

    def _undo_rest(self, left: Record, changes: Sequence[Edit]) -> None:
        self.options.say(f"taking back the rest of the release {self.entry}")
        if not left.way_back.is_undone:
            seconds = max(self.options.timeout_seconds, TIMEOUT_SECONDS)
            staying = left.way_back.staying_among(changes)
            self.not_taken_back = going_back.undo_entry(self.http, self.entry, seconds, lambda _: [], staying)

    def _wait_for_turn(self, user: str, seconds: float) -> None:
        if user and user != self._awaited:
            self._awaited = user
            self.options.say(f"waiting for a release of the same objects by {user}")
        if time.monotonic() >= self._deadline:
            message = f"a release of the same objects by {self._awaited} is still running"
            raise ReleaseFailed(message, "nothing was changed; run this one again when that has ended")
        if self.options.stop.wait(seconds):
            raise KeyboardInterrupt


def _user_name(http: HttpClient) -> str:
    reviews = resources.SELF_SUBJECT_REVIEWS
    try:
        review = finish(http.create(reviews, {"apiVersion": reviews.api_version, "kind": reviews.kind}))
    except Forbidden, NotFound:
        return "an unknown user"
    return str(at(review, "status", "userInfo", "username"))
