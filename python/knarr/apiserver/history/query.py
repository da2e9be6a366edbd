"""Parses the parameters of requests for the history. Each function raises StatusError (400). No I/O."""

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Final

from knarr.apiserver.history.access import NAMESPACES
from knarr.errors import StatusError
from knarr.kits.text.timestamps import parse_time

LIMIT_DEFAULT: Final = 200
LIMIT_MAX: Final = 1000
TEXT_LENGTH_MAX: Final = 4096
OBJECT_PARAMETERS: Final = ("group", "resource", "namespace", "name")
_FILTERS: Final = ("entry", "user", "labelSelector", "include", "since", "until", "after", "before", "limit", "secrets")
_GENERAL: Final = ("timeout", "pretty")  # Clients add these parameters to any request.


@dataclass(frozen=True, slots=True, kw_only=True)
class Query:
    """The changes that a request asks for. `_core.History.changes` explains the fields."""

    group: str = ""
    resource: str = ""
    namespace: str | None = None
    name: str = ""
    entry: str = ""
    user: str = ""
    label_selector: str = ""
    include: str = "edits"
    since: float | None = None
    until: float | None = None
    after: int = 0
    before: int = 0
    limit: int = LIMIT_DEFAULT
    shows_secrets: bool = False

    @property
    def home(self) -> str | None:
        """The one namespace that the changes are in, or "" for cluster-scoped objects. None if there may be several."""
        return (self.name or None) if (self.group, self.resource) == NAMESPACES else self.namespace


def parse_query(given: Mapping[str, str]) -> Query:
    check_names(given, (*OBJECT_PARAMETERS, *_FILTERS))
    group, resource = given.get("group", ""), given.get("resource", "")
    if group and not resource:
        raise StatusError.bad_request("group needs a resource")
    namespace, name = given.get("namespace"), given.get("name", "")
    if (group, resource) == NAMESPACES:
        name = name or namespace or ""
        namespace = ""
    since, until = (parse_seconds(key, given[key]) if given.get(key) else None for key in ("since", "until"))
    if since is not None and until is not None and since > until:
        raise StatusError.bad_request("since is later than until")
    return Query(
        group=group,
        resource=resource,
        namespace=namespace,
        name=name,
        entry=given.get("entry", ""),
        user=given.get("user", ""),
        label_selector=given.get("labelSelector", ""),
        include=_choice(given, "include", ("edits", "lasting", "all")),
        since=since,
        until=until,
        after=whole_number(given, "after"),
        before=whole_number(given, "before"),
        limit=min(whole_number(given, "limit") or LIMIT_DEFAULT, LIMIT_MAX),
        shows_secrets=_choice(given, "secrets", ("false", "true")) == "true",
    )


def check_names(given: Mapping[str, str], known: Collection[str]) -> None:
    """Reject unknown parameters, because a mistyped filter would select everything."""
    for name, value in given.items():
        if name not in known and name not in _GENERAL:
            raise StatusError.bad_request(f"unknown parameter {name[:100]!r}; use {', '.join(known)}")
        if len(value) > TEXT_LENGTH_MAX:
            raise StatusError.bad_request(f"{name} is longer than {TEXT_LENGTH_MAX} characters")


def is_whole_number(text: str) -> bool:
    return re.fullmatch(r"[0-9]{1,18}", text) is not None


def whole_number(given: Mapping[str, str], name: str) -> int:
    """A parameter's value as a number; 0 if the parameter is missing."""
    text = given.get(name) or "0"
    if not is_whole_number(text):
        raise StatusError.bad_request(f"{name} must be a whole number, not {text!r}")
    return int(text)


def parse_seconds(name: str, text: str) -> float:
    try:
        return max(parse_time(text).timestamp(), 0.0)
    except ValueError, OverflowError:
        raise StatusError.bad_request(f"{name} must be a time such as 2026-01-31T12:00:00Z, not {text!r}") from None


def _choice(given: Mapping[str, str], name: str, choices: tuple[str, ...]) -> str:
    """A parameter's value, which must be one of `choices`. The first choice is the default."""
    text = given.get(name) or choices[0]
    if text not in choices:
        raise StatusError.bad_request(f"{name} must be one of {', '.join(choices)}, not {text!r}")
    return text
