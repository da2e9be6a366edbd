"""kubectl config delete-user"""

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import delete_entry

COMMAND = Command(usage="NAME", help="Delete a user from the kubeconfig.", run=delete_entry("users"))
