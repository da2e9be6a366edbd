"""kubectl config delete-user"""

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import make_delete_command

COMMAND = Command(usage="NAME", help="Delete a user from the kubeconfig.", run=make_delete_command("users"))
