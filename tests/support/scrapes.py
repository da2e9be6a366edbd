"""Reads Prometheus' text format, and asserts what Prometheus requires of it."""

import re

_SAMPLE = re.compile(r'(\w+)(?:\{((?:\w+="(?:[^"\\]|\\.)*",?)*)\})? (\S+)(?: \d+)?')
_LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


class Scrape:
    def __init__(self, text: str) -> None:
        self.types: dict[str, str] = {}
        self.samples: dict[tuple[str, frozenset[tuple[str, str]]], float] = {}
        for line in text.splitlines():
            if line.startswith("# TYPE "):
                name, kind = line.split()[2:]
                assert name not in self.types, f"{name} is declared twice"
                self.types[name] = kind
            elif not line.startswith("# HELP "):
                found = _SAMPLE.fullmatch(line)
                assert found, line
                assert {found[1], re.sub("_(bucket|sum|count)$", "", found[1])} & self.types.keys(), f"no type: {line}"
                series = found[1], frozenset(_LABEL.findall(found[2] or ""))
                assert series not in self.samples, f"twice: {line}"
                self.samples[series] = float(found[3])

    def values(self, metric: str, /, **labels: str) -> list[float]:
        """Of the series that have these labels."""
        return [value for (name, own), value in self.samples.items() if name == metric and labels.items() <= own]

    def total(self, metric: str, /, **labels: str) -> float:
        return sum(self.values(metric, **labels))
