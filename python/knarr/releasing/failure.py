"""Handles a failed release: decides whether to roll back, checks that the rollback worked, and writes the report."""

from __future__ import annotations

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
from knarr.kits.text.wording import format_names
from knarr.planning.writes import Write
from knarr.releasing import going_back
from knarr.releasing.change import TIMEOUT_SECONDS, Change, Options
from knarr.releasing.data_at_stake import runs_same_program, started_containers, writable_volumes
from knarr.releasing.errors import Fault, ReleaseFailed, State
from knarr.releasing.preparing import located
from knarr.releasing.probes import RETRY_SECONDS, Probes
from knarr.releasing.problems import Clock
from knarr.releasing.readers import readers
from knarr.releasing.records import Turn
from knarr.releasing.rollouts import read_rollout
from knarr.releasing.stale_addresses import StaleAddresses
from knarr.releasing.switching import Switching
from knarr.releasing.writes import (
    deletes_itself,
    has_new_template,
    has_rollouts,
    is_changed,
    is_new,
    is_routing,
    ref_of_write,
    runs_now,
    selects,
)
from knarr.undo.objects import Key
from knarr.undo.plan import undo_command

_CORRECT: Final = "correct the cause, and run the command again"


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

    def handle(self, error: Exception, entry: str, seen: Collection[ObjectRef]) -> ReleaseFailed:
        """Roll back if that is wanted and safe. Returns the report.

        seen: the workloads that were seen during the release, even if they are gone by now.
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
            state, sequel, hint = self._decide(ref, entry, seen)
        except ApiError as second:
            state, sequel = "left", f"It could not be taken back: {second.message}"
            hint = f"take it back with `{undo_command(entry)}`"
        hints = filter(None, (hint, getattr(error, "hint", "")))
        if found and state == "taken-back":
            findings = (replace(each, hint=with_stored_logs(each.hint)) for each in found.findings)
            found = replace(found, findings=tuple(findings))
        return ReleaseFailed(f"{message}\n{sequel}", "; ".join(hints), state, entry, [str(found)] if found else [])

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

    def _decide(self, failed: ObjectRef | None, entry: str, seen: Collection[ObjectRef]) -> tuple[State, str, str]:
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
        if record.hold and is_safe_only:
            sequel = f"It was not taken back, because {record.hold}, and the earlier version may not suit that data."
            if changes and (allowed_back := list(filter(self._change.may_go_back, replaced))):
                sequel = "\n".join([sequel, *self._go_back_in_part(entry, changes, allowed_back)])
            return "left", sequel, f"{_CORRECT}. To go back, which undoes no change to data, use {undo}"
        record.stage = "going-back"
        self._turn.save()
        self._guard()
        self._options.say("taking the release back")
        restarted = list(self._restarted_readers())
        switched = list(self._switched_workloads())
        missing = self._go_back(entry, changes)
        hint = f"`knarr why -n {self._change.namespace}` shows what does not work"
        if missing:
            if changes:
                hint += f"; {undo} takes back the rest, or says what is in the way"
        else:
            record.stage = "preparing"
        missing += self._faults_after_going_back(switched, restarted=restarted)
        kept = [key for each in self._writes if is_new(each) and going_back.is_kept(key := going_back.key_of(each))]
        stays = f" What may hold data stays: {format_names(map(str, kept))}." if kept else ""
        if missing:
            sequel = "\n  ".join([f"It was taken back only in part:{stays}", *missing])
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
        return is_changed(write) and is_changed(write._replace(after=live))

    def _is_first_release(self, changes: Sequence[Edit] | None) -> bool:
        """Whether this run of the release and all earlier runs have only created objects.

        The deletion of a stuck pod is ignored.
        """
        if changes is None:
            return (
                all(each.before is None for each in self._writes if is_changed(each)) and not self._turn.record.working
            )
        edits = (each for each in changes if not (each.resource == "pods" and each.verb == "delete"))
        first = {Key.of_change(each): each.operation for each in edits}
        return all(each == "create" for each in first.values()) and not self._turn.record.working

    def earlier_rollback_risk(self, entry: str) -> str:
        """Why the release's earlier runs make a rollback unsafe, or "". Raises ApiError.

        The evidence is in the pods of those runs, so call this before the current run replaces the pods.
        """
        changes = going_back.entry_changes(self._http, entry)
        edited = {Key.of_change(each) for each in changes or ()}
        writes = [each for each in self._writes if changes is None or going_back.key_of(each) in edited]
        return next(self._rollback_risks(writes, None, set(map(ref_of_write, writes))), "")

    def _new_versions(self) -> Iterator[Write]:
        """The writes that have put a new version in place.

        Skips the writes that the release did not get to, and the writes that keep the same program.
        """
        for write in self._writes:
            if write.before and (is_new(write) or has_new_template(write)):
                rollout = read_rollout(self._http, ref_of_write(write)) if runs_now(write.before) else None
                if rollout is None or _is_unchanged(write.before, rollout.workload):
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

    def _restarted_readers(self) -> Iterator[Object]:
        """The workloads that were restarted for a changed configuration.

        They are restarted once more when their configuration is rolled back.
        """
        for write in readers(self._writes, are_restarted=True):
            rollout = read_rollout(self._http, ref_of_write(write))
            if rollout and write.before and not _is_unchanged(write.before, rollout.workload):
                yield rollout.workload

    def _switched_workloads(self) -> Iterator[Object]:
        """The workloads whose pod addresses a rollback would change.

        A workload is skipped if its old pods still serve and no new pod is ready, because a rollback keeps those pods.
        """
        for write in self._writes:
            if write.before and runs_now(write.before) and str(ref_of_write(write)) in self._turn.record.started:
                rollout = read_rollout(self._http, ref_of_write(write))
                if rollout is None or _is_unchanged(write.before, rollout.workload):
                    continue
                if any(map(is_ready, rollout.new_pods)) or not rollout.is_served_by_old_pods:
                    yield write.before

    def _go_back(self, entry: str, changes: Sequence[Edit] | None) -> list[str]:
        checks = self._rollback_checks()
        if changes is None:
            return going_back.restore(self._http, entry, self._writes, checks)
        # The history keeps a Secret's values only if they are encrypted, so restore other Secrets from memory.
        lost = {Key.of_change(each) for each in changes if each.values_lost}
        secrets = [each for each in self._writes if each.resource == SECRETS and going_back.key_of(each) in lost]
        missing = going_back.restore(self._http, entry, secrets, checks)
        restored = set(map(going_back.key_of, secrets))
        return missing + going_back.undo_entry(self._http, entry, self._options.timeout_seconds, checks, restored)

    def _go_back_in_part(self, entry: str, changes: Sequence[Edit], workloads: Sequence[Object]) -> list[str]:
        """Roll back only these workloads. Routes are rolled back too, unless they lead to a new version that stays."""
        self._guard()
        refs = set(map(ref_of, workloads))
        started = (each for each in self._writes if str(ref_of_write(each)) in self._turn.record.started)
        staying = [each.after for each in started if ref_of_write(each) not in refs]
        routes = [each for each in self._writes if is_routing(each.after or each.before or {})]
        leaving = [each for each in routes if not any(selects(each.after, workload) for workload in staying)]
        leaving += [each for each in self._writes if ref_of_write(each) in refs]
        switched = [each for each in self._switched_workloads() if ref_of(each) in refs]
        left_out = set(map(Key.of_change, changes)) - set(map(going_back.key_of, leaving))
        missing = going_back.undo_entry(
            self._http, entry, self._options.timeout_seconds, self._rollback_checks(), left_out
        )
        missing += self._faults_after_going_back(switched, refs)
        names = format_names(sorted(map(self._change.title, refs)))
        return [f"Only {names} went back, as you have asked.", *(f"  {each}" for each in missing)]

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

    def _faults_after_going_back(
        self, switched: Sequence[Object], only: Collection[ObjectRef] = (), restarted: Sequence[Object] = ()
    ) -> list[str]:
        items = []
        for write in self._writes:
            with suppress(NotFound):
                items.append(finish(self._http.get(write.resource, write.name, write.namespace)))
        switching = Switching(self._http, replace(self._options, say=lambda _: None), self._change.title, self._guard)
        # Treat all workloads as new, which tolerates more restarts. A pod that crashed during the release may still be
        # in its back-off.
        switching.newcomers = set(map(ref_of, items))
        lasting = (ref_of(each) for each in items if runs_now(each) and each["kind"] not in ("Job", "Pod"))
        awaited = set(only or (each for each in lasting if str(each) in self._turn.record.working))
        # These workloads are rolled back together with their servers, so they may have cached the failed version's
        # address.
        followers = {ref_of(each) for each in filter(has_rollouts, items) if self._change.must_follow(each, switched)}
        probes = self._probes(items) or Probes(self._http, [])
        stale_addresses = StaleAddresses(self._http, self._change, self._options, switching, probes)
        try:
            switching.await_restarts(restarted)
            switching.wait_for(awaited - followers)
            with one_command(f"{self._change.command} (restart after going back)", is_separate=True):
                stale_addresses.begin(switched)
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


def _is_unchanged(before: Object, live: Object) -> bool:
    return uid_of(live) == uid_of(before) and at(live, "spec", "template") == at(before, "spec", "template")
