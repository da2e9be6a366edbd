"""kubectl create quota."""

from knarr.client.resources import RESOURCE_QUOTAS
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import (
    CREATE,
    build_metadata,
    create_new,
    name_argument,
    non_empty,
    parse_quantities,
)
from knarr.kubectl.session import Session


def _create_quota(session: Session, line: Line) -> None:
    name, flags = name_argument(line), line.flags
    spec = non_empty(hard=parse_quantities(flags.hard, "Invalid argument syntax"))
    if flags.scopes:
        spec["scopes"] = flags.scopes.split(",")
        if "" in spec["scopes"]:
            raise CommandError('invalid resource quota scope ""')
    create_new(session, RESOURCE_QUOTAS, build_metadata(name), "failed to create quota: ", spec=spec, status={})


COMMAND = Command(
    usage="NAME [--hard=pods=3,requests.cpu=2] [--scopes=BestEffort] [flags]",
    help="Create a resource quota.",
    run=_create_quota,
    flags=(
        *CREATE,
        Flag("hard", "What the namespace may use: 'pods=3,requests.cpu=2'."),
        Flag("scopes", "The quota counts only pods that are in all of these scopes."),
    ),
    aliases=("resourcequota",),
)
