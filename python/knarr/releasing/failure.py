"""Handles a failed release: decides whether to roll back, checks that the rollback worked, and writes the report."""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from knarr.client.command_headers import one_command
from knarr.client.errors import ApiError, ConnectionFailed, NotFound
from knarr.client.history import Change as Edit
from knarr.client.http import HttpClient
from knarr.client.resources import SECRETS
from knarr.client.wire import finish
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.diagnosis import Diagnosis, diagnose
from knarr.diagnosis.containers import with_stored_logs
from knarr.kits.objects import Object, at, is_ready, uid_of
from knarr.kits.text.wording import command, format_names
from knarr.planning.writes import Write
from knarr.releasing import evictions, going_back
from knarr.releasing.change import TIMEOUT_SECONDS, Change, Options
from knarr.releasing.data_at_stake import runs_same_program, started_containers, writable_volumes
from knarr.releasing.earlier_runs import whole_request
from knarr.releasing.errors import Fault, ReleaseFailed, State
from knarr.releasing.preparing import located
from knarr.releasing.probes import RETRY_SECONDS, Probes
from knarr.releasing.problems import Clock
from knarr.releasing.readers import readers
from knarr.releasing.records import Turn, WayBack
from knarr.releasing.rollouts import Rollout, read_rollout
from knarr.releasing.stale_addresses import StaleAddresses
from knarr.releasing.switching import Switching
from knarr.releasing.writes import (
    CREATING,
    REPLACING_PODS,
    Effect,
    deletes_itself,
    existed,
    has_new_template,
    has_rollouts,
    is_changed,
    is_new,
    is_routing,
    new_restart_time,
    ref_of_write,
    remaining,
    runs_now,
    selects,
    template_digest,
)
from knarr.undo.objects import RESTART_SUFFIX, Key, is_kept
from knarr.undo.plan import undo_command

_CORRECT: Final = "correct the cause, and run the command again"
_RECORDED_CHARACTERS_MAX: Final = 1000  # of a failure's message


def retry_hint(entry: str) -> str:
    return f"run the command again to complete it, or take it back with `{undo_command(entry)}`"


