"""kubectl config unset"""

from knarr.kubectl.command import Command
from knarr.kubectl.config import properties
from knarr.kubectl.config.files import Kubeconfigs
from knarr.kubectl.errors import UsageError
from knarr.kubectl.flags import Line
from knarr.kubectl.session import Session


def _unset(session: Session, line: Line) -> None:
    if len(line.words) != 1:
        raise UsageError(f"Unexpected args: [{' '.join(line.words)}]")
    properties.set_property(Kubeconfigs(session), properties.parse_property(line.words[0]), None)
    session.say(f'Property "{line.words[0]}" unset.')


COMMAND = Command(
    usage="PROPERTY", help="Remove a field, an entry or a list from the kubeconfig: users.NAME.token.", run=_unset
)
