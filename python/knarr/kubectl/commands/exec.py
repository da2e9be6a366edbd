"""kubectl exec: runs a command in a container."""

from contextlib import nullcontext

from knarr.client.errors import NotFound
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, as_command_error
from knarr.kubectl.flags import Line
from knarr.kubectl.remote.streams import QUIET, STDIN, TTY, UPGRADE_FAILED, exec_in_container
from knarr.kubectl.resource.builder import FILENAME
from knarr.kubectl.session import Session
from knarr.kubectl.workloads.pods import CONTAINER, container_to_use, fetch_targets, pod_of, running_timeout_flag


def _exec(session: Session, line: Line) -> None:
    flags = line.flags
    if len(line.before_dash) > 1:
        raise line.usage_error("exec [POD] [COMMAND] is not supported anymore. Use exec [POD] -- [COMMAND] instead")
    if flags.pod_running_timeout <= 0:
        raise line.usage_error("--pod-running-timeout must be higher than zero")
    if not line.before_dash and not flags.filename:
        raise CommandError("pod, type/name or --filename must be specified")
    if not line.after_dash:
        raise CommandError("you must specify at least one command for the container")
    # With -f, kubectl connects without looking up the pod first. So report a missing pod as kubectl does: as a failed
    # connection upgrade.
    with as_command_error(NotFound, UPGRADE_FAILED) if flags.filename else nullcontext():
        items = list(fetch_targets(session, line.before_dash[:1]))
    if len(items) != 1:
        raise CommandError("cannot exec into multiple objects at a time" if items else "the file has no objects")
    pod = pod_of(session, items[0], flags.pod_running_timeout)
    container = container_to_use(pod.object, flags.container, None if flags.quiet else session.warn)
    exec_in_container(session, pod.place, container, line.after_dash)


COMMAND = Command(
    usage="(POD | TYPE/NAME) [-c CONTAINER] [flags] -- COMMAND [ARGUMENT...]",
    help="Run a command in a container. Its exit code becomes that of this command.",
    run=_exec,
    flags=(CONTAINER, FILENAME, STDIN, TTY, QUIET, running_timeout_flag(60.0)),
)
