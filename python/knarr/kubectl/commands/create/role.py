"""kubectl create role."""

from knarr.client.resources import ROLES
from knarr.kubectl.auth.rules import ROLE, build_policy_rules, targets_from_flags, validate_verbs, verbs_from_flags
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.generators.objects import CREATE, build_metadata, create_new, name_argument
from knarr.kubectl.session import Session


def _create_role(session: Session, line: Line) -> None:
    name, flags = name_argument(line), line.flags
    allowed = verbs_from_flags(flags)
    if not allowed:
        raise CommandError("at least one verb must be specified")
    if not flags.resource:
        raise CommandError("at least one resource must be specified")
    wanted = targets_from_flags(session, flags)
    validate_verbs(session, allowed, wanted)
    create_new(session, ROLES, build_metadata(name), rules=build_policy_rules(allowed, wanted, flags.resource_name))


COMMAND = Command(
    usage="NAME --verb=VERB... --resource=RESOURCE... [--resource-name=NAME...] [flags]",
    help="Create a role for a namespace.",
    run=_create_role,
    flags=(*CREATE, *ROLE),
)
