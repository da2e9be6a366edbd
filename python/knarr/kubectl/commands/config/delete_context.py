"""kubectl config delete-context"""

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import delete_entry

COMMAND = Command(usage="NAME", help="Delete a context from the kubeconfig.", run=delete_entry("contexts"))
