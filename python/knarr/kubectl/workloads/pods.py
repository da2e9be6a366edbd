"""Finds the pod and the container that a command such as `logs deployment/web` is about.

Source: kubectl `pkg/polymorphichelpers`, `pkg/util/podutils`, `pkg/cmd/util/podcmd`.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from knarr.client.dead_ends import why_cannot_start
from knarr.client.errors import NotFound
from knarr.client.workloads import (
    DEFAULT_CONTAINER,
    NoPod,
    PodSortKey,
    container_named,
    exec_sort_key,
    first_container,
    format_containers,
    pods_of_owner,
    selector_of,
)
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.resource.builder import Item, fetch_one, read_manifests, resolve_arguments
from knarr.kubectl.session import Object, Place, Session
lazy from knarr.kubectl.similar_objects import similar_workload

CONTAINER: Final = Flag("container", "The container, if the pod has several.", short="c")


def running_timeout_flag(seconds: float) -> Flag:
    return Flag("pod-running-timeout", "How long to wait for a pod of a workload to exist.", default=seconds)


def container_to_use(pod: Object, name: str, notify: Callable[[str], None] | None) -> str:
    """The container for a new command: the named one, or the default. Raises CommandError if the pod has ended."""
    phase = pod["status"].get("phase")
    if phase in ("Succeeded", "Failed"):
        raise CommandError(f"cannot exec into a container in a completed pod; current phase is {phase}")
    return choose_container(pod, name, notify)


def check_can_start(pod: Object, container: str, *, is_new: bool = False) -> None:
    """Raises CommandError if a container has not started, and never will. See `why_cannot_start`."""
    if why := why_cannot_start(pod, container, is_new=is_new):
        raise CommandError(f"container {container} of pod {pod['metadata']['name']} cannot start: {why}")


def choose_container(pod: Object, name: str, notify: Callable[[str], None] | None) -> str:
    """The container that the user or the pod's annotation names, else the first. Raises CommandError."""
    meta = pod["metadata"]
    name = name or (meta.get("annotations") or {}).get(DEFAULT_CONTAINER) or first_container(pod, notify)
    if container_named(pod, name) is None:
        known = format_containers(pod["spec"])
        raise CommandError(f"container {name} is not valid for pod {meta['name']} out of: {known}")
    return name


def fetch_by_name(session: Session, word: str) -> Item:
    """Fetch the object named by `TYPE/NAME`. A bare name means a pod. Raises CommandError, ApiError."""
    place = resolve_arguments(session, Line(Flags(()), [word if "/" in word else f"pods/{word}"]))[0]
    try:
        return Item(place, fetch_one(session, place))
    except NotFound:
        if not session.is_kubectl and (near := similar_workload(session, place.name)):
            session.hints.append(f"did you mean {near}?")
        raise


def fetch_targets(session: Session, words: Sequence[str]) -> Iterator[Item]:
    """Fetch the objects named in `words`, or in the files of -f. Raises CommandError, ApiError."""
    if words and session.flags.filename:
        raise CommandError(
            "when paths, URLs, or stdin is provided as input, you may not specify resource arguments as well"
        )
    yield from (fetch_by_name(session, word) for word in words)
    yield from (Item(item.place, fetch_one(session, item.place)) for item in read_manifests(session, session.flags))


def pod_of(session: Session, item: Item, timeout: float) -> Item:
    """Return `item` if it is a pod. For a workload, pick its best pod for exec. Raises CommandError, ApiError."""
    if item.object["kind"] == "Pod":
        return item
    try:
        found = pods_of(session, item, "attach to", timeout, exec_sort_key)[0]
    except NoPod as error:
        raise CommandError(f"{item.place} {error.why}") from None
    return Item(Place(session.kind("pods"), item.place.namespace, found["metadata"]["name"]), found)


def pods_of(session: Session, item: Item, purpose: str, timeout: float, order: PodSortKey) -> list[Object]:
    """List the pods of a workload or Service in the given order, and wait until at least one exists. `purpose` appears
    in an error message. Raises NoPod, CommandError, ApiError."""
    try:
        selector_of(item.object)
    except ValueError as error:
        version = item.object["apiVersion"].rpartition("/")[2]
        raise CommandError(f"cannot {purpose} *{version}.{item.object['kind']}: {error}") from None
    pods = session.finish(pods_of_owner(session.http, item.place.served.resource, item.object, order, timeout))
    if not pods:
        raise CommandError("timed out waiting for the condition")
    return pods
