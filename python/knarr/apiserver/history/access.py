"""`Access`: which part of the history one user may read.

Reading needs two rights: `get` on history.knarr.dev, and the right to read the object. If either right is granted only
in a namespace, the user sees only the history since that Namespace was created. The reason is that an earlier Namespace
of the same name may have had another owner. In a tenant's namespace, the user sees only the history since the namespace
was handed over to the tenant.
"""

import functools
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final, NamedTuple

from knarr.errors import StatusError
from knarr.kits.objects import Object
from knarr.kits.text.gofmt import quoted


class Right(NamedTuple):
    verb: str
    group: str
    resource: str
    name: str = ""


class Start(NamedTuple):
    """The point from which a namespace's roles give a user access to its history."""

    revision: int
    time: float
    is_handover: bool = False  # True: the handover to a tenant. False: the creation of the live Namespace.


READ_HISTORY: Final = Right("get", "knarr.dev", "history")
ERASE_HISTORY: Final = READ_HISTORY._replace(verb="delete")
NAMESPACES: Final = ("", "namespaces")  # group and resource


def home_of(group: str, resource: str, namespace: str, name: str) -> str:
    """The namespace whose roles apply to an object. A Namespace counts as being in itself."""
    return name if (group, resource) == NAMESPACES else namespace


@dataclass(frozen=True, slots=True)
class Sources:
    """The callbacks through which `Access` queries the server."""

    is_allowed: Callable[[Right, str], bool]  # Takes a right and a namespace; "" means the whole cluster.
    start: Callable[[str], Start | None]  # None if the Namespace does not exist.
    namespaces: Callable[[], Iterable[str]]


class Access:
    """The rights of one user, cached for the duration of one request."""

    def __init__(self, user: str, sources: Sources) -> None:
        self._user = user
        self._namespaces = sources.namespaces
        self.start = functools.cache(sources.start)
        self.is_allowed = functools.cache(sources.is_allowed)

    def first_revision(self, home: str, *rights: Right) -> int | None:
        """The oldest revision of the namespace `home` that the user may read with these rights.

        None if the user lacks one of the rights.
        """
        rights = (READ_HISTORY, *rights)
        if all(self.is_allowed(right, "") for right in rights):
            return 0
        if not home or not all(self.is_allowed(right, home) for right in rights):
            return None
        start = self.start(home)
        return None if start is None else start.revision

    def require(self, home: str, *rights: Right) -> int:
        """Like `first_revision`, but raises StatusError (403)."""
        first = self.first_revision(home, *rights)
        if first is None:
            missing = (right for right in (READ_HISTORY, *rights) if not self.is_allowed(right, home))
            raise self.denial(next(missing, READ_HISTORY), home)
        return first

    def denial(self, right: Right, home: str) -> StatusError:
        where = f"in the namespace {quoted(home)}" if home else "at the cluster scope"
        what = f"resource {quoted(right.resource)} in API group {quoted(right.group)}"
        why = f"User {quoted(self._user)} cannot {right.verb} {what} {where}"
        return StatusError.forbidden(right.group, right.resource, right.name, why)

    def open_namespaces(self) -> dict[str, int]:
        """The namespaces whose history the user may read, each with its first revision."""
        firsts = ((name, self.first_revision(name)) for name in self._namespaces())
        return {name: first for name, first in firsts if first is not None}

    def may_read(self, change: Object) -> bool:
        return self._reaches(change, Right("get", change["group"], change["plural"], change["name"]))

    def may_know_of(self, change: Object) -> bool:
        """Whether the user may learn that this change exists, even without the right to see its content."""
        return self._reaches(change)

    def visible_gaps(self, gaps: Iterable[Object], home: str | None) -> list[Object]:
        """The gaps in the history that the user may see. If `home` is set, only that namespace's gaps."""
        visible = []
        for gap in gaps:
            if None not in (home, gap["namespace"]) and gap["namespace"] != home:
                continue
            namespace = home if gap["namespace"] is None else gap["namespace"]
            first = 0 if namespace is None else self.first_revision(namespace)
            if first is None or gap["upto"] < first:
                continue
            start = self.start(namespace) if first and namespace else None
            visible.append(gap | {"since": min(max(gap["since"], start.time), gap["until"])} if start else gap)
        return visible

    def _reaches(self, change: Object, *rights: Right) -> bool:
        home = home_of(change["group"], change["plural"], change["namespace"], change["name"])
        first = self.first_revision(home, *rights)
        return first is not None and change["revision"] >= first
