"""kubectl create role."""

from __future__ import annotations

from typing import Final

from knarr.client.protocol import Resource
from knarr.kubectl.auth.rules import GROUP, ROLE, check, rules, targets, verbs
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.generators.objects import CREATE, create, draft, metadata, name_of
from knarr.kubectl.session import Session

_ROLES: Final = Resource(GROUP, "v1", "roles", "Role")


def _role(session: Session, line: Line) -> None:
    name, flags = name_of(line), line.flags
    allowed = verbs(flags)
    if not allowed:
        raise CommandError("at least one verb must be specified")
    if not flags.resource:
        raise CommandError("at least one resource must be specified")
    wanted = targets(session, flags)
    check(session, allowed, wanted)
    item = draft(session, _ROLES, metadata(name), rules=rules(allowed, wanted, flags.resource_name))
    create(session, _ROLES, item)


COMMAND = Command(
    usage="NAME --verb=VERB... --resource=RESOURCE... [--resource-name=NAME...] [flags]",
    help="Create a role for a namespace.",
    run=_role,
    flags=(*CREATE, *ROLE),
)
