"""Finds out whether the user's last command has changed nothing, which the history alone cannot tell."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from knarr.client.command_headers import entry_of
from knarr.client.history import Entry, read_changes
from knarr.client.http import HttpClient
from knarr.client.moments import local_time
from knarr.client.recent_commands import RecentCommand, recent_commands
from knarr.client.resources import SELF_SUBJECT_REVIEWS
from knarr.kits import clock
from knarr.kits.objects import at
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.undo.objects import UNDO_COMMAND, Key
from knarr.undo.recreation import is_own_record

_COMMANDS_MAX: Final = 50  # the most commands in other namespaces that are looked up
_CHANGES_MAX: Final = 20  # the most changes that are read of each


@dataclass(frozen=True, slots=True)
class Caller:
    """The user who runs the undo."""

    user: str
    commands: Sequence[RecentCommand]  # newest first
    clock_skew_seconds: float  # The server's clock is at least this far ahead, or behind if it is negative.

    @classmethod
    async def read(cls, client: HttpClient) -> Caller:
        reviews = SELF_SUBJECT_REVIEWS
        asked = clock.now().timestamp()
        review = await client.create(reviews, {"apiVersion": reviews.api_version, "kind": reviews.kind})
        server = seconds_or_zero(at(review, "metadata", "creationTimestamp"))  # rounded down to a second
        skew = max(0.0, server - clock.now().timestamp()) + min(0.0, server + 1 - asked)
        return cls(at(review, "status", "userInfo", "username"), recent_commands(client.connection), skew)

    def entries_of(self, command: RecentCommand) -> set[str]:
        return {entry_of(self.user, session) for session in command.sessions}

    def command_behind(self, entry: Entry) -> RecentCommand | None:
        """The command that made an entry, unless it ran elsewhere or is of another program."""
        return next((each for each in self.commands if entry.id in self.entries_of(each)), None)

    def commands_after(self, entry: Entry | None) -> list[RecentCommand]:
        """The commands that began after an entry's command, newest first. Undos do not count."""
        maker = self.command_behind(entry) if entry else None
        if maker is not None:
            start = maker.time
        else:
            start = entry.changes[-1].time.timestamp() - self.clock_skew_seconds if entry else 0.0
        return [each for each in self.commands if each.time > start and not is_undo(each)]


def is_undo(command: RecentCommand) -> bool:
    return command.name.startswith(f"{UNDO_COMMAND} ")


def describe_command(command: RecentCommand) -> str:
    return f"`{command.name}` at {local_time(datetime.fromtimestamp(command.time, UTC))}"


async def find_fruitless_command(
    client: HttpClient, caller: Caller, last: Entry | None, namespace: str
) -> RecentCommand | None:
    """The newest command that came after the user's last entry, and has changed nothing. Raises ApiError.

    namespace: the one in which `last` is the last entry, or "". A command may then have changed only other namespaces.
    knarr's own records do not count there, because a release writes them when it builds an image.
    """
    later = caller.commands_after(last)
    if not namespace:
        return next(iter(later), None)
    for command in [each for each in later if each.namespace in ("", namespace)][:_COMMANDS_MAX]:
        entries = [await read_changes(client, limit=_CHANGES_MAX, entry=each) for each in caller.entries_of(command)]
        if all(is_own_record(Key.of_change(each)) for changes in entries for each in changes):
            return command
    return None