class Failure:
    def __init__(
        self,
        http: HttpClient,
        change: Change,
        options: Options,
        turn: Turn,
        writes: Sequence[Write],
        guard: Callable[[], object],
    ) -> None:
        self._http = http
        self._change = change
        self._options = replace(options, timeout_seconds=max(options.timeout_seconds, TIMEOUT_SECONDS))
        self._turn = turn
        self._writes = writes
        self._guard = guard

    def handle(
        self, error: Exception, entry: str, seen: Collection[ObjectRef], ended_pods: Collection[str]
    ) -> ReleaseFailed:
        """Roll back if that is wanted and safe. Returns the report.

        seen: the workloads that were seen during the release, even if they are gone by now.
        ended_pods: the uids of the pods that had ended before this run.
        """
        ref = ref_of(error.item) if isinstance(error, Fault) and error.item else None
        ref = next((each for each in map(ref_of_write, self._writes) if ref and _is_same(each, ref)), ref)
        message = located(self._change, ref, error.message if isinstance(error, ApiError) else str(error))
        if isinstance(error, ConnectionFailed):
            return ReleaseFailed(f"the connection was lost: {error.message}", retry_hint(entry), "left", entry)
        found = self._diagnosis(ref)
        if probe := next((each for each in (found.findings if found else ()) if each.reason == "ProbeFailed"), None):
            message += f"\n  {probe.message}"
        try:
            if ref and (evicted := self._evicted_pod(ref, ended_pods)):
                message = f"{self._change.title(ref)} {evictions.describe(evicted)}"
                if self._options.rollback != "always" and not evictions.has_usable_node(self._http):
                    return self._leave_for_node(message, evicted["spec"]["nodeName"], entry)
            state, sequel, hint = self._decide(message, ref, entry, seen)
        except ApiError as second:
            state, sequel = "left", f"It could not be taken back: {second.message}"
            hint = f"take it back with `{undo_command(entry)}`"
        hints = filter(None, (hint, getattr(error, "hint", "")))
        if found and state == "taken-back":
            findings = (replace(each, hint=with_stored_logs(each.hint)) for each in found.findings)
            found = replace(found, findings=tuple(findings))
        return ReleaseFailed(f"{message}\n{sequel}", "; ".join(hints), state, entry, [str(found)] if found else [])

    def _evicted_pod(self, ref: ObjectRef, ended_pods: Collection[str]) -> Object | None:
        is_workload = any(ref_of_write(each) == ref and each.after and runs_now(each.after) for each in self._writes)
        return evictions.evicted_pod(read_rollout(self._http, ref), ended_pods) if is_workload else None

    def _leave_for_node(self, message: str, node: str, entry: str) -> ReleaseFailed:
        """Leave the release in place, because a rollback would need new pods too."""
        if self._turn.record.stage != "preparing":
            self._turn.record.stage = "failed"
        sequel = "The release stays as it is, because the earlier version would find no node either."
        hint = command(
            "`knarr why node/{}` says what the node lacks. When it has recovered, run the command again", node
        )
        return ReleaseFailed(f"{message}\n{sequel}", hint, "left", entry)

    def finish_earlier_rollback(self, entry: str, missing: Sequence[str]) -> None:
        """Finish the rollback of an interrupted command, after its entry has been undone.

        missing: what the undo did not take back.
        Raises ReleaseFailed if this command asks for the very thing that has failed. Also raises ApiError.
        """
        way_back = self._turn.record.way_back
        is_repeated = way_back.request == self._request()
        state, sequel, hint = self._conclude_rollback(entry, missing, has_history=True)
        if is_repeated:
            raise ReleaseFailed(f"{way_back.failure}\n{sequel}", hint, state, entry)
        if state != "taken-back":
            self._options.warn(f"the release {entry} has failed. {sequel}")

    def _request(self) -> str:
        return whole_request(self._change.command, self._change.wanted(), self._turn.record.session)

    def _diagnosis(self, ref: ObjectRef | None) -> Diagnosis | None:
        """The diagnosis of an object, without two kinds of hint from `why`.

        Rollback commands are left out, because they take back only one object or step. The advice to give the old pods
        the new configuration is left out, because it does not fit a failed release.
        """
        write = next((each for each in self._writes if ref_of_write(each) == ref), None)
        if write is None:
            return None
        try:
            found = finish(diagnose(self._http, write.resource, write.name, write.namespace))
        except ApiError:
            return None
        findings = [
            replace(each, last_edit=each.last_edit and replace(each.last_edit, undo="", undo_effects=()))
            for each in found.findings
            if each.reason not in ("RolloutStuck", "StaleConfigMap", "StaleSecret")
        ]
        return replace(found, findings=tuple(findings)) if findings else None

    def _decide(
        self, message: str, failed: ObjectRef | None, entry: str, seen: Collection[ObjectRef]
    ) -> tuple[State, str, str]:
        record = self._turn.record
        changes = [] if record.stage == "preparing" else going_back.entry_changes(self._http, entry)
        if changes == [] and record.stage != "preparing" and any(map(self._is_written, self._writes)):
            changes = None  # The history has a gap.
        if changes == []:
            record.stage = "preparing"
            return "unchanged", "Nothing was changed.", _CORRECT
        record.stage = "failed"
        undo = f"`{undo_command(entry)}`" if changes else "a release of the earlier files"
        is_first = self._is_first_release(changes)
        if is_first and self._change.keeps_first_release:
            return "left", "It has no earlier version to go back to, so its objects and volumes stay.", _CORRECT
        replaced = [each.after for each in self._writes if each.after and has_new_template(each)]
        is_safe_only = self._options.rollback == "safe"
        if self._options.rollback == "never" or (is_safe_only and any(map(self._change.must_stay, replaced))):
            return "left", "The release stays as it is.", f"{_CORRECT}, or go back with {undo}"
        record.hold = (
            "" if is_first else record.hold or next(self._rollback_risks(self._new_versions(), failed, seen), "")
        )
        if not (record.hold and is_safe_only):
            self._options.say("taking the release back")
            self._begin_rollback(message, WayBack(reloaded=dict(self._restarted_readers())))
            return self._conclude_rollback(entry, self._go_back(entry, changes), has_history=bool(changes))
        if changes and (allowed_back := list(filter(self._change.may_go_back, replaced))):
            self._begin_rollback(message, self._partial_way_back(changes, allowed_back))
            return self._conclude_rollback(entry, self._go_back(entry, changes), has_history=True)
        return self._held_report(undo)

    def _held_report(self, undo: str, *lines: str) -> tuple[State, str, str]:
        hold = self._turn.record.hold
        sequel = f"It was not taken back, because {hold}, and the earlier version may not suit that data."
        return (
            "left",
            "\n".join([sequel, *lines]),
            f"{_CORRECT}. To go back, which undoes no change to data, use {undo}",
        )

    def _begin_rollback(self, message: str, way_back: WayBack) -> None:
        """Record all that another command needs in order to finish the rollback."""
        record = self._turn.record
        way_back.failure = message[:_RECORDED_CHARACTERS_MAX]
        way_back.request = self._request()
        way_back.switched = [each for each in self._switched_workloads() if not way_back.only or each in way_back.only]
        record.way_back = way_back
        record.restart_time = new_restart_time()
        record.stage = "going-back"
        self._turn.save()
        self._guard()

    def _conclude_rollback(self, entry: str, missing: Sequence[str], *, has_history: bool) -> tuple[State, str, str]:
        """Wait until the earlier version works again, and report. missing: what the undo did not take back."""
        record = self._turn.record
        way_back = record.way_back
        undo = f"`{undo_command(entry)}`"
        way_back.is_undone = not missing
        self._turn.save()
        faults = [*missing, *self._faults_after_going_back()]
        way_back.request = ""
        if way_back.only:
            record.stage = "failed"
            refs = (each for each in map(ref_of_write, self._writes) if str(each) in way_back.only)
            names = format_names(sorted(map(self._change.title, refs)))
            lines = [f"Only {names} went back, as you have asked.", *(f"  {each}" for each in faults)]
            return self._held_report(undo, *lines)
        hint = f"`knarr why -n {self._change.namespace}` shows what does not work"
        if not missing:
            record.stage = "preparing"
        elif has_history:
            hint += f"; {undo} takes back the rest, or says what is in the way"
        kept = [key for each in self._writes if is_new(each) and is_kept(key := going_back.key_of(each))]
        stays = f" What may hold data stays: {format_names(map(str, kept))}." if kept else ""
        if faults:
            sequel = "\n  ".join([f"It was taken back only in part:{stays}", *faults])
            return "left", sequel, hint
        done = "It was taken back"
        if record.working:
            done += ", and what worked before works again"
        return "taken-back", f"{done}.{stays}", _CORRECT

    def _is_written(self, write: Write) -> bool:
        try:
            live = finish(self._http.get(write.resource, write.name, write.namespace))
        except NotFound:
            live = None
        rest = remaining(write)
        return bool(write.done) or (is_changed(rest) and is_changed(rest._replace(after=live)))

    def _is_first_release(self, changes: Sequence[Edit] | None) -> bool:
        """Whether this run of the release and all earlier runs have only created objects.

        The deletion of a stuck pod is ignored.
        """
        if changes is None:
            return not any(map(existed, filter(is_changed, self._writes))) and not self._turn.record.working
        edits = (each for each in changes if not (each.resource == "pods" and each.verb == "delete"))
        first = {Key.of_change(each): each.operation for each in edits}
        return all(each == "create" for each in first.values()) and not self._turn.record.working

    def earlier_rollback_risk(self) -> str:
        """Why the release's earlier runs make a rollback unsafe, or "". Raises ApiError.

        The evidence is in the pods of those runs, so call this before the current run replaces the pods.
        """
        new_versions = (each for each in self._writes if each.done and not runs_same_program(each, self._writes))
        writes = [each for each in new_versions if is_new(remaining(each)) or has_new_template(remaining(each))]
        return next(self._rollback_risks(writes, None, set(map(ref_of_write, writes))), "")

    def _new_versions(self) -> Iterator[Write]:
        """The writes that have put a new version in place.

        Skips the writes that the release did not get to, and the writes that keep the same program.
        """
        for write in self._writes:
            if write.before and (is_new(write) or has_new_template(write)):
                rollout = read_rollout(self._http, ref_of_write(write)) if runs_now(write.before) else None
                if not (_was_started_earlier(write) or _has_new_pods(write, rollout)):
                    continue
            if not runs_same_program(write, self._writes):
                yield write

    def _rollback_risks(
        self, writes: Iterable[Write], failed: ObjectRef | None, seen: Collection[ObjectRef]
    ) -> Iterator[str]:
        record = self._turn.record
        for write in writes:
            ref = ref_of_write(write)
            if str(ref) not in record.started or write.after is None or self._change.may_go_back(write.after):
                continue
            rollout = read_rollout(self._http, ref)
            is_migration = ref.kind == "Job" and self._change.is_migration(write.after)
            if is_migration and (
                at(rollout.workload, "status", "succeeded") if rollout else _has_deleted_itself(write, seen)
            ):
                yield f"{self._change.title(ref)} has run"
            for pod in rollout.new_pods if rollout else ():
                containers = started_containers(pod, with_starting=ref != failed)
                if containers and is_migration:
                    yield f"{self._change.title(ref)} has run"
                for volume in writable_volumes(pod, containers, record.claims):
                    yield f"the new version of {self._change.title(ref)} has run on {volume}"

    def _restarted_readers(self) -> Iterator[tuple[str, str]]:
        """The workloads that were restarted for a changed configuration, each with the digest of its template.

        They are restarted once more when their configuration is rolled back.
        """
        for write in readers(self._writes, are_restarted=True):
            rollout = read_rollout(self._http, ref_of_write(write))
            if rollout and (Effect.RELOADED in write.done or _has_new_pods(write, rollout)):
                yield str(ref_of_write(write)), template_digest(rollout.workload)

    def _switched_workloads(self) -> Iterator[str]:
        """The workloads whose pod addresses a rollback would change.

        A workload is skipped if its old pods still serve and no new pod is ready, because a rollback keeps those pods.
        """
        for write in self._writes:
            ref = ref_of_write(write)
            if existed(write) and str(ref) in self._turn.record.started:
                rollout = read_rollout(self._http, ref)
                if rollout is None or not (_was_started_earlier(write) or _has_new_pods(write, rollout)):
                    continue
                if any(map(is_ready, rollout.new_pods)) or not rollout.is_served_by_old_pods:
                    yield str(ref)

    def _go_back(self, entry: str, changes: Sequence[Edit] | None) -> list[str]:
        checks = self._rollback_checks()
        if changes is None:
            return going_back.restore(self._http, entry, self._writes, checks)
        # The history keeps a Secret's values only if they are encrypted, so restore other Secrets from memory.
        staying = self._turn.record.way_back.staying_among(changes)
        lost = {Key.of_change(each) for each in changes if each.values_lost} - staying
        secrets = [each for each in self._writes if each.resource == SECRETS and going_back.key_of(each) in lost]
        missing = going_back.restore(self._http, entry, secrets, checks)
        left_out = {*map(going_back.key_of, secrets), *staying}
        return missing + going_back.undo_entry(self._http, entry, self._options.timeout_seconds, checks, left_out)

    def _partial_way_back(self, changes: Sequence[Edit], workloads: Sequence[Object]) -> WayBack:
        """A rollback of only these workloads. Routes go back too, unless they lead to a new version that stays."""
        refs = set(map(ref_of, workloads))
        started = (each for each in self._writes if str(ref_of_write(each)) in self._turn.record.started)
        staying = [each.after for each in started if ref_of_write(each) not in refs]
        routes = [each for each in self._writes if is_routing(each.after or each.before or {})]
        leaving = [each for each in routes if not any(selects(each.after, workload) for workload in staying)]
        leaving += [each for each in self._writes if ref_of_write(each) in refs]
        left_out = set(map(Key.of_change, changes)) - set(map(going_back.key_of, leaving))
        return WayBack(only=sorted(map(str, refs)), staying=sorted(each.arguments for each in left_out))

    def _rollback_checks(self) -> going_back.Checks:
        probes = self._probes([each.before for each in self._writes if each.before])
        return probes.gate_for if probes else lambda _: []

    def _probes(self, items: Sequence[Object]) -> Probes | None:
        probes = Probes(self._http, items)
        try:
            probes.restore(self._turn.record.answers)
        except TypeError, ValueError:
            return None
        return probes

    def _faults_after_going_back(self) -> list[str]:
        record = self._turn.record
        way_back = record.way_back
        items = []
        for write in self._writes:
            with suppress(NotFound):
                items.append(finish(self._http.get(write.resource, write.name, write.namespace)))
        switching = Switching(self._http, replace(self._options, say=lambda _: None), self._change.title, self._guard)
        # Treat all workloads as new, which tolerates more restarts. A pod that crashed during the release may still be
        # in its back-off.
        switching.newcomers = set(map(ref_of, items))
        lasting = (ref_of(each) for each in items if runs_now(each) and each["kind"] not in ("Job", "Pod"))
        awaited = {each for each in lasting if str(each) in (way_back.only or record.working)}
        switched = [each for each in items if str(ref_of(each)) in way_back.switched]
        reloaded = {ref: way_back.reloaded[str(ref)] for ref in map(ref_of, items) if str(ref) in way_back.reloaded}
        # These workloads are rolled back together with their servers, so they may have cached the failed version's
        # address.
        followers = {ref_of(each) for each in filter(has_rollouts, items) if self._change.must_follow(each, switched)}
        probes = self._probes(items) or Probes(self._http, [])
        stale_addresses = StaleAddresses(self._http, self._change, self._options, switching, probes)
        try:
            switching.await_restarts(reloaded if way_back.is_undone else {})
            switching.wait_for(awaited - followers)
            with one_command(self._change.command + RESTART_SUFFIX, is_separate=True):
                stale_addresses.begin(switched, record.restart_time)
                switching.wait_for(awaited & followers)
                return _bad_entrances(probes, stale_addresses, switching)
        except Fault as fault:
            return [str(fault)]


