"""kubectl rollout resume."""

from knarr.kubectl.command import Command
from knarr.kubectl.commands.rollout import FLAGS, patch_workloads
from knarr.kubectl.errors import CommandError
from knarr.kubectl.session import Object


def _clear_paused(item: Object) -> None:
    if item["kind"] != "Deployment":
        raise CommandError("resuming is not supported")
    if not item["spec"].get("paused"):
        raise CommandError("is not paused")
    del item["spec"]["paused"]


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) [flags]",
    help="Resume a paused deployment.",
    run=lambda session, line: patch_workloads(session, line, _clear_paused, "resumed"),
    flags=FLAGS,
)
