"""kubectl config set-context"""

from typing import Final

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import Kubeconfigs
from knarr.kubectl.errors import CommandError, UsageError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.session import Session

_FIELDS: Final = ("cluster", "user", "namespace")


def _set_context(session: Session, line: Line) -> None:
    flags = line.flags
    if len(line.words) > 1:
        raise UsageError(f"Unexpected args: [{' '.join(line.words)}]")
    name = line.words[0] if line.words else ""
    if not name and not flags.current:
        raise CommandError("you must specify a non-empty context name or --current")
    if name and flags.current:
        raise CommandError("you cannot specify both a context name and --current")
    config = Kubeconfigs(session)
    if flags.current:
        name = config.current
        if not name:
            raise CommandError("no current context is set")
    contexts = config.sections["contexts"]
    given = {field: getattr(flags, field) for field in _FIELDS if flags.is_given(field)}
    config.put("contexts", name, contexts.get(name, {}) | given)
    session.say(f'Context "{name}" {"modified" if name in contexts else "created"}.')


COMMAND = Command(
    usage="(NAME | --current) [--cluster CLUSTER] [--user USER] [--namespace NAMESPACE]",
    help="Create or change a context. Fields that are not given stay as they are.",
    run=_set_context,
    flags=(
        Flag("current", "Change the current context.", default=False),
        Flag("cluster", "The context's cluster."),
        Flag("user", "The context's user."),
    ),
)
