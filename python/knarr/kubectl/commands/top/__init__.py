"""kubectl top: which nodes and pods use how much cpu and memory."""

from knarr.kubectl.command import Command

COMMAND = Command(
    usage="COMMAND",
    help="Show how much cpu and memory nodes or pods use. The numbers are from the cluster's metrics API.",
    run=None,
)
