"""kubectl config get-users"""

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import list_entries

COMMAND = Command(usage="", help="List the users of the kubeconfig.", run=list_entries("users"))
