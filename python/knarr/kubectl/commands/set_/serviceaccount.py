"""kubectl set serviceaccount."""

from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.resource.update import SET_FLAGS, pod_spec, set_fields
from knarr.kubectl.session import Object, Session


def _set_service_account(session: Session, line: Line) -> None:
    if not line.words:
        raise CommandError("serviceaccount is required")
    *resources, account = line.words

    def change(item: Object) -> None:
        pod_spec(item)["serviceAccountName"] = account

    failure = "failed to patch ServiceAccountName "
    set_fields(session, line, resources, change, done="serviceaccount updated", failure=failure, always=True)


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) ACCOUNT [flags]",
    help="Change the service account of pods.",
    run=_set_service_account,
    flags=SET_FLAGS,
    aliases=("sa",),
)
