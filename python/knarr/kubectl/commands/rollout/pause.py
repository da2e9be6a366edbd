"""kubectl rollout pause."""

from knarr.kubectl.command import Command
from knarr.kubectl.commands.rollout import FLAGS, patch_workloads
from knarr.kubectl.errors import CommandError
from knarr.kubectl.session import Object


def _set_paused(item: Object) -> None:
    if item["kind"] != "Deployment":
        raise CommandError("pausing is not supported")
    if item["spec"].get("paused"):
        raise CommandError("is already paused")
    item["spec"]["paused"] = True


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) [flags]",
    help="Pause a deployment: changes of its pods wait until `rollout resume`.",
    run=lambda session, line: patch_workloads(session, line, _set_paused, "paused"),
    flags=FLAGS,
)
