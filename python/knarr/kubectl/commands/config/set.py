"""kubectl config set"""

from collections.abc import Mapping

from knarr.kubectl.command import Command
from knarr.kubectl.config import properties
from knarr.kubectl.config.files import Kubeconfigs
from knarr.kubectl.errors import CommandError, UsageError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.session import Session


def _set(session: Session, line: Line) -> None:
    if len(line.words) != 2:
        raise UsageError(f"Unexpected args: [{' '.join(line.words)}]")
    name, text = line.words
    if not text:
        raise CommandError("you cannot use set to unset a property")
    wanted = properties.parse_property(name)
    if isinstance(wanted.type, Mapping):
        raise CommandError(f"{name} is not a single value; name one of its fields")
    new = properties.parse_value(wanted.type, text, raw=line.flags.set_raw_bytes)
    properties.set_property(Kubeconfigs(session), wanted, new)
    session.say(f'Property "{name}" set.')


COMMAND = Command(
    usage="PROPERTY VALUE",
    help="Set one field of the kubeconfig, such as clusters.NAME.server.",
    run=_set,
    flags=(Flag("set-raw-bytes", "The value of a certificate or key is not encoded as base64.", default=False),),
)
