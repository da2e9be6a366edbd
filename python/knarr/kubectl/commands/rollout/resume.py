"""kubectl rollout resume."""

from __future__ import annotations

from knarr.kubectl.command import Command
from knarr.kubectl.commands.rollout import FLAGS, patch_workloads
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.session import Object, Session


def _resume(session: Session, line: Line) -> None:
    patch_workloads(session, line, _clear_paused, "resumed")


def _clear_paused(item: Object) -> None:
    if item["kind"] != "Deployment":
        raise CommandError("resuming is not supported")
    if not item["spec"].get("paused"):
        raise CommandError("is not paused")
    del item["spec"]["paused"]


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) [flags]",
    help="Resume a paused deployment.",
    run=_resume,
    flags=FLAGS,
)
