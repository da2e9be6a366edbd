"""One release from beginning to end. records.py explains how a later command continues it.

preparing --> switching --> watching --> done
    |             '--------------'--> going-back --> taken back
    '--> refused                 '--> failed: it stays until the next release, or an undo
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from knarr.client import resources
from knarr.client.command_headers import entry_of, new_session, one_command
from knarr.client.errors import Forbidden, NotFound
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.conventions.faults import ObjectRef
from knarr.kits.objects import Object, at, namespaced_name, uid_of
from knarr.kits.text.wording import format_names
from knarr.planning.report import Unknown
from knarr.planning.writes import Write
from knarr.releasing import going_back
from knarr.releasing.change import Change, Options
from knarr.releasing.errors import ReleaseFailed, ReleaseUnverified, Superseded
from knarr.releasing.failure import Failure, retry_hint
from knarr.releasing.missing_data import unknowns_of_data
from knarr.releasing.obstacles import unpublished_services
from knarr.releasing.preparing import Preparation
from knarr.releasing.probes import Probes
from knarr.releasing.problems import not_read, unknown
from knarr.releasing.readers import readers, with_other_readers
from knarr.releasing.records import Record, Turn
from knarr.releasing.rollouts import Rollout, read_rollout
from knarr.releasing.stale_addresses import without_paths
from knarr.releasing.switching import Switching
from knarr.releasing.verifying import Verifier
from knarr.releasing.writes import (
    has_new_template,
    has_rollouts,
    is_changed,
    is_for_operator,
    is_mere_restart,
    is_new,
    is_routing,
    ref_of_write,
    runs_now,
)

#: A release that was interrupted in its final watch counts as successful after this time.
_PROVEN_SECONDS: Final = 3600.0


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a release.

    entry: its id in the history.
    unchecked: what was not checked, with the user's consent. This was also passed to `Options.warn`.
    unknowns: the changes whose outcome was not seen, unless they are accepted. The caller must tell its user.
    """

    entry: str
    is_changed: bool
    unchecked: tuple[str, ...]
    unknowns: tuple[Unknown, ...]

    def doubt(self, objects: Sequence[Object] = ()) -> ReleaseUnverified | None:
        entry = self.entry if self.is_changed else ""
        return ReleaseUnverified(self.unknowns, entry, objects) if self.unknowns else None


def release(http: HttpClient, change: Change, options: Options) -> Outcome:
    """Run a release.

    Raises ReleaseFailed. Before the first write, it also raises ApiError and the errors of `change`.
    """
    return _Transaction(http, change, options).run()


def check(http: HttpClient, change: Change, options: Options) -> None:
    """Raise what `release` would raise before its first write. It changes nothing, and leaves warnings to `release`."""
    options = replace(options, warn=lambda text: None)
    switching = Switching(http, options, change.title, lambda: None)
    Preparation(http, change, with_other_readers(http, change.writes()), options, switching).run()


