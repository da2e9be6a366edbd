"""What the earlier runs of a release have done, so that a continued release ends like an uninterrupted one.

After an interruption, the objects that are already written no longer differ from the user's files. So before its first
write, each run notes in its Lease the effects that each write will have, and the version of the live object. The next
run knows that a write has happened if the version differs, and hands its effects on in `Write.done`.

    run 1   notes  db: version a, planned {template}    web: version x, planned {restart}    writes db, and is killed
    run 2   finds  db: version b, so that is done       web: version x, so that is owed

The notes hold no values, because anybody who may write Leases can read and forge them.
"""

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from knarr.client.history import Change, read_changes
from knarr.client.http import HttpClient
from knarr.client.resources import JOBS
from knarr.client.wire import finish
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.kits.objects import Object, is_condition_true, uid_of
from knarr.kits.system.paths import short_id
from knarr.planning.writes import Write
from knarr.releasing.data_at_stake import keeps_program
from knarr.releasing.writes import (
    CREATING,
    REPLACING_PODS,
    Effect,
    existed,
    has_new_data,
    has_new_runs,
    has_new_template,
    has_other_replicas,
    is_changed,
    is_mere_restart,
    is_new,
    ref_of_write,
    remaining,
    runs_now,
    template_digest,
)
from knarr.undo.objects import Key

_ROUNDS: Final = 200_000


class Note(NamedTuple):
    """What the last run knew of one object when it began to write.

    version: changes when the planned write happens; empty if the object was missing.
    request: a digest of the command, and of the workload as the user gave it; empty for other kinds.
    """

    version: str = ""
    request: str = ""
    planned: Sequence[str] = ()
    done: Sequence[str] = ()

    @classmethod
    def from_json(cls, value: Any) -> Note:
        match value:
            case [str(version), str(request), list(planned), list(done)]:
                return cls(version, request, list(map(str, planned)), list(map(str, done)))
        return cls()

    def is_carried_out(self, live: Object | None) -> bool:
        return live is not None and _version_of(live, self.planned) != self.version


@dataclass(frozen=True, slots=True, kw_only=True)
class EarlierRuns:
    """The earlier runs of a release. Without arguments, there were none.

    notes: by `_key`. requests: this run's value of `Note.request` for each workload, by the same key.
    was_interrupted: whether the last run was cut off, as opposed to having reported a failure.
    working: the workloads that worked before the first run. changes: the release's entry in the history.
    """

    notes: Mapping[str, Note] = field(default_factory=dict)
    requests: Mapping[str, str] = field(default_factory=dict)
    was_interrupted: bool = False
    working: Collection[str] = ()
    changes: Sequence[Change] = ()

    def done(self, ref: ObjectRef, live: Object | None) -> frozenset[str]:
        """The effects that the earlier runs have had on an object."""
        note = self.notes.get(_key(ref), Note())
        if note.is_carried_out(live):
            return frozenset([*note.done, *note.planned])
        if live is None and Effect.RECREATED in note.planned:
            return frozenset([*note.done, Effect.DELETED])
        return frozenset([*note.done, Effect.RELOAD_DUE] if Effect.RELOADED in note.planned else note.done)

    def mark(self, write: Write) -> Write:
        return write._replace(done=self.done(ref_of_write(write), write.before))

    def owes_pods(self, ref: ObjectRef, live: Object | None) -> bool:
        """Whether the last run meant to give a workload new pods, and did not get to it."""
        note = self.notes.get(_key(ref), Note())
        return not (CREATING | REPLACING_PODS).isdisjoint(note.planned) and not note.is_carried_out(live)

    def is_same_request(self, ref: ObjectRef) -> bool:
        """Whether the last run was asked for the same version of a workload, by the same command."""
        key = _key(ref)
        return key in self.notes and self.notes[key].request == self.requests.get(key)

    def is_repeated(self, ref: ObjectRef) -> bool:
        """Whether this run only takes up the last run's work on a workload, and is no new attempt."""
        return self.was_interrupted and self.is_same_request(ref)

    def vanished_job(self, http: HttpClient, ref: ObjectRef) -> Object | None:
        """The last state of a missing Job that completed in this release, and then deleted itself. Raises ApiError."""
        key = Key.of(JOBS, ref.namespace, ref.name)
        created = [each.revision for each in self.changes if Key.of_change(each) == key and each.operation == "create"]
        if not (created and self.is_repeated(ref)):
            return None
        later = read_changes(
            http,
            limit=1,
            group=key.group,
            resource=key.plural,
            namespace=key.namespace,
            name=key.name,
            include="lasting",
            after=max(created),
        )
        last = next((each.before for each in finish(later) if each.operation == "delete"), None)
        return last if last and is_condition_true(last, "Complete") else None

    def notes_for(self, writes: Iterable[Write], reloading: Collection[ObjectRef]) -> dict[str, Note]:
        """The notes for the next run.

        writes: those of this run, marked. reloading: the workloads that a controller will restart because of them.
        """
        notes = dict(self.notes)
        for write in (each for each in writes if each.after):
            ref = ref_of_write(write)
            key = _key(ref)
            notes.pop(key, None)
            planned = _planned_effects(write)
            if ref in reloading or Effect.RELOAD_DUE in write.done:
                planned.append(Effect.RELOADED)
            if planned or write.done:
                version = _version_of(write.before, planned) if write.before else ""
                notes[key] = Note(
                    version, self.requests.get(key, ""), planned, sorted(write.done - {Effect.RELOAD_DUE})
                )
        return notes


def requests_of(command: str, wanted: Iterable[Object]) -> dict[str, str]:
    """The value of `EarlierRuns.requests`."""
    workloads = filter(runs_now, wanted)
    return {_key(ref_of(each)): short_id(command, _canonical(each.get("spec"))) for each in workloads}


def whole_request(command: str, wanted: Sequence[Object], session: str) -> str:
    """A digest of a command and all its objects. It is salted and slow, because the objects may hold passwords."""
    return hashlib.pbkdf2_hmac("sha256", _canonical([command, *wanted]).encode(), session.encode(), _ROUNDS).hex()


def _canonical(value: object) -> str:
    return json.dumps(value, sort_keys=True, default=str)


def _key(ref: ObjectRef) -> str:
    """A short name for an object. A Lease's annotations are limited to 256 KiB."""
    return short_id(*ref)


def _planned_effects(write: Write) -> list[Effect]:
    rest = remaining(write)
    applies = {
        Effect.CHANGED: is_changed(rest),
        Effect.ADDED: is_new(rest) and not existed(write),
        Effect.RECREATED: is_new(rest) and existed(write),
        Effect.TEMPLATE: has_new_template(rest) and not is_mere_restart(rest),
        Effect.RESTART: is_mere_restart(rest),
        Effect.PROGRAM: has_new_template(rest) and not keeps_program(rest),
        Effect.REPLICAS: not is_new(rest) and has_other_replicas(rest),
        Effect.RUNS: has_new_runs(rest),
        Effect.DATA: has_new_data(rest),
    }
    return [effect for effect, is_planned in applies.items() if is_planned]


def _version_of(item: Object, planned: Collection[str]) -> str:
    """The part of an object that shows whether a write with these effects has happened.

    `resourceVersion` comes last, because it also changes with the status.
    """
    if not CREATING.isdisjoint(planned):
        return uid_of(item)
    if not {*REPLACING_PODS, Effect.RELOADED}.isdisjoint(planned):
        return template_digest(item)
    return str(item["metadata"]["resourceVersion"])
