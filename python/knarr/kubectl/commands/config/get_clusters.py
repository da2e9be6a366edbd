"""kubectl config get-clusters"""

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import make_list_command

COMMAND = Command(usage="", help="List the clusters of the kubeconfig.", run=make_list_command("clusters"))