def _bad_entrances(probes: Probes, stale_addresses: StaleAddresses, switching: Switching) -> list[str]:
    while True:
        is_last_trial = not stale_addresses.old_pod_may_hide_fault
        result = probes.verify(Clock(sleep=switching.sleep), is_strict=False)
        if result.failures and stale_addresses.repair(result.worse, only_gateways=False):
            continue
        if result.failures or is_last_trial:
            return [each.text for each in result.failures]
        switching.sleep(RETRY_SECONDS)


def _has_deleted_itself(job: Write, seen: Collection[ObjectRef]) -> bool:
    """Whether a missing Job is missing because it has ended and deleted itself."""
    return deletes_itself(job.after or {}) and ref_of_write(job) in seen


def _is_same(known: ObjectRef, given: ObjectRef) -> bool:
    """Whether two references mean the same object. A caller's object may lack its namespace."""
    return (known.kind, known.name) == (given.kind, given.name) and given.namespace in ("", known.namespace)


def _was_started_earlier(write: Write) -> bool:
    """Whether an earlier run of the release has given a workload new pods."""
    return bool(write.done & (CREATING | REPLACING_PODS))


def _has_new_pods(write: Write, rollout: Rollout | None) -> bool:
    """Whether a workload has got new pods since this run began."""
    if rollout is None:
        return False
    live = rollout.workload
    return uid_of(live) != uid_of(write.before) or at(live, "spec", "template") != at(write.before, "spec", "template")
