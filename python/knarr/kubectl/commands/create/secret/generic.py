"""kubectl create secret generic."""

from knarr.kubectl.command import Command
from knarr.kubectl.commands.create.secret import create_secret
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators import sources
from knarr.kubectl.generators.objects import CREATE, name_argument
from knarr.kubectl.session import Session


def _create_generic_secret(session: Session, line: Line) -> None:
    name, flags = name_argument(line), line.flags
    sources.validate_source_flags(flags)
    entries = [*sources.parse_literals(flags.from_literal), *sources.read_files(flags.from_file)]
    entries += sources.read_env_files(flags.from_env_file, "secret", session)
    create_secret(session, name, flags.type, entries)


COMMAND = Command(
    usage="NAME [--from-file=[KEY=]FILE...] [--from-literal=KEY=VALUE...] [flags]",
    help="Create a secret from files and values.",
    run=_create_generic_secret,
    flags=(
        *CREATE,
        sources.FILES,
        sources.LITERALS,
        sources.VARIABLES,
        sources.HASH,
        Flag("type", "The type of the secret."),
    ),
)
