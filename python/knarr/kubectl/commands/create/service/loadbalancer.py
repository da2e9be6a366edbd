"""kubectl create service loadbalancer."""

from knarr.kubectl.command import Command
from knarr.kubectl.commands.create.service import TCP, create_service
from knarr.kubectl.generators.objects import CREATE

COMMAND = Command(
    usage="NAME --tcp=PORT[:TARGET] [flags]",
    help="Create a service behind a load balancer.",
    run=lambda session, line: create_service(session, line, "LoadBalancer"),
    flags=(*CREATE, TCP),
)
