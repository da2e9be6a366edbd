"""What a command is: its flags, its help, and the function that does it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.session import Session


@dataclass(frozen=True, slots=True)
class Command:
    """One command, as `COMMAND` of a file in commands/. The file's name is the command's (`api_resources.py` is
    `api-resources`). A folder is a command with commands of its own, such as `rollout status`; its `__init__.py` has a
    COMMAND, too.

    usage: the words that follow the command.
    help: the first sentence appears in the list of commands.
    run: gets the session and the command line; it raises CommandError, ApiError or Exit. None: a folder that only has
    commands.
    aliases: other names for it.
    """

    usage: str
    help: str
    run: Callable[[Session, Line], None] | None
    flags: tuple[Flag, ...] = ()
    aliases: tuple[str, ...] = ()
