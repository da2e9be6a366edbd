"""kubectl config get-clusters"""

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import list_entries

COMMAND = Command(usage="", help="List the clusters of the kubeconfig.", run=list_entries("clusters"))
