"""kubectl create clusterrolebinding."""

from knarr.client.resources import CLUSTER_ROLE_BINDINGS
from knarr.kubectl.auth.rules import GROUP, SUBJECTS, subjects_from_flags
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import CREATE, build_metadata, create_new, name_argument, non_empty
from knarr.kubectl.session import Session


def _create_cluster_role_binding(session: Session, line: Line) -> None:
    name, flags = name_argument(line), line.flags
    fields = non_empty(subjects=subjects_from_flags(flags))
    fields["roleRef"] = {"apiGroup": GROUP, "kind": "ClusterRole", "name": flags.clusterrole}
    create_new(session, CLUSTER_ROLE_BINDINGS, build_metadata(name), "failed to create clusterrolebinding: ", **fields)


COMMAND = Command(
    usage="NAME --clusterrole=NAME [--user=NAME...] [--group=NAME...] [flags]",
    help="Give a cluster role to users, groups and service accounts everywhere.",
    run=_create_cluster_role_binding,
    flags=(*CREATE, Flag("clusterrole", "The cluster role to give.", required=True), *SUBJECTS),
)
