"""kubectl create role."""

from __future__ import annotations

from knarr.client.resources import ROLES
from knarr.kubectl.auth.rules import ROLE, check, rules, targets, verbs
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.generators.objects import CREATE, create, draft, metadata, name_of
from knarr.kubectl.session import Session


def _role(session: Session, line: Line) -> None:
    name, flags = name_of(line), line.flags
    allowed = verbs(flags)
    if not allowed:
        raise CommandError("at least one verb must be specified")
    if not flags.resource:
        raise CommandError("at least one resource must be specified")
    wanted = targets(session, flags)
    check(session, allowed, wanted)
    item = draft(session, ROLES, metadata(name), rules=rules(allowed, wanted, flags.resource_name))
    create(session, ROLES, item)


COMMAND = Command(
    usage="NAME --verb=VERB... --resource=RESOURCE... [--resource-name=NAME...] [flags]",
    help="Create a role for a namespace.",
    run=_role,
    flags=(*CREATE, *ROLE),
)
