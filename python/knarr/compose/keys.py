"""Keeps track of the keys that the conversion has read, so that no unread key is silently dropped."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from difflib import get_close_matches
from typing import Any, Final

from knarr.cluster.refusal import Refusal
from knarr.compose.unsupported import DEFAULTS, GENERAL_WAY, HARMLESS, WAYS
from knarr.kits.text.printing import join_lines

EXTENSION: Final = "x-knarr"


@dataclass(slots=True)
class Report:
    """The warnings and refusals of a conversion."""

    warnings: list[str] = field(default_factory=list)
    refusals: dict[str, str] = field(default_factory=dict)  # for each problem, the closest alternative

    def raise_refusals(self) -> None:
        if self.refusals:
            raise Refusal(join_lines(self.refusals), join_lines(self.refusals.values()))


class Keys:
    """A YAML mapping in the Compose file, with its position in the file. Tracks which of its keys have been read."""

    def __init__(self, values: Mapping[str, Any] | None, path: str, report: Report) -> None:
        self.values = values or {}
        self.path = path
        self.report = report
        self._read: set[str] = set()
        self._sections: dict[str, Keys] = {}

    def __iter__(self) -> Iterator[str]:
        return iter(self.values)

    def get(self, key: str, default: Any = None) -> Any:
        """Read a value. The caller then obeys it, refuses it, or warns of it."""
        self._read.add(key)
        value = self.values.get(key)
        return default if value is None else value

    def section(self, key: str) -> Keys:
        """Read a mapping, whose own keys must be read in turn."""
        return self._section(key, self.get(key))

    def items(self, key: str, title: str = "") -> list[Keys]:
        """Read a list of mappings. Messages name each mapping by its value for the key `title`."""
        sections = []
        for index, values in enumerate(self.get(key, ())):
            section = self._section(f"{key}[{index}]", values)
            section.path = self.path_of(f"{key}[{values.get(title, index)}]")
            sections.append(section)
        return sections

    def _section(self, key: str, values: Mapping[str, Any] | None) -> Keys:
        if key not in self._sections:
            self._sections[key] = Keys(values, self.path_of(key), self.report)
        return self._sections[key]

    def path_of(self, key: str) -> str:
        return ".".join(filter(None, (self.path, key)))

    def warn(self, key: str, text: str) -> None:
        if (warning := f"{self.path_of(key)}: {text}") not in self.report.warnings:
            self.report.warnings.append(warning)

    def refuse(self, key: str, problem: str, way: str) -> None:
        self.report.refusals[f"{self.path_of(key)}: {problem}".replace("\n", " ")] = way.replace("\n", " ")

    def skip_rest(self) -> None:
        """Mark all keys as read. After a refusal of the whole mapping, its other keys need no message."""
        self._read.update(self.values)

    def report_unread(self) -> None:
        for key, value in self.values.items():
            is_extension = key.startswith("x-") and not get_close_matches(key.lower(), [EXTENSION], cutoff=0.8)
            if key in self._read or is_extension or value is False or value in (None, {}, []):
                continue
            if key in DEFAULTS and value == DEFAULTS[key]:
                continue
            if key in HARMLESS:
                self.warn(key, f"has no effect; {HARMLESS[key]}")
            else:
                self.refuse(key, "is not supported", WAYS.get(EXTENSION if key.startswith("x-") else key, GENERAL_WAY))
        for section in self._sections.values():
            section.report_unread()
