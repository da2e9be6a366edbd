"""kubectl config delete-cluster"""

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import delete_entry

COMMAND = Command(usage="NAME", help="Delete a cluster from the kubeconfig.", run=delete_entry("clusters"))
