"""kubectl rollout status: waits until an update is complete."""

from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.resource.builder import FILES, SELECTOR, for_each_object
from knarr.kubectl.resource.watch import watch_object
from knarr.kubectl.session import Place, Session
from knarr.kubectl.workloads.rollouts import require_resource, rollout_status


def _status(session: Session, line: Line) -> None:
    require_resource(line)
    if line.flags.revision < 0:
        raise CommandError(f"revision must be a positive integer: {line.flags.revision}")

    if not for_each_object(session, line, lambda item: _watch_rollout(session, item.place, line.flags), lists=True):
        session.warn(f"No resources found in {session.namespace} namespace.")


def _watch_rollout(session: Session, place: Place, flags: Flags) -> None:
    """Print each state until the rollout is complete. Raises CommandError."""
    for item in watch_object(session, place, flags.timeout):
        if item is None:
            raise CommandError("object has been deleted")
        message, done = rollout_status(item, flags.revision)
        session.say(message)
        if done or not flags.watch:
            return
    raise CommandError("timed out waiting for the condition")


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) [flags]",
    help="Wait until an update is complete.",
    run=_status,
    flags=(
        *FILES,
        SELECTOR,
        Flag("watch", "Wait. With --watch=false, only print the current state.", default=True, short="w"),
        Flag("revision", "Fail if the deployment has another revision than this one. 0: any.", default=0),
        Flag("timeout", "How long to wait. 0: as long as it takes.", default=0.0),
    ),
)