class _Transaction:
    def __init__(self, http: HttpClient, change: Change, options: Options) -> None:
        self._http = http
        self._change = change
        self._options = options
        self._user = _user_name(http)
        self._turn = Turn(http, change.scope(), Record(user=self._user, session=new_session()))
        quiet = replace(options, say=lambda text: None)
        self._switching = Switching(
            http, quiet if change.shows_progress else options, change.title, self._raise_if_superseded
        )
        self._writes: Sequence[Write] = ()
        self._unchecked: list[str] = []
        self._awaited = ""

    @property
    def _entry(self) -> str:
        return entry_of(self._user, self._turn.record.session)

    def _raise_if_superseded(self) -> None:
        if self._turn.is_lost:
            raise Superseded

    def run(self) -> Outcome:
        turn = self._turn
        try:
            self._take_turn()
            self._writes = with_other_readers(self._http, self._change.writes())
            return self._release(self._read_workloads())
        except Superseded:
            message = "another release of these objects has taken over, because this one was silent for too long"
            raise ReleaseFailed(message, "that one continues it", "left", self._entry) from None
        except KeyboardInterrupt:
            if turn.record.stage != "preparing":
                self._options.warn(f"the release was interrupted; {retry_hint(self._entry)}")
            raise
        finally:
            if turn.record.stage == "preparing":
                turn.drop()
            else:
                turn.hand_back()

    def _take_turn(self) -> None:
        turn = self._turn
        fresh = turn.record
        left = turn.take(self._wait_for_turn)
        if left is None:
            return
        entry = entry_of(left.user, left.session)
        changes = going_back.entry_changes(self._http, entry)
        is_going_back = left.stage == "going-back"
        is_proven = left.stage == "watching" and time.time() - left.renewed > _PROVEN_SECONDS
        is_outdated = changes and not going_back.is_last_edit(self._http, entry, changes, despite_undo=is_going_back)
        if changes == [] or is_proven or is_outdated:
            turn.record = fresh
        elif is_going_back:
            if changes and left.user == self._user:
                self._options.say(f"taking back the rest of the release {entry}")
                for text in going_back.undo_entry(self._http, entry, self._options.timeout_seconds, lambda _: []):
                    self._options.warn(text)
            turn.record = fresh
        elif left.user == self._user:
            self._options.say(f"continuing the release {entry}, which did not end well")
        else:
            self._options.warn(
                f"the release {entry} of {left.user} did not end well, and is not taken back with this one"
            )
            turn.record = replace(left, user=self._user, session=fresh.session)

    def _wait_for_turn(self, user: str, seconds: float) -> None:
        if user and user != self._awaited:
            self._awaited = user
            self._options.say(f"waiting for a release of the same objects by {user}")
        if self._switching.seconds_left <= 0:
            message = f"a release of the same objects by {self._awaited} is still running"
            raise ReleaseFailed(message, "nothing was changed; run this one again when that has ended")
        self._switching.sleep(seconds)

    def _read_workloads(self) -> dict[ObjectRef, Rollout]:
        """The rollouts of the workloads that exist before the release."""
        refs = [ref_of_write(each) for each in self._writes if each.before and runs_now(each.before)]
        return {ref: rollout for ref in refs if (rollout := read_rollout(self._http, ref))}

    def _release(self, present: dict[ObjectRef, Rollout]) -> Outcome:
        record, switching = self._turn.record, self._switching
        items = [each.after for each in self._writes if each.after]
        leaving = [each.before for each in self._writes if each.before and not each.after]
        is_meant = "address-lost" in self._options.accept
        probes = Probes(self._http, items, leaving, () if is_meant else unpublished_services(self._writes))
        failure = Failure(self._http, self._change, self._options, self._turn, self._writes, self._raise_if_superseded)
        verifier = Verifier(self._http, self._change, self._options, switching, probes)
        starting = self._starting_workloads(present)
        data_unknowns = unknowns_of_data(self._http, self._writes, self._change.title)
        is_needed = record.stage != "preparing" or bool(starting) or any(map(is_changed, self._writes))
        if is_needed:
            if record.started and not record.hold:
                record.hold = failure.earlier_rollback_risk(self._entry)
            self._prepare(probes, present, starting)
            record.stage = "switching"
            self._turn.save()
        try:
            with one_command(self._change.command, is_separate=True, session=record.session):
                self._change.start(switching)
                verifier.try_ahead(self._writes)
                self._change.route(switching)
                if is_needed:
                    self._verify(verifier, present)
                else:
                    probes.try_before()
                    verifier.try_entrances()
                    self._change.remove(switching)
        except Superseded:
            raise
        except Exception as error:
            raise failure.handle(error, self._entry, switching.rollouts) from error
        record.stage = "preparing"
        untried = map(not_read, verifier.conclude())
        unknowns = [*untried, *verifier.unknowns(), *self._unknowns(), *data_unknowns]
        self._unchecked += [each.message for each in unknowns if each.type in self._options.accept]
        self._report(present)
        unaccepted = tuple(each for each in unknowns if each.type not in self._options.accept)
        return Outcome(self._entry, is_needed, tuple(self._unchecked), unaccepted)

    def _starting_workloads(self, present: dict[ObjectRef, Rollout]) -> list[Write]:
        """The workloads whose new pods must work.

        If this release changes nothing, these are the workloads whose rollout another command has left unfinished.
        """
        workloads = [each for each in self._writes if each.after and runs_now(each.after)]
        started = self._turn.record.started
        own = [
            each for each in workloads if is_new(each) or has_new_template(each) or str(ref_of_write(each)) in started
        ]
        if own or any(map(is_changed, self._writes)):
            return own
        return [each for each in workloads if _is_under_way(each, present)]

    def _prepare(self, probes: Probes, present: dict[ObjectRef, Rollout], starting: Sequence[Write]) -> None:
        record, switching = self._turn.record, self._switching
        is_first_run = record.stage == "preparing"

        def try_entrances() -> None:
            if not is_first_run:
                with suppress(TypeError, ValueError):
                    return probes.restore(record.answers)
            return probes.try_before()

        def note_old_ports() -> None:
            for rollout in filter(None, (present.get(ref_of_write(each)) for each in starting)):
                switching.note_old_ports(rollout)

        preparation = Preparation(self._http, self._change, self._writes, self._options, switching)
        question = "whether another release is running"
        unread = [f"{question}: you may not write Leases in {each}" for each in sorted(self._turn.forbidden)]
        self._unchecked += preparation.run(try_entrances, note_old_ports, unread=unread)
        if is_first_run:
            preparation.check_moved_ports(probes)
            record.answers = probes.save()
            record.working = [str(ref) for ref, each in present.items() if each.is_done or each.is_served_by_old_pods]
            record.claims = self._list_claims()
        refs = list(map(ref_of_write, starting))
        record.started = sorted({*record.started, *map(str, refs)})
        # Some workloads change but get no new pods. Follow them only if they worked before, so that an old fault does
        # not stop the release.
        others = (
            ref_of_write(each) for each in self._writes if each.after and runs_now(each.after) and is_changed(each)
        )
        switching.followed = {*refs, *(each for each in others if str(each) in record.working)}
        switching.is_patient = len(refs) != 1 or str(refs[0]) not in record.working
        for write in self._writes:
            ref = ref_of_write(write)
            if write.after and uid_of(write.after) and has_rollouts(write.after):
                checks = [] if self._options.accepts_other_answers else probes.gate_for(write.after)
                checks = without_paths(checks) if is_mere_restart(write) else checks
                is_scaled = ref in switching.followed and ref not in refs and _has_other_replicas(write)
                if is_scaled:
                    switching.earlier_pods.update(map(uid_of, present[ref].new_pods if ref in present else ()))
                if (ref in refs and (write.before or checks)) or is_scaled or _is_under_way(write, present):
                    switching.gates[ref] = write.after["spec"]["template"], checks
        switching.newcomers = {each for each in refs if str(each) not in record.working and each not in switching.gates}

    def _list_claims(self) -> list[str] | None:
        try:
            lists = (
                finish(self._http.list(resources.PERSISTENT_VOLUME_CLAIMS, namespace))["items"]
                for namespace in {each.namespace for each in self._writes} - {""}
            )
            return [namespaced_name(claim) for each in lists for claim in each]
        except Forbidden:
            return None

    def _verify(self, verifier: Verifier, present: dict[ObjectRef, Rollout]) -> None:
        switching = self._switching
        jobs = (each for each in self._writes if each.after and each.resource == resources.JOBS)
        unawaited = {ref_of_write(each) for each in jobs if each.after and not self._change.must_complete(each.after)}
        switching.wait_for(switching.followed - unawaited)
        restarted = [each for each in readers(self._writes, are_restarted=True) if self._worked_before(each)]
        switching.await_restarts([each.before for each in restarted if each.before])
        started = [each for each in self._writes if str(ref_of_write(each)) in self._turn.record.started]
        replaced = [each.after for each in started if each.before and each.after]
        verifier.stale_addresses.begin(replaced, fresh=map(ref_of_write, started))
        watched = self._workloads_to_watch(present)
        has_effects = watched or any(is_routing(each.after or each.before or {}) for each in self._writes)
        seconds = self._options.watch_seconds if has_effects else 0.0

        def remove() -> None:
            switching.sleep(0)
            self._change.remove(switching)
            self._turn.record.stage = "watching"
            self._turn.save()
            if seconds:
                self._options.say(f"watching for {seconds:g} s")

        verifier.watch(watched, switching.followed - unawaited, seconds, remove)
        verifier.check_still_in_place(self._writes)

    def _worked_before(self, write: Write) -> bool:
        return str(ref_of_write(write)) in self._turn.record.working

    def _workloads_to_watch(self, present: dict[ObjectRef, Rollout]) -> list[Object]:
        """The workloads to watch for crashes.

        They include steady workloads that keep their pods, because another workload's change or a new ConfigMap can
        break those too.
        """
        steady = {ref for ref, rollout in present.items() if rollout.is_steady}
        watched = self._switching.followed | steady
        return [each.after for each in self._writes if each.after and ref_of_write(each) in watched]

    def _unknowns(self) -> Iterator[Unknown]:
        title = self._change.title
        for ref, rollout in self._switching.rollouts.items():
            if rollout.waits_for_user and str(ref) in self._turn.record.started:
                question = f"whether the new version of {title(ref)} works: it starts only after a further command"
                yield unknown("not-judged", ref, question)
        for ref in map(ref_of_write, readers(self._writes, are_restarted=False)):
            yield unknown("ungated", ref, f"whether {title(ref)} can start with the new configuration")
        for ref in (ref_of_write(x) for x in self._writes if x.after and is_changed(x) and is_for_operator(x)):
            yield unknown("operator", ref, f"what an operator does with {title(ref)}")
        for ref in (ref_of_write(x) for x in self._writes if x.resource == resources.CRON_JOBS and _will_run(x)):
            yield unknown("not-judged", ref, f"whether the next run of {title(ref)} works")

    def _report(self, present: dict[ObjectRef, Rollout]) -> None:
        switching, title = self._switching, self._change.title
        kept = {ref_of_write(each) for each in self._writes if each.after}
        for ref, rollout in present.items():
            if ref in kept - switching.followed and not rollout.is_done and ref.kind != "Job":
                self._options.warn(f"{title(ref)} was not ready before this release, which gives it no new pods")
        if names := list(map(title, switching.ungated())):
            self._options.warn(f"the new pods of {format_names(names)} got requests before they were tried")
        for text in self._unchecked:
            self._options.warn(f"not checked: {text}")


def _will_run(cron_job: Write) -> bool:
    """Whether a write gives a CronJob new runs: it creates the CronJob, or changes what the runs do."""
    old, new = (at(each, "spec", "jobTemplate") for each in (cron_job.before, cron_job.after))
    return new is not None and new != old


def _has_other_replicas(write: Write) -> bool:
    return bool(at(write.before, "spec", "replicas") != at(write.after, "spec", "replicas"))


def _is_under_way(write: Write, present: dict[ObjectRef, Rollout]) -> bool:
    rollout = present.get(ref_of_write(write))
    return rollout is not None and has_rollouts(rollout.workload) and rollout.is_under_way


def _user_name(http: HttpClient) -> str:
    reviews = resources.SELF_SUBJECT_REVIEWS
    try:
        review = finish(http.create(reviews, {"apiVersion": reviews.api_version, "kind": reviews.kind}))
    except Forbidden, NotFound:
        return "an unknown user"
    return str(at(review, "status", "userInfo", "username"))
