"""kubectl kuberc"""

from knarr.kubectl.command import Command

COMMAND = Command(usage="COMMAND", help="Show and change your aliases, default flags and allowed plugins.", run=None)
