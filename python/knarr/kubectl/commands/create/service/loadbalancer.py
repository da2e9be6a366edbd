"""kubectl create service loadbalancer."""

from __future__ import annotations

from knarr.kubectl.command import Command
from knarr.kubectl.commands.create.service import TCP, create_service
from knarr.kubectl.flags import Line
from knarr.kubectl.generators.objects import CREATE
from knarr.kubectl.session import Session


def _create_load_balancer(session: Session, line: Line) -> None:
    create_service(session, line, "LoadBalancer")


COMMAND = Command(
    usage="NAME --tcp=PORT[:TARGET] [flags]",
    help="Create a service behind a load balancer.",
    run=_create_load_balancer,
    flags=(*CREATE, TCP),
)
