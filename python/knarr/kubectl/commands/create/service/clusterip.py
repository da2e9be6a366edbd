"""kubectl create service clusterip."""

from knarr.kubectl.command import Command
from knarr.kubectl.commands.create.service import TCP, create_service
from knarr.kubectl.flags import Flag
from knarr.kubectl.generators.objects import CREATE

COMMAND = Command(
    usage="NAME --tcp=PORT[:TARGET] [flags]",
    help="Create a service with an address within the cluster.",
    run=lambda session, line: create_service(session, line, "ClusterIP", cluster_ip=line.flags.clusterip),
    flags=(*CREATE, TCP, Flag("clusterip", "The address, or None for a headless service.")),
)
