"""kubectl create secret generic."""

from __future__ import annotations

from knarr.kubectl.command import Command
from knarr.kubectl.commands.create.secret import create_secret
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators import sources
from knarr.kubectl.generators.objects import CREATE, name_of
from knarr.kubectl.session import Session


def _generic(session: Session, line: Line) -> None:
    name, flags = name_of(line), line.flags
    sources.check(flags)
    entries = [*sources.literals(flags.from_literal), *sources.files(flags.from_file)]
    create_secret(session, name, flags.type, [*entries, *sources.variables(flags.from_env_file, "secret")])


COMMAND = Command(
    usage="NAME [--from-file=[KEY=]FILE...] [--from-literal=KEY=VALUE...] [flags]",
    help="Create a secret from files and values.",
    run=_generic,
    flags=(
        *CREATE,
        sources.FILES,
        sources.LITERALS,
        sources.VARIABLES,
        sources.HASH,
        Flag("type", "The type of the secret."),
    ),
)
