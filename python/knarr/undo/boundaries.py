"""Warns if a plan's entry may cover several commands, or only part of a command. Also guards Helm releases."""

from collections.abc import Iterator, Sequence
from datetime import timedelta
from typing import Final

from knarr.client.helm_commands import is_helm_itself
from knarr.client.history import Entry
from knarr.client.history_commands import HelmEntry, read_commands
from knarr.client.history_words import program_of
from knarr.client.http import HttpClient
from knarr.client.moments import local_time
from knarr.kits.text.wording import format_names
from knarr.undo.helm_releases import guard_helm_releases
from knarr.undo.hooks import ran_hooks
from knarr.undo.objects import Key
from knarr.undo.plan import Note, UndoPlan

#: A program may pause this long in the middle of a command, for example to wait for a rollout.
_PAUSE_MAX: Final = timedelta(minutes=10)
_PERIOD_MIN: Final = timedelta(seconds=5)
_SEARCHED_ENTRIES: Final = 50  # how many entries are searched on each side of the chosen entry


async def check_entry(client: HttpClient, plan: UndoPlan) -> None:
    """Add warnings and refusals to a plan, before a partial undo leaves out what is refused. Raises ApiError."""
    entry = plan.entry
    await guard_helm_releases(client, plan)
    if entry.command:
        return
    neighbors = await _neighbors(client, entry)
    if isinstance(entry, HelmEntry):
        plan.warnings += _helm_warnings(entry)
        # A neighbor that is recognized as another Helm command cannot be a missing part of this entry.
        if is_helm_itself(entry.program):
            neighbors = [each for each in neighbors if not isinstance(each, HelmEntry)]
    plan.warnings += _guess_warnings(entry, neighbors)


def describe_entry(entry: Entry) -> str:
    """An entry in words, such as `3f2a91c07e at 2026-01-31 10:02:11 (Deployment shop/web)`."""
    if isinstance(entry, HelmEntry):
        what = f"helm {entry.helm.verb} of {entry.helm.release}"
    else:
        what = format_names(list(dict.fromkeys(str(Key.of_change(each)) for each in entry.changes)), 2)
    return f"{entry.id} at {local_time(entry.time)} ({what})"


async def _neighbors(client: HttpClient, entry: Entry) -> list[Entry]:
    """The other entries of the same user and program around this one, the nearest first."""
    first, last = entry.changes[0], entry.changes[-1]
    earlier = await read_commands(
        client, limit=_SEARCHED_ENTRIES, user=entry.user, since=first.time - _PAUSE_MAX, before=last.revision
    )
    found = list(earlier.entries)
    period = _PAUSE_MAX
    # The history is read newest first, so the limit may cut off the entries right after this one. Shorten the period
    # until no entry is cut off.
    while True:
        later = await read_commands(
            client, limit=_SEARCHED_ENTRIES, user=entry.user, after=last.revision, until=last.time + period
        )
        found += later.entries
        period /= 4
        if not later.more or period < _PERIOD_MIN:
            break
    alike = {each.id: each for each in found if each.program == entry.program and not each.command}
    alike.pop(entry.id, None)
    return sorted(alike.values(), key=lambda each: max(each.time - last.time, first.time - each.changes[-1].time))


def _guess_warnings(entry: Entry, neighbors: Sequence[Entry]) -> Iterator[Note]:
    """Warn that an entry's boundaries are a guess. A single request without neighbors gets no warning."""
    program = program_of(entry) or "its program"
    guess = f"{program} does not mark its commands, so this entry is a guess from the pauses between its writes"
    if neighbors:
        names = format_names([describe_entry(each) for each in neighbors], 4)
        hint = "`knarr history ID` shows each. Undo those of the same command too, the newest first"
        yield Note(f"{guess}. The same command may include {names}", hint)
    elif len(entry.changes) > 1 and not isinstance(entry, HelmEntry):
        yield Note(f"{guess}, and may hold several commands")


def _helm_warnings(entry: HelmEntry) -> Iterator[Note]:
    command = entry.helm
    what = f"the helm {command.verb} of {command.release}"
    if not command.has_ended:
        yield Note(f"{what} has not ended: it was killed, or is still running", "if it is running, stop it first")
    if command.has_rolled_back:
        way_back = "rollback" if command.verb == "upgrade" else "uninstall"
        yield Note(f"{what} did not succeed, and the {way_back} that followed is taken for a part of it")
    if entry.unsure:
        names = format_names(list(dict.fromkeys(str(Key.of_change(each)) for each in entry.unsure)), 3)
        others = format_names(sorted(f"{each.id} (helm {each.verb} of {each.release})" for each in entry.rivals), 3)
        yield Note(f"it is a guess which command changed {names}, because {others} ran at the same time")
    if hooks := ran_hooks(entry):
        yield Note(f"what Helm's hooks did is not taken back: {format_names(hooks, 3)}")
