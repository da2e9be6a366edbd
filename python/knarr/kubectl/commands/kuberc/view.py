"""kubectl kuberc view"""

import sys
from dataclasses import replace
from typing import Final

from knarr.kits.system.presence import exists
from knarr.kubectl import kuberc
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Line
from knarr.kubectl.printers.output import PRINT, format_printer
from knarr.kubectl.session import Session

_RECOMMENDED: Final = kuberc.Preferences(
    defaults=[("apply", [("server-side", "true")]), ("delete", [("interactive", "true")])]
)


def _view(session: Session, line: Line) -> None:
    file, preferences = kuberc.open_for_editing(line.flags.kuberc)
    if exists(file):
        document = preferences.document()
        lists = {name: document[name] or [] for name in ("defaults", "aliases")}
        return format_printer(session, line.flags.output, sort=False)(document | lists)
    session.say(f"kuberc file not found at {file}")
    session.say("Would you like to generate a default kuberc file with recommended options? (y/N): ", end="")
    sys.stdout.flush()
    if sys.stdin.readline().strip().lower() == "y":
        kuberc.save(file, _RECOMMENDED)
        session.say(f"Updated {file}")


COMMAND = Command(
    usage="[-o FORMAT]",
    help="Print the kuberc.",
    run=_view,
    flags=tuple(replace(flag, default="yaml") if flag.name == "output" else flag for flag in PRINT),
)
