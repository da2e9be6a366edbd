"""kubectl create service clusterip."""

from __future__ import annotations

from knarr.kubectl.command import Command
from knarr.kubectl.commands.create.service import TCP, create_service
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import CREATE
from knarr.kubectl.session import Session


def _create_cluster_ip(session: Session, line: Line) -> None:
    create_service(session, line, "ClusterIP", cluster_ip=line.flags.clusterip)


COMMAND = Command(
    usage="NAME --tcp=PORT[:TARGET] [flags]",
    help="Create a service with an address within the cluster.",
    run=_create_cluster_ip,
    flags=(*CREATE, TCP, Flag("clusterip", "The address, or None for a headless service.")),
)
