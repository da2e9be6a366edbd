"""kubectl config current-context"""

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import Kubeconfigs
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.session import Session


def _current_context(session: Session, _line: Line) -> None:
    current = Kubeconfigs(session).current
    if not current:
        raise CommandError("current-context is not set")
    session.say(current)


COMMAND = Command(usage="", help="Print the name of the current context.", run=_current_context)
