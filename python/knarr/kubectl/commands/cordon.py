"""kubectl cordon."""

from knarr.kubectl.command import Command
from knarr.kubectl.drain.nodes import select_nodes, set_schedulability
from knarr.kubectl.flags import Line
from knarr.kubectl.printers.output import DRY_RUN
from knarr.kubectl.resource.builder import SELECTOR
from knarr.kubectl.session import Session


def _cordon(session: Session, line: Line) -> None:
    set_schedulability(session, select_nodes(session, line), unschedulable=True)


COMMAND = Command("NODE... [flags]", "Keep new pods away from nodes.", _cordon, (SELECTOR, DRY_RUN))
