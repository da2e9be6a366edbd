"""Finds Helm's commands among the changes of the history. Pure.

Helm sends no session header. So the server splits a command into several entries at each pause, and mixes concurrent
commands in one entry. But each command writes its release records in a known pattern, and also writes one just before
it creates a hook:

    install     create pending-install ... deployed or failed. To roll back: uninstalling ... delete
    upgrade     delete the oldest, create pending-upgrade ... deployed or failed. To roll back: as a rollback
    rollback    delete the oldest, create pending-rollback ... deployed or failed
    uninstall   uninstalling ... delete all, or uninstalled
    test        writes that keep the status
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Final

from knarr.client.history import Change
from knarr.conventions import helm
from knarr.conventions.helm import LOCKING_STATUSES, HelmRelease, Record
from knarr.kits.objects import labels_of

DURATION_MAX: Final = timedelta(hours=6)  # the longest that a Helm command is assumed to run
#: The longest gap between two writes of a command, unless the command is waiting for something.
_STEP: Final = timedelta(seconds=3)
#: How long a command may write before its first record (to install CRDs, for example), and after its last record (to
#: clean up).
_MARGIN: Final = timedelta(minutes=1)
#: An install that rolls back looks like an install that was killed and then uninstalled. The uninstall counts as a
#: rollback if it follows within this time. Helm's default timeout is 5 minutes.
_TIMEOUT_MAX: Final = timedelta(minutes=15)
#: A command's id contains the low bits of its first record's revision, so the command can be found from its id. The
#: high bits come from the id of that record's stored entry, so that an id from another cluster matches nothing.
_REVISION_COUNT: Final = 2**28
_ID_FACTOR: Final = 0x9E3779B97F  # Multiplying by an odd number is reversible, and keeps ids from looking alike.
_ID_COUNT: Final = 16**10


@dataclass(slots=True, eq=False)
class Command:
    release: HelmRelease
    verb: str  # install, upgrade, rollback, uninstall or test
    first: Change  # the write of a release record that identifies the command
    writes: list[Change] = field(default_factory=list)  # the writes of release records, oldest first
    has_ended: bool = False  # Otherwise the command was killed, or is still running.
    has_rolled_back: bool = False

    @property
    def id(self) -> str:
        number = int(self.first.entry, 16) * _REVISION_COUNT + self.first.revision % _REVISION_COUNT
        return f"{number * _ID_FACTOR % _ID_COUNT:010x}"

    @property
    def since(self) -> datetime:
        return self.writes[0].time - _MARGIN

    @property
    def until(self) -> datetime:
        return self.writes[-1].time + (_MARGIN if self.has_ended else DURATION_MAX)

    def surrounds(self, change: Change) -> bool:
        return self.writes[0].revision <= change.revision <= self.writes[-1].revision

    def distance(self, change: Change) -> timedelta:
        return min(abs(each.time - change.time) for each in self.writes)


def first_revisions(command_id: str, latest: int) -> Sequence[int]:
    """The revisions up to `latest` at which the command with this id may have its first record, newest first."""
    lowest = int(command_id, 16) * pow(_ID_FACTOR, -1, _ID_COUNT) % _REVISION_COUNT
    return range(lowest or _REVISION_COUNT, latest + 1, _REVISION_COUNT)[::-1]


def record_of(change: Change) -> Record | None:
    is_plain = not change.group and change.resource in helm.RECORD_PLURALS
    return helm.parse_record(change.after or change.before) if is_plain else None


def is_helm_itself(program: str) -> bool:
    """Whether a program is Helm itself.

    Programs that embed Helm, such as Terraform and Flux, do not count, because they make other writes too.
    """
    return program.startswith("Helm/")


def may_be_by_helm(change: Change) -> bool:
    if change.command or not change.entry or change.category != "edit":
        return False
    item = change.after or change.before
    return bool(is_helm_itself(change.program) or record_of(change) or helm.helm_release_of(item) or helm.is_hook(item))


def find_commands(changes: Iterable[Change]) -> list[Command]:
    """The commands that have written the records among these changes, oldest first."""
    writes: dict[tuple[str, str, HelmRelease], list[Change]] = {}
    for change in sorted(filter(may_be_by_helm, changes), key=lambda each: each.revision):
        if record := record_of(change):
            writes.setdefault((change.user, change.program, record.release), []).append(change)
    commands = (each for (_, _, release), own in writes.items() for each in _split(release, own))
    return sorted(commands, key=lambda each: each.first.revision)


def _split(release: HelmRelease, writes: Sequence[Change]) -> list[Command]:
    commands: list[Command] = []
    preparation: list[Change] = []
    for index, write in enumerate(writes):
        last = commands[-1] if commands else None
        if _only_makes_room(writes, index):
            preparation.append(write)
            continue
        verb = _verb_of(write)
        if last is not None and _rolls_back(last, write, verb):
            last.has_rolled_back = True
        elif last is None or not _continues_command(last, write, verb):
            if not verb:  # Another program has edited a record, or the command began before these writes.
                continue
            last = Command(release, verb, write)
            commands.append(last)
        last.writes += [*preparation, write]
        last.has_ended = _has_ended(last)
        preparation = []
    return commands


def _status(write: Change, *, is_former: bool = False) -> str:
    return labels_of(write.before if is_former else write.after).get("status", "")


def _verb_of(write: Change) -> str:
    """The verb of the Helm command that could start with this write, or ""."""
    status = _status(write)
    former = _status(write, is_former=True)
    if write.operation == "create":
        return status.removeprefix("pending-") if status.startswith("pending-") else ""
    if status == "uninstalling" or (write.operation == "delete" and former == "uninstalled"):
        return "uninstall"
    return "test" if status == former and is_helm_itself(write.program) else ""


def _only_makes_room(writes: Sequence[Change], index: int) -> bool:
    """Whether a write only makes room for the release's next revision.

    For that, `--history-max` deletes old records, and `--replace` marks an uninstalled record as superseded.
    """
    for position in range(index, len(writes) - 1):
        write, following = writes[position : position + 2]
        is_replaced = (_status(write, is_former=True), _status(write)) == ("uninstalled", "superseded")
        if not (write.operation == "delete" or is_replaced) or following.time - write.time > _STEP:
            return False
        if following.operation == "create":
            return labels_of(following.after)["version"] != "1"
    return False


def _rolls_back(command: Command, write: Change, verb: str) -> bool:
    """Whether a write begins the automatic rollback of `--rollback-on-failure` or `--atomic`."""
    pause = write.time - command.writes[-1].time
    if command.has_rolled_back:
        return False
    if (command.verb, verb) == ("upgrade", "rollback"):
        return _status(command.writes[-1]) == "failed" and pause < _STEP
    return (command.verb, verb) == ("install", "uninstall") and not command.has_ended and pause < _TIMEOUT_MAX


def _continues_command(command: Command, write: Change, verb: str) -> bool:
    pause = write.time - command.writes[-1].time
    is_uninstalling = command.verb == "uninstall" or (command.verb == "install" and command.has_rolled_back)
    if write.operation == "create" or write.time - command.first.time > DURATION_MAX:
        return False
    if verb == "uninstall" or write.operation == "delete":
        return is_uninstalling and (not command.has_ended or pause < _STEP)
    if command.verb == "test":
        return verb == "test" and pause < _TIMEOUT_MAX
    return not command.has_ended or (not verb and pause < _STEP)


def _has_ended(command: Command) -> bool:
    statuses = {each.name: _status(each) for each in command.writes}
    return command.verb == "test" or not any(each in LOCKING_STATUSES for each in statuses.values())


def candidates(commands: Sequence[Command], change: Change) -> list[Command]:
    """The commands that may have made a change, the likeliest first. commands: oldest first."""
    if not may_be_by_helm(change):
        return []
    sender = (change.user, change.program)
    near = [each for each in commands if (each.first.user, each.first.program) == sender]
    near = [each for each in near if each.since <= change.time <= each.until]
    if record_of(change):
        return [each for each in near if any(write.revision == change.revision for write in each.writes)]
    item = change.after or change.before
    release = None if helm.is_hook(item) else helm.helm_release_of(item)
    begun = [each for each in near if each.first.revision < change.revision]
    own = [each for each in begun if each.release == release]
    if own or (release and change.resource != "secrets" and not is_helm_itself(change.program)):
        return own[-1:]
    # The remaining changes are hooks, CRDs, the namespace, and Secrets whose annotations are hidden.
    possible = [each for each in near if _may_write(each, commands, change)]
    best = max((_helm_release_match_score(each, change) for each in possible), default=None)
    alike = (each for each in possible if _helm_release_match_score(each, change) == best)
    return sorted(alike, key=lambda each: _steps_from_record(each, change))


def _steps_from_record(command: Command, change: Change) -> float:
    """The distance in revisions between a change and the command's record.

    Helm writes its record just before it creates a hook, and just after deleting an earlier hook.
    """
    steps = (change.revision - each.revision for each in command.writes)
    if change.operation == "create" and helm.is_hook(change.after):
        return min((each for each in steps if each > 0), default=math.inf)
    return min(map(abs, steps))


def _may_write(command: Command, commands: Sequence[Command], change: Change) -> bool:
    """Whether a command was running at the time of a change. Used for changes that do not name their release."""
    if command.surrounds(change):
        return True
    low, high = sorted((command.first.revision, change.revision))
    siblings = (each for each in commands if each.release == command.release and each is not command)
    if any(low < write.revision < high for each in siblings for write in each.writes):
        return False
    if change.revision < command.writes[0].revision:
        if command.verb == "install":
            return change.resource in ("namespaces", "customresourcedefinitions")
        is_former_hook = change.verb == "delete" and helm.is_hook(change.before)
        return is_former_hook and command.verb in ("uninstall", "test")
    is_cleanup = change.verb == "delete" and (command.verb == "test" or _status(command.writes[-1]) == "failed")
    return not command.has_ended or (is_cleanup and command.distance(change) < _STEP)


def _helm_release_match_score(command: Command, change: Change) -> tuple[bool, ...]:
    """How much a changed object looks like a part of the command's release.

    Charts usually put the name of the release into a label, and into the names of their objects.
    """
    release = command.release
    labels = labels_of(change.after or change.before)
    is_labeled = release.name in (labels.get("app.kubernetes.io/instance"), labels.get("release"))
    is_named = f"{change.name}-".startswith(f"{release.name}-")
    is_mentioned = f"-{release.name}-" in f"-{change.name}-"
    is_beside = release.namespace == (change.name if change.resource == "namespaces" else change.namespace)
    return is_labeled, is_named, is_mentioned, is_beside, command.has_ended or command.distance(change) < _MARGIN
