"""kubectl config rename-context"""

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import Kubeconfigs
from knarr.kubectl.errors import CommandError, UsageError
from knarr.kubectl.flags import Line
from knarr.kubectl.session import Session


def _rename_context(session: Session, line: Line) -> None:
    if len(line.words) != 2:
        raise UsageError(f"Unexpected args: [{' '.join(line.words)}]")
    old, new = line.words
    if not new:
        raise CommandError("You must specify a new non-empty context name")
    config = Kubeconfigs(session)
    contexts = config.sections["contexts"]
    if old not in contexts:
        raise CommandError(f'cannot rename the context "{old}", it\'s not in {config.default}')
    if new in contexts:
        raise CommandError(f'cannot rename the context "{old}", the context "{new}" already exists in {config.default}')
    config.rename("contexts", old, new)
    if config.current == old:
        config.set_field("current-context", new)
    session.say(f'Context "{old}" renamed to "{new}".')


COMMAND = Command(usage="NAME NEW_NAME", help="Give a context another name.", run=_rename_context)
