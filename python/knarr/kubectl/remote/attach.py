"""`run --attach`: waits for the new pod, connects to it, and ends with its exit code."""

from collections.abc import Callable

from knarr.client.dead_ends import has_exited
from knarr.client.errors import NotFound
from knarr.client.workloads import default_container
from knarr.kits.objects import has_ended, is_ready
from knarr.kubectl.errors import CommandError, Exit
from knarr.kubectl.remote.streams import attach_or_log
from knarr.kubectl.resource.delete import DeleteOptions, delete_object, deleted_message
from knarr.kubectl.resource.watch import watch_object
from knarr.kubectl.session import Object, Place, Session
from knarr.kubectl.workloads.pods import check_can_start


def run_attached(session: Session, pod: Object, propagation: str, *, with_service: bool) -> None:
    """Attach to a newly created pod. --rm deletes the pod afterwards, and also its Service if `with_service` is set.

    Raises CommandError, ApiError, or Exit with the container's exit code if the container fails.
    """
    namespace, name = pod["metadata"]["namespace"], pod["metadata"]["name"]
    place = Place(session.kind("pods"), namespace, name)
    try:
        _attach_and_wait(session, place)
    finally:
        if session.flags.rm:
            _delete(session, place, DeleteOptions(propagation))
            if with_service:
                _delete(session, Place(session.kind("services"), namespace, name), DeleteOptions(propagation))


def _attach_and_wait(session: Session, place: Place) -> None:
    flags = session.flags
    pod = _wait_for(session, place, _can_attach)
    container = default_container(pod, None if flags.quiet else session.warn)
    attach_or_log(session, place, container, from_start=True)
    if flags.leave_stdin_open or flags.restart not in ("Never", "OnFailure"):
        return
    pod = _wait_for(session, place, has_ended)
    if pod["status"]["phase"] == "Failed":
        _raise_pod_failure(session, place, pod)


def _can_attach(pod: Object) -> bool:
    """Whether the pod is ready, or it or its container has already ended. Raises CommandError if it cannot start."""
    container = default_container(pod, None)
    check_can_start(pod, container, is_new=True)
    if has_ended(pod) or has_exited(pod, container):
        return True
    for other in pod["spec"]["containers"]:  # Without these, the pod will not become ready.
        check_can_start(pod, other["name"], is_new=True)
    return pod["status"].get("phase") == "Running" and is_ready(pod)


def _wait_for(session: Session, place: Place, test: Callable[[Object], bool]) -> Object:
    for pod in watch_object(session, place, session.flags.pod_running_timeout):
        if pod is None:
            raise CommandError(f'pods "{place.name}" not found')
        if test(pod):
            return pod
    raise CommandError("timed out waiting for the condition")


def _raise_pod_failure(session: Session, place: Place, pod: Object) -> None:
    where = f"pod {place.namespace}/{place.name}"
    statuses = pod["status"].get("containerStatuses") or [{}]
    ended = (statuses[0].get("state") or {}).get("terminated") or {}
    if not ended.get("exitCode"):
        raise CommandError(f"{where} failed with unknown exit code")
    session.warn(f"{where} terminated ({ended.get('reason', '')})\n{ended.get('message', '')}".rstrip("\n"))
    raise Exit(ended["exitCode"])


def _delete(session: Session, place: Place, how: DeleteOptions) -> None:
    try:
        delete_object(session, place, how)
    except NotFound:
        return
    if not session.flags.quiet:
        session.say(deleted_message(place, how))
