"""kubectl plugin"""

from knarr.kubectl.command import Command

COMMAND = Command(
    usage="COMMAND", help="Work with plugins. The program kubectl-NAME on the PATH is the command NAME.", run=None
)
