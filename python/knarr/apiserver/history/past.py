"""Parses a path below `/knarr/v1/history/at/WHEN`: which object or list it names, and which revision WHEN means."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from knarr.apiserver.history.access import Right, home_of
from knarr.apiserver.history.coverage import STALE
from knarr.apiserver.history.query import is_whole_number, parse_seconds
from knarr.errors import StatusError, qualified
from knarr.kits.objects import Object
from knarr.kits.text.timestamps import format_time
lazy from knarr import _core

CLOCK_SKEW_SECONDS_MAX: Final = 300  # A client's "now" may be this far ahead.
_NAMESPACE_SUBRESOURCES: Final = ("status", "finalize")


class Target(NamedTuple):
    """An object, or a list if there is no name."""

    group: str
    version: str
    resource: str
    namespace: str
    name: str

    @property
    def home(self) -> str:
        return home_of(self.group, self.resource, self.namespace, self.name)

    @property
    def required_right(self) -> Right:
        return Right("get" if self.name else "list", self.group, self.resource, self.name)


class Moment(NamedTuple):
    revision: int
    time: float


def no_such_path() -> StatusError:
    return StatusError("the server could not find the requested resource", code=404, reason="NotFound")


def no_watches() -> StatusError:
    return StatusError.bad_request("the past cannot be watched")


def parse_target(path: str) -> Target | None:
    """The target of a path; None if it names no resource, like discovery's paths. Raises StatusError."""
    match path.split("/"):
        case ["api", version, first, *rest]:
            group = ""
        case ["apis", group, version, first, *rest] if group:
            pass
        case _:
            return None
    segments, namespace = [first, *rest], ""
    if not all(segments):
        raise no_such_path()
    if first == "watch":
        raise no_watches()
    if first == "namespaces" and len(rest) > 1 and rest[1] not in _NAMESPACE_SUBRESOURCES:
        namespace, *segments = rest
    if len(segments) > 2:
        raise StatusError.bad_request(f"the past has only objects, and not {segments[0]}/{segments[2]}")
    return Target(group, version, segments[0], namespace, "".join(segments[1:]))


def check_kind(target: Target, kinds: Iterable[Object]) -> None:
    """Raises StatusError unless the kind is stored and the path matches the kind's scope.

    Without the scope check, a namespace's roles would give access to cluster-scoped objects.
    """
    kind = next((each for each in kinds if (each["group"], each["version"], each["plural"]) == target[:3]), None)
    if kind is None:
        raise no_such_path()
    lacks_namespace = kind["namespaced"] and target.name and not target.namespace
    if lacks_namespace or (target.namespace and not kind["namespaced"]):
        raise no_such_path()
    if kind.get("virtualKind"):
        raise StatusError.bad_request(f"{qualified(target.group, target.resource)} are not stored, and have no past")


def find_moment(history: _core.History, when: str, now: float, is_stale: bool) -> Moment:
    """Find the revision for `when`.

    when: a time or a revision. Raises StatusError (400, 503).
    """
    state = history.state()
    begins = state["begins"]
    # Round up, so that a request succeeds if it uses the time that this message shows.
    too_early = f"the history begins at {format_time(begins['time'] + 1)}"
    if is_whole_number(when):
        revision = int(when)
        if revision < begins["revision"]:
            raise StatusError.bad_request(f"{too_early}, with revision {begins['revision']}")
        if revision > state["revision"] and is_stale:
            raise StatusError.unavailable(f"revision {revision} is not known yet: {STALE}")
        if revision > state["revision"]:
            raise StatusError.bad_request(f"revision {revision} is in the future: the latest is {state['revision']}")
        last, _ = history.changes(include="all", before=revision + 1, limit=1)
        return Moment(revision, last[0]["time"] if last else begins["time"])
    seconds = parse_seconds("the part after `at/`", when)
    if seconds > now + CLOCK_SKEW_SECONDS_MAX:
        raise StatusError.bad_request(f"{when} is in the future: it is {format_time(now)} on the master")
    found = history.revision_at(seconds)
    if found is None:
        raise StatusError.bad_request(too_early)
    return Moment(found, seconds)
