"""kubectl logs: prints what containers have printed."""

import re
import shlex
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager
from typing import Final, NamedTuple
lazy import asyncio

from knarr.client.dead_ends import is_finished_job
from knarr.client.errors import ApiError, BadRequest, NotFound
from knarr.client.http import HttpClient
from knarr.client.outages import is_outage
from knarr.client.wire import iterate_blocking
from knarr.client.workloads import (
    DEFAULT_CONTAINER,
    NoPod,
    container_named,
    default_container,
    first_container,
    logs_sort_key,
)
from knarr.kits.objects import has_ended
from knarr.kits.text.timestamps import format_time, parse_time
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, Exit
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.log_search import SEARCH_FLAGS, is_search, print_stored_log, run_search
from knarr.kubectl.remote.streams import write_unbuffered
from knarr.kubectl.resource.builder import SELECTOR, Item
from knarr.kubectl.session import Object, Place, Session
from knarr.kubectl.workloads.pods import (
    CONTAINER,
    check_can_start,
    choose_container,
    fetch_by_name,
    pods_of,
    running_timeout_flag,
)

_USAGE: Final = "logs [-f] [-p] (POD | TYPE/NAME) [-c CONTAINER]"
_SELECTOR_TAIL: Final = 10  # the default of --tail with a selector
_RETRY_SECONDS: Final = 1.0
_CONTAINER_FIELDS: Final = ("initContainers", "containers", "ephemeralContainers")
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)")


class LogRequest(NamedTuple):
    """The request for one container's log, and the prefix for its lines."""

    pod: Place
    params: dict[str, str]
    prefix: bytes


def _logs(session: Session, line: Line) -> None:
    flags, words = line.flags, line.words
    if is_search(flags):
        return run_search(session, line)
    if len(words) > 2 or (not words and not flags.selector):
        needed = "POD or TYPE/NAME is a required argument for the logs command"
        raise line.usage_error(f"expected '{_USAGE}'.\n{needed}")
    if len(words) == 1 and flags.selector:
        raise line.usage_error("only a selector (-l) or a POD name is allowed")
    if flags.pod_running_timeout <= 0:
        raise CommandError("--pod-running-timeout must be higher than zero")
    params = _query_params(flags)
    item = None if flags.selector else _fetch_target(session, words[0])
    container = words[1] if len(words) == 2 else flags.container
    _validate_flags(flags, words, container)
    try:
        found = _select_pods(session, flags.selector) if item is None else _resolve_pods(session, item, flags)
    except NoPod as error:
        assert item is not None
        return _log_without_pod(session, item.place, error, container)
    logs = [log for pod in found for log in _log_requests(session, pod, container, params)]
    together = flags.follow and len(logs) > 1
    if together and len(logs) > flags.max_log_requests:
        raise CommandError(
            f"you are attempting to follow {len(logs)} log streams, but maximum allowed concurrency is "
            f"{flags.max_log_requests}, use --max-log-requests to increase the limit"
        )
    try:
        if not together:
            return _print_sequentially(session, logs)
        asyncio.run(_print_concurrently(session, logs))
    except KeyboardInterrupt:
        raise Exit(1) from None  # kubectl exits with 1 on Ctrl-C, but only in `logs`


def _validate_flags(flags: Flags, words: list[str], container: str) -> None:
    if flags.since_time and flags.since:
        raise CommandError("at most one of `sinceTime` or `sinceSeconds` may be specified")
    if flags.all_containers and container:
        raise CommandError(f"--all-containers=true should not be specified with container name {container}")
    if flags.is_given("container") and len(words) == 2:
        raise CommandError("only one of -c or an inline [CONTAINER] arg is allowed")
    if flags.limit_bytes < 0:
        raise CommandError("--limit-bytes must be greater than 0")
    if flags.since < 0:
        raise CommandError("--since must be greater than 0")
    if flags.tail < -1:
        raise CommandError("--tail must be greater than or equal to -1")


