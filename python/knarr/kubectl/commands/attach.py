"""kubectl attach: connects to the process that runs in a container."""

from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.remote.detach import DETACH_KEYS
from knarr.kubectl.remote.streams import QUIET, STDIN, TTY, attach
from knarr.kubectl.session import Session
from knarr.kubectl.workloads.pods import CONTAINER, fetch_by_name, pod_of, running_timeout_flag


def _attach(session: Session, line: Line) -> None:
    flags, words = line.flags, line.words
    if flags.pod_running_timeout <= 0:
        raise line.usage_error("--pod-running-timeout must be higher than zero")
    if not words:
        raise CommandError("at least 1 argument is required for attach")
    if len(words) > 2:
        saw = f"saw {len(words)}: [{' '.join(words)}]"
        raise CommandError(f"expected POD, TYPE/NAME, or TYPE NAME, (at most 2 arguments) {saw}")
    pod = pod_of(session, fetch_by_name(session, "/".join(words)), flags.pod_running_timeout)
    attach(session, pod.place, flags.container)


COMMAND = Command(
    usage="(POD | TYPE/NAME) [-c CONTAINER] [flags]",
    help="Connect to the process that runs in a container.",
    run=_attach,
    flags=(CONTAINER, STDIN, TTY, QUIET, DETACH_KEYS, running_timeout_flag(60.0)),
)
