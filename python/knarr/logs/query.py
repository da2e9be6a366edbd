"""The query for a search of stored logs. Clients, masters and nodes all use this format."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

lazy from knarr._core import LogFilter

SEARCH_PATH = "/knarr/v1/logs"
COMPONENTS = ("supervisor", "server", "controllers", "agent", "containerd")

_TEXT_PARAMS = {
    "namespace": "namespace",
    "pod": "pod",
    "container": "container",
    "labelSelector": "label_selector",
    "workload": "workload",
    "node": "node",
    "component": "component",
    "grep": "grep",
}
_NUMBERS = ("since", "until", "tail", "limit")
_FLAGS = ("system", "follow")
# The parser ignores these parameters, which clients may add to any request. The gateway applies the timeout.
_IGNORED_PARAMS = ("timeout", "pretty")
_PATTERN_CHARACTERS_MAX = 4096
_FOLDED_CLASSES_MAX = 16  # Case folding is slow: the regex compiler visits every character of a class.
_IGNORE_CASE, _CLASS = re.compile(r"\(\?[imsU]*i"), re.compile(r"\[|\\[pP]")


@dataclass(frozen=True, kw_only=True)
class LogQuery:
    """The filters of a log search. An empty field matches everything."""

    namespace: str = ""
    pod: str = ""
    container: str = ""
    label_selector: str = ""
    workload: str = ""  # `Kind/name` of an owner of the pod
    node: str = ""
    system: bool = False  # search knarr's own logs instead of the containers'
    component: str = ""  # one of COMPONENTS
    grep: str = ""
    where: tuple[str, ...] = ()
    since: int | None = None  # Unix nanoseconds, inclusive
    until: int | None = None  # Unix nanoseconds, exclusive
    tail: int | None = None  # only the last N lines
    limit: int | None = None  # at most N lines
    follow: bool = False

    @staticmethod
    def parse(params: Iterable[tuple[str, str]], *, check: bool = True) -> LogQuery:
        """Parse URL parameters and, with `check`, validate them. Raises ValueError with one line for the user."""
        found: dict[str, Any] = {}
        where = []
        for name, value in params:
            if name == "where":
                where.append(value)
            elif _TEXT_PARAMS.get(name, name) in found:
                raise ValueError(f"{name} is given twice")
            elif name in _TEXT_PARAMS:
                found[_TEXT_PARAMS[name]] = value
            elif name in _NUMBERS:
                if not (value.isascii() and value.isdecimal() and len(value) < 20 and int(value) < 1 << 63):
                    raise ValueError(f"{name} must be a number that is not negative, not {value!r}")
                found[name] = int(value)
            elif name in _FLAGS:
                if value not in ("true", "false"):
                    raise ValueError(f"{name} must be true or false, not {value!r}")
                found[name] = value == "true"
            elif name not in _IGNORED_PARAMS:
                raise ValueError(f"unknown parameter {name!r}")
        query = LogQuery(**found, where=tuple(where))
        if check:
            query.check()
        return query

    def check(self) -> None:
        """Raises ValueError for a wrong pattern or selector, and for fields that contradict each other."""
        if self.system and (self.namespace or self.pod or self.container or self.label_selector or self.workload):
            raise ValueError("knarr's own logs have no namespace, pod, container, labels or workload")
        if self.component and not self.system:
            raise ValueError("only knarr's own logs have a component")
        if self.component not in ("", *COMPONENTS):
            raise ValueError(f"unknown component {self.component!r}; the components are {', '.join(COMPONENTS)}")
        if self.follow and self.until is not None:
            raise ValueError("until cannot be combined with follow")
        if self.since is not None and self.until is not None and self.since > self.until:
            raise ValueError("since is later than until")
        if len(self.grep) > _PATTERN_CHARACTERS_MAX:
            raise ValueError(f"invalid pattern: it has more than {_PATTERN_CHARACTERS_MAX} characters")
        if _IGNORE_CASE.search(self.grep) and len(_CLASS.findall(self.grep)) > _FOLDED_CLASSES_MAX:
            raise ValueError(f"invalid pattern: it ignores case and has more than {_FOLDED_CLASSES_MAX} classes")
        self.compile()

    def compile(self) -> LogFilter:
        return LogFilter(self)

    def params(self) -> list[tuple[str, str]]:
        """Encode the search as URL query parameters."""
        return [
            *((name, text) for name, field in _TEXT_PARAMS.items() if (text := getattr(self, field))),
            *(("where", each) for each in self.where),
            *((name, str(number)) for name in _NUMBERS if (number := getattr(self, name)) is not None),
            *((name, "true") for name in _FLAGS if getattr(self, name)),
        ]
