"""The definition of a command: its flags, its help, and the function that runs it."""

from collections.abc import Callable
from dataclasses import dataclass

from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.session import Session


@dataclass(frozen=True, slots=True)
class Command:
    """A command. Each file in commands/ defines one as `COMMAND`.

    The file's name is the command's name: `api_resources.py` is `api-resources`. A folder is a command with
    subcommands, such as `rollout status`, and has its `COMMAND` in `__init__.py`.
    """

    usage: str  # the arguments that follow the command
    help: str  # the first sentence appears in the list of commands
    run: Callable[[Session, Line], None] | None  # raises CommandError, ApiError or Exit; None for a mere group
    flags: tuple[Flag, ...] = ()
    aliases: tuple[str, ...] = ()
