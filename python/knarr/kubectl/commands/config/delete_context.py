"""kubectl config delete-context"""

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import make_delete_command

COMMAND = Command(usage="NAME", help="Delete a context from the kubeconfig.", run=make_delete_command("contexts"))
