"""kubectl options"""

from knarr.kubectl.command import Command
from knarr.kubectl.flags import Line
from knarr.kubectl.session import GLOBAL, Session


def _print_global_flags(session: Session, _line: Line) -> None:
    session.say("The following options can be passed to any command:\n")
    for flag in GLOBAL:
        short = f"-{flag.short}, " if flag.short else "    "
        session.say(f"    {short}--{flag.name}:\n        {flag.help}")


COMMAND = Command(usage="", help="List the flags of all commands.", run=_print_global_flags)
