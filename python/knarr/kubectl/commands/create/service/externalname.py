"""kubectl create service externalname."""

from knarr.kubectl.command import Command
from knarr.kubectl.commands.create.service import TCP, create_service
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import CREATE
from knarr.kubectl.session import Session
from knarr.values import subdomain


def _create_external_name(session: Session, line: Line) -> None:
    name = line.flags.external_name
    if subdomain(name):
        raise CommandError(f"invalid service external name {name}")
    create_service(session, line, "ExternalName", external_name=name)


COMMAND = Command(
    usage="NAME --external-name=HOST [flags]",
    help="Create a service that is another name for a host.",
    run=_create_external_name,
    flags=(*CREATE, TCP, Flag("external-name", "The host.", required=True)),
)
