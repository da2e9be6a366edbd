"""kubectl uncordon."""

from knarr.kubectl.command import Command
from knarr.kubectl.drain.nodes import select_nodes, set_schedulability
from knarr.kubectl.flags import Line
from knarr.kubectl.printers.output import DRY_RUN
from knarr.kubectl.resource.builder import SELECTOR
from knarr.kubectl.session import Session


def _uncordon(session: Session, line: Line) -> None:
    set_schedulability(session, select_nodes(session, line), unschedulable=False)


COMMAND = Command("NODE... [flags]", "Allow new pods on nodes again.", _uncordon, (SELECTOR, DRY_RUN))
