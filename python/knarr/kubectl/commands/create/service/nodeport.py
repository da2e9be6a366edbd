"""kubectl create service nodeport."""

from knarr.kubectl.command import Command
from knarr.kubectl.commands.create.service import TCP, create_service
from knarr.kubectl.flags import Flag
from knarr.kubectl.generators.objects import CREATE

COMMAND = Command(
    usage="NAME --tcp=PORT[:TARGET] [flags]",
    help="Create a service with a port on each node.",
    run=lambda session, line: create_service(session, line, "NodePort", node_port=line.flags.node_port),
    flags=(*CREATE, TCP, Flag("node-port", "The port on the nodes. 0: the cluster chooses one.", default=0)),
)
