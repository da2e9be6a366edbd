"""kubectl create rolebinding."""

from knarr.client.resources import ROLE_BINDINGS
from knarr.kubectl.auth.rules import GROUP, SUBJECTS, subjects_from_flags
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import CREATE, build_metadata, create_new, name_argument, non_empty
from knarr.kubectl.session import Session


def _create_role_binding(session: Session, line: Line) -> None:
    name, flags = name_argument(line), line.flags
    if bool(flags.clusterrole) == bool(flags.role):
        raise CommandError("exactly one of clusterrole or role must be specified")
    kind, role = ("Role", flags.role) if flags.role else ("ClusterRole", flags.clusterrole)
    fields = non_empty(subjects=subjects_from_flags(flags))
    fields["roleRef"] = {"apiGroup": GROUP, "kind": kind, "name": role}
    create_new(session, ROLE_BINDINGS, build_metadata(name), "failed to create rolebinding: ", **fields)


COMMAND = Command(
    usage="NAME (--role=NAME | --clusterrole=NAME) [--user=NAME...] [--group=NAME...] [flags]",
    help="Give a role to users, groups and service accounts in a namespace.",
    run=_create_role_binding,
    flags=(
        *CREATE,
        Flag("clusterrole", "The cluster role to give."),
        Flag("role", "The role to give."),
        *SUBJECTS,
    ),
)