def _query_params(flags: Flags) -> dict[str, str]:
    """The query that all containers have in common."""
    tail = _SELECTOR_TAIL if flags.selector and not flags.is_given("tail") else flags.tail
    values = {
        "follow": "true" if flags.follow else "",
        "previous": "true" if flags.previous else "",
        "timestamps": "true" if flags.timestamps else "",
        "insecureSkipTLSVerifyBackend": "true" if flags.insecure_skip_tls_verify_backend else "",
        "sinceTime": _since_time(flags.since_time) if flags.since_time else "",
        "sinceSeconds": str(int(flags.since + 0.5)) if flags.since else "",
        "limitBytes": str(flags.limit_bytes or ""),
        "tailLines": "" if tail == -1 else str(tail),
    }
    return {name: value for name, value in values.items() if value}


def _since_time(text: str) -> str:
    try:
        if _TIME.fullmatch(text):
            return format_time(parse_time(text))
    except ValueError:
        pass
    raise CommandError(f'parsing time "{text}" as "2006-01-02T15:04:05Z07:00": cannot parse "{text}" as "2006"')


# ---- selecting containers ----


def _fetch_target(session: Session, word: str) -> Item:
    try:
        return fetch_by_name(session, word)
    except NotFound as error:
        why = f'{error.message} in namespace "{session.namespace}"'
        raise CommandError(f"error from server (NotFound): {why}") from None


def _select_pods(session: Session, selector: str) -> list[Object]:
    place = Place(session.kind("pods"), session.namespace)
    found: list[Object] = session.get(place.path(), {"labelSelector": selector})["items"]
    if not found:
        session.warn(f"No resources found in {session.namespace} namespace.")
    return found


def _resolve_pods(session: Session, item: Item, flags: Flags) -> list[Object]:
    if item.object["kind"] == "Pod":
        return [item.object]
    found = pods_of(session, item, "get the logs from", flags.pod_running_timeout, logs_sort_key)
    if flags.all_pods:
        return found
    if len(found) > 1:
        session.warn(f"Found {len(found)} pods, using pod/{found[0]['metadata']['name']}")
    return found[:1]


def _log_without_pod(session: Session, place: Place, missing: NoPod, container: str) -> None:
    """Print the stored log of a finished Job. Raises CommandError if there is none, and for any other workload."""
    flags, owner = session.flags, missing.owner
    problem = f"{place} {missing.why}"
    if is_finished_job(owner) and not flags.previous and not flags.limit_bytes:
        template = {"metadata": {}} | owner["spec"]["template"]
        chosen = "" if flags.all_containers else container or default_container(template, None)
        if print_stored_log(session, owner, chosen, f"{problem}; this is its stored log"):
            return
    elif owner["kind"] != "Service" and not session.is_kubectl:
        command = shlex.join([session.program, "logs", str(place), "-n", place.namespace, "--history"])
        session.hints.append(f"`{command}` prints the stored logs of its earlier pods")
    raise CommandError(problem)


def _log_requests(session: Session, pod: Object, container: str, params: dict[str, str]) -> Iterator[LogRequest]:
    flags, name = session.flags, pod["metadata"]["name"]
    if flags.all_containers:
        names = [found["name"] for kind in _CONTAINER_FIELDS for found in pod["spec"].get(kind) or []]
    else:
        names = [container or _default_container(session, pod)]
    for chosen in (choose_container(pod, each, None) for each in names):
        prefix = f"[pod/{name}/{chosen}] " if flags.prefix or flags.all_pods else ""
        place = Place(session.kind("pods"), pod["metadata"]["namespace"], name)
        yield LogRequest(place, {"container": chosen, **params}, prefix.encode())


def _default_container(session: Session, pod: Object) -> str:
    preferred: str = (pod["metadata"].get("annotations") or {}).get(DEFAULT_CONTAINER) or ""
    if preferred and container_named(pod, preferred):
        return preferred
    if preferred:
        session.warn(f'Default container name "{preferred}" not found in pod {pod["metadata"]["name"]}')
    return first_container(pod, None if session.flags.all_pods else session.warn)


# ---- printing ----


