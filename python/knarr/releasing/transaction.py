"""One release from its first check to its end. beginning.py and earlier_runs.py explain how it is continued.

preparing --> switching --> watching --> done
    |             '--------------'--> going-back --> taken back
    '--> refused                 '--> failed: it stays until the next release, or an undo
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from knarr.client import resources
from knarr.client.command_headers import one_command
from knarr.client.errors import Forbidden
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.kits.objects import Object, has_ended, namespaced_name, uid_of
from knarr.kits.text.wording import format_names
from knarr.planning.report import Unknown
from knarr.planning.writes import Write
from knarr.releasing.beginning import Release, begin
from knarr.releasing.change import Change, Options
from knarr.releasing.earlier_runs import EarlierRuns, whole_request
from knarr.releasing.errors import ReleaseUnverified, Superseded
from knarr.releasing.failure import Failure
from knarr.releasing.manifests import ManifestChange
from knarr.releasing.missing_data import unknowns_of_data
from knarr.releasing.obstacles import unpublished_services
from knarr.releasing.preparing import Preparation
from knarr.releasing.probes import Probes
from knarr.releasing.problems import not_read, unknown
from knarr.releasing.readers import other_readers, readers
from knarr.releasing.rollouts import Rollout, read_rollout
from knarr.releasing.stale_addresses import without_paths
from knarr.releasing.switching import Switching
from knarr.releasing.verifying import Verifier
from knarr.releasing.writes import (
    Effect,
    existed,
    has_new_runs,
    has_new_template,
    has_other_replicas,
    has_rollouts,
    is_changed,
    is_for_operator,
    is_mere_restart,
    is_new,
    is_routing,
    new_restart_time,
    ref_of_write,
    remaining,
    runs_now,
    template_digest,
)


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


def release(http: HttpClient, change: ManifestChange, options: Options) -> Outcome:
    """Begin a release of manifests, and carry it out."""
    with begin(http, change.scope(), change.namespace, options) as begun:
        return carry_out(begun, change)


def carry_out(begun: Release, change: Change) -> Outcome:
    """Carry out a release that has begun.

    Raises ReleaseFailed. Before the first write, it also raises ApiError and the errors of `change`.
    """
    return _Transaction(begun, change).run()


def check(http: HttpClient, change: Change, options: Options) -> None:
    """Raise what `carry_out` would raise before its first write. It changes nothing, and shows no warnings."""
    options = replace(options, warn=lambda text: None)
    switching = Switching(http, options, change.title, lambda: None)
    writes = _read_writes(http, change, EarlierRuns())
    Preparation(http, change, writes, options, switching).run()


def _read_writes(http: HttpClient, change: Change, earlier: EarlierRuns) -> list[Write]:
    writes = change.writes(earlier)
    return [*writes, *map(earlier.mark, other_readers(http, writes))]


class _Transaction:
    def __init__(self, begun: Release, change: Change) -> None:
        self._begun = begun
        self._http = http = begun.http
        self._change = change
        self._options = options = begun.options
        self._turn = begun.turn
        quiet = replace(options, say=lambda text: None)
        self._switching = Switching(
            http, quiet if change.shows_progress else options, change.title, self._raise_if_superseded
        )
        self._switching.on_namespace = self._turn.save
        self._earlier = EarlierRuns()
        self._unrestarted: list[ObjectRef] = []
        self._writes: Sequence[Write] = ()
        self._unchecked: list[str] = []

    @property
    def _entry(self) -> str:
        return self._begun.entry

    @property
    def _remaining_writes(self) -> list[Write]:
        return list(map(remaining, self._writes))

    def _raise_if_superseded(self) -> None:
        if self._turn.is_lost:
            raise Superseded

    def run(self) -> Outcome:
        if self._turn.record.stage == "going-back":
            self._writes = _read_writes(self._http, self._change, self._begun.earlier_runs(self._change))
            self._failure().finish_earlier_rollback(self._entry, self._begun.not_taken_back)
            self._begun.start_afresh()
        elif self._turn.record.stage != "preparing":
            refs = map(ref_of, filter(runs_now, self._change.wanted()))
            self._begun.keep_earlier_if_it_works(self._change, {ref: read_rollout(self._http, ref) for ref in refs})
        self._earlier = self._begun.earlier_runs(self._change)
        self._writes = _read_writes(self._http, self._change, self._earlier)
        return self._release(self._read_workloads())

    def _failure(self) -> Failure:
        return Failure(self._http, self._change, self._options, self._turn, self._writes, self._raise_if_superseded)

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
        failure = self._failure()
        verifier = Verifier(self._http, self._change, self._options, switching, probes)
        starting = self._starting_workloads(present)
        ended = {uid_of(pod) for each in present.values() for pod in each.new_pods if has_ended(pod)}
        data_unknowns = unknowns_of_data(self._http, self._remaining_writes, self._change.title)
        is_needed = record.stage != "preparing" or bool(starting) or any(map(is_changed, self._writes))
        if is_needed:
            if record.started and not record.hold:
                record.hold = failure.earlier_rollback_risk()
            self._prepare(probes, present, starting)
            self._note_intentions()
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
            raise failure.handle(error, self._entry, switching.rollouts, ended) from error
        record.stage = "preparing"
        untried = map(not_read, verifier.conclude())
        unknowns = [*untried, *verifier.unknowns(), *self._unknowns(), *data_unknowns]
        self._unchecked += [each.message for each in unknowns if each.type in self._options.accept]
        self._report(present)
        unaccepted = tuple(each for each in unknowns if each.type not in self._options.accept)
        return Outcome(self._entry, is_needed, tuple(self._unchecked), unaccepted)

    def _note_intentions(self) -> None:
        """Note in the record what this run is about to do, for a run that continues it."""
        record = self._turn.record
        rest = self._remaining_writes
        reloading = set(map(ref_of_write, readers(rest, are_restarted=True)))
        record.notes = self._earlier.notes_for(self._writes, reloading)
        record.request = whole_request(self._change.command, self._change.wanted(), record.session)
        if not record.restart_time or any(
            runs_now(x.after) and (is_new(x) or has_new_template(x)) for x in rest if x.after
        ):
            record.restart_time = new_restart_time()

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

        preparation = Preparation(self._http, self._change, self._remaining_writes, self._options, switching)
        question = "whether another release is running"
        unread = [f"{question}: you may not write Leases in {each}" for each in sorted(self._turn.forbidden)]
        self._unchecked += preparation.run(try_entrances, note_old_ports, unread=unread)
        if is_first_run:
            preparation.check_moved_ports(probes)
            record.answers = probes.save()
            record.working = [str(ref) for ref, each in present.items() if each.is_done or each.is_served_by_old_pods]
            record.steady = [str(ref) for ref, each in present.items() if each.is_steady]
            record.claims = self._list_claims()
        refs = list(map(ref_of_write, starting))
        record.started = sorted({*record.started, *map(str, refs)})
        # Some workloads change but get no new pods. Follow them only if they worked before, so that an old fault does
        # not stop the release.
        others = (
            ref_of_write(each) for each in self._writes if each.after and runs_now(each.after) and is_changed(each)
        )
        switching.followed = {*refs, *(each for each in others if str(each) in record.working)}
        if self._earlier.was_interrupted:  # Nobody has watched since then, so a crash may be the release's doing.
            kept = {ref_of_write(each) for each in self._writes if each.after}
            unsteady = (ref for ref, rollout in present.items() if ref in kept and not rollout.is_steady)
            switching.followed.update(each for each in unsteady if str(each) in record.steady)
        switching.is_patient = len(refs) != 1 or str(refs[0]) not in record.working
        for write in self._writes:
            ref = ref_of_write(write)
            if write.after and uid_of(write.after) and has_rollouts(write.after):
                checks = [] if self._options.accepts_other_answers else probes.gate_for(write.after)
                checks = without_paths(checks) if is_mere_restart(write) else checks
                is_scaled = ref in switching.followed and ref not in refs and has_other_replicas(write)
                if is_scaled:
                    switching.earlier_pods.update(map(uid_of, present[ref].new_pods if ref in present else ()))
                if (ref in refs and (existed(write) or checks)) or is_scaled or _is_under_way(write, present):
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
        self._unrestarted = switching.await_restarts(dict(self._awaited_restarts()))
        started = [each for each in self._writes if str(ref_of_write(each)) in self._turn.record.started]
        replaced = [each.after for each in started if existed(each) and each.after]
        verifier.stale_addresses.begin(replaced, self._turn.record.restart_time, fresh=map(ref_of_write, started))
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

    def _awaited_restarts(self) -> Iterator[tuple[ObjectRef, str]]:
        """The working workloads that a controller restarts, each with the digest of its template before the restart."""
        still_due = set(map(ref_of_write, readers(self._remaining_writes, are_restarted=True)))
        for write in readers(self._writes, are_restarted=True):
            ref = ref_of_write(write)
            if write.before and str(ref) in self._turn.record.working:
                is_restarted = Effect.RELOAD_DUE not in write.done and ref not in still_due
                yield ref, "" if is_restarted else template_digest(write.before)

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
        for ref in (*map(ref_of_write, readers(self._writes, are_restarted=False)), *self._unrestarted):
            yield unknown("ungated", ref, f"whether {title(ref)} can start with the new configuration")
        for ref in (ref_of_write(x) for x in self._writes if x.after and is_changed(x) and is_for_operator(x)):
            yield unknown("operator", ref, f"what an operator does with {title(ref)}")
        for ref in map(ref_of_write, filter(has_new_runs, self._writes)):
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


def _is_under_way(write: Write, present: dict[ObjectRef, Rollout]) -> bool:
    rollout = present.get(ref_of_write(write))
    return rollout is not None and has_rollouts(rollout.workload) and rollout.is_under_way
