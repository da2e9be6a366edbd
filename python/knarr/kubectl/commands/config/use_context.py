"""kubectl config use-context"""

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import Kubeconfigs
from knarr.kubectl.errors import CommandError, UsageError
from knarr.kubectl.flags import Line
from knarr.kubectl.session import Session


def _use_context(session: Session, line: Line) -> None:
    if len(line.words) != 1:
        raise UsageError(f"Unexpected args: [{' '.join(line.words)}]")
    name = line.words[0]
    config = Kubeconfigs(session)
    if not name:
        raise CommandError("empty context names are not allowed")
    if name not in config.sections["contexts"]:
        raise CommandError(f'no context exists with the name: "{name}"')
    config.set_field("current-context", name)
    session.say(f'Switched to context "{name}".')


COMMAND = Command(usage="NAME", help="Choose the current context.", run=_use_context, aliases=("use",))
