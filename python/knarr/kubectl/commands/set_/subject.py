"""kubectl set subject: adds users, groups and service accounts to bindings."""

from knarr.kubectl.auth.rules import GROUP, SUBJECTS
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.resource.update import SET_FLAGS, set_fields
from knarr.kubectl.session import Object, Session


def _set_subject(session: Session, line: Line) -> None:
    flags = line.flags
    if not (flags.user or flags.group or flags.serviceaccount):
        raise CommandError("you must specify at least one value of user, group or serviceaccount")
    wanted: list[Object] = [{"kind": "User", "apiGroup": GROUP, "name": name} for name in sorted({*flags.user})]
    wanted += [{"kind": "Group", "apiGroup": GROUP, "name": name} for name in sorted({*flags.group})]
    for account in sorted({*flags.serviceaccount}):
        namespace, _, name = account.partition(":")
        if not name or ":" in name:
            raise CommandError("serviceaccount must be <namespace>:<name>")
        wanted.append({"kind": "ServiceAccount", "name": name, "namespace": namespace or session.namespace})

    def change(item: Object) -> None:
        if item["kind"] not in ("RoleBinding", "ClusterRoleBinding"):
            raise CommandError("setting subjects is only supported for RoleBinding/ClusterRoleBinding")
        known = item.get("subjects") or []
        item["subjects"] = known + [subject for subject in wanted if subject not in known]

    failure = "failed to patch subjects to rolebinding: "
    set_fields(session, line, line.words, change, done="subjects updated", failure=failure)


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) [--user=NAME...] [--group=NAME...] [flags]",
    help="Add users, groups and service accounts to role bindings.",
    run=_set_subject,
    flags=(*SET_FLAGS, *SUBJECTS),
)