class _LinePrinter(AbstractContextManager["_LinePrinter"]):
    """Prints a log by whole lines, so that several logs can be mixed.

    Each `with` block is one attempt to read the log. With --follow, the caller retries until the container has started.
    """

    def __init__(self, session: Session, log: LogRequest) -> None:
        self._session = session
        self._log = log
        self._prefix = log.prefix
        self._rest = bytearray()
        self._has_begun = False
        self._deadline = time.monotonic() + session.flags.pod_running_timeout
        self.is_done = False

    def add(self, chunk: bytes) -> None:
        self._has_begun = True
        self._rest += chunk
        if b"\n" in chunk:
            *lines, self._rest = self._rest.split(b"\n")
            write_unbuffered(b"".join(self._prefix + line + b"\n" for line in lines))

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> bool:
        flags = self._session.flags
        self.is_done = error is None or flags.ignore_errors
        if self._rest:
            write_unbuffered(self._prefix + self._rest)
        if not isinstance(error, ApiError):
            return False
        if flags.ignore_errors:
            write_unbuffered(f"error: {error}\n".encode())
            return True
        if not flags.follow or self._has_begun or not self._may_recover(error):
            return False
        self._session.warn(error.message)
        if time.monotonic() + _RETRY_SECONDS > self._deadline:
            raise CommandError("context deadline exceeded")
        return True

    def _may_recover(self, error: ApiError) -> bool:
        """Whether a retry may get the log. Raises CommandError if the container cannot start."""
        if not isinstance(error, BadRequest | NotFound):
            return is_outage(error)
        try:
            pod = self._session.get(self._log.pod.path())
        except ApiError as unread:
            return not isinstance(unread, NotFound)
        check_can_start(pod, self._log.params["container"])
        return not has_ended(pod)


def _print_sequentially(session: Session, logs: list[LogRequest]) -> None:
    for log in logs:
        printer = _LinePrinter(session, log)
        while True:
            with printer:
                for chunk in iterate_blocking(
                    session.http.stream(log.pod.path("log"), params=log.params, accept="*/*")
                ):
                    printer.add(chunk)
            if printer.is_done:
                break
            time.sleep(_RETRY_SECONDS)


async def _print_concurrently(session: Session, logs: list[LogRequest]) -> None:
    async def follow(http: HttpClient, log: LogRequest) -> None:
        printer = _LinePrinter(session, log)
        while True:
            with printer:
                async for chunk in http.stream(log.pod.path("log"), params=log.params, accept="*/*"):
                    printer.add(chunk)
            if printer.is_done:
                break
            await asyncio.sleep(_RETRY_SECONDS)

    async with session.client() as http:
        await asyncio.gather(*(follow(http, log) for log in logs))


COMMAND = Command(
    usage="(POD | TYPE/NAME | -l SELECTOR) [-c CONTAINER] [flags]",
    help="Print the output of containers. On a knarr cluster, it also searches stored logs, which needs no POD.",
    run=_logs,
    flags=(
        CONTAINER,
        SELECTOR,
        Flag("all-containers", "The logs of all containers of a pod.", default=False),
        Flag("all-pods", "The logs of all pods of a workload, each line with its pod.", default=False),
        Flag("prefix", "Begin each line with its pod and container.", default=False),
        Flag("follow", "Go on with what is printed from now on.", default=False, short="f"),
        Flag("max-log-requests", "How many logs may be followed at once.", default=5),
        Flag("previous", "The log of the container before its last restart.", default=False, short="p"),
        Flag("tail", "How many of the last lines to print. -1: all; with a selector, 10.", default=-1),
        Flag("since", "Only lines of this last time, such as 5m or 2d.", default=0.0, days=True),
        Flag("since-time", "Only lines after this time, such as 2026-01-31T10:00:00Z."),
        Flag("timestamps", "Begin each line with its time.", default=False),
        Flag("limit-bytes", "Print no more than this many bytes of each log.", default=0),
        Flag("ignore-errors", "Print an error and go on with the other logs.", default=False),
        Flag("insecure-skip-tls-verify-backend", "Do not check the node's certificate.", default=False),
        running_timeout_flag(20.0),
        *SEARCH_FLAGS,
    ),
)
