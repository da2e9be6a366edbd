"""Counters and histograms, and Prometheus' text format. A series uses no memory before its first value."""

import time
from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import accumulate
from typing import Final, Literal, NamedTuple

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
DEFAULT_BUCKETS: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10)
SERIES_MAX: Final = 256
"""The most series of one metric. Further values are recorded in one series with empty labels."""

Labels = Mapping[str, str]
MetricType = Literal["counter", "gauge", "histogram"]


class Sample(NamedTuple):
    """One value of a series."""

    labels: Labels
    value: float
    at: int = 0  # nanoseconds since the epoch, 0 for none
    suffix: str = ""  # appended to the metric's name, such as `_bucket`


class Family(NamedTuple):
    name: str
    type: MetricType
    help: str
    samples: Sequence[Sample]


def gauge(name: str, help: str, value: float, **labels: str) -> Family:
    """A gauge with one series."""
    return Family(name, "gauge", help, [Sample(labels, value)])


def exponential_buckets(first: float, factor: float, count: int) -> tuple[float, ...]:
    """Upper bounds of buckets, rounded as in Prometheus' Go client."""
    return tuple(accumulate(range(count - 1), lambda bound, _: bound * factor, initial=first))


class _Metric:
    """The base of counters and histograms. It stores each series as a list of numbers."""

    def __init__(self, name: str, help: str, labels: Sequence[str], size: int) -> None:
        self._name, self._help, self._labels, self._size = name, help, labels, size
        self._series: dict[tuple[str, ...], list[float]] = {}
        if not labels:
            self.start()

    def _series_for(self, values: tuple[str, ...]) -> list[float]:
        if (known := self._series.get(values)) is not None:
            return known
        if len(self._series) >= SERIES_MAX:
            values = ("",) * len(values)
        return self._series.setdefault(values, [0] * self._size)

    def _all_series(self) -> Iterator[tuple[dict[str, str], list[float]]]:
        for values, numbers in sorted(self._series.copy().items()):  # other threads may record meanwhile
            yield dict(zip(self._labels, values, strict=True)), numbers.copy()

    def retain(self, first_values: Collection[str]) -> None:
        """Keep only the series whose first label has one of `first_values`."""
        self._series = {values: numbers for values, numbers in self._series.items() if values[0] in first_values}

    def start(self, *values: str) -> None:
        """Start the series for these label values at zero, so that `rate` and `increase` count its first increment."""
        self._series_for(values)


class Counter(_Metric):
    def __init__(self, name: str, help: str, *labels: str) -> None:
        super().__init__(name, help, labels, 1)

    def increment(self, *values: str) -> None:
        self._series_for(values)[0] += 1

    def family(self) -> Family:
        samples = [Sample(labels, count) for labels, (count,) in self._all_series()]
        return Family(self._name, "counter", self._help, samples)


class Histogram(_Metric):
    """Counts values in buckets. bounds: ascending, without infinity."""

    def __init__(self, name: str, help: str, bounds: Sequence[float], *labels: str) -> None:
        super().__init__(name, help, labels, len(bounds) + 2)  # two more for the +Inf bucket and the sum
        self._bounds = bounds

    def observe(self, value: float, *values: str) -> None:
        numbers = self._series_for(values)
        numbers[bisect_left(self._bounds, value)] += 1
        numbers[-1] += value

    @contextmanager
    def time(self, *values: str) -> Iterator[None]:
        """Observe the seconds that a block takes, also if it raises."""
        began = time.monotonic()
        try:
            yield
        finally:
            self.observe(time.monotonic() - began, *values)

    def family(self) -> Family:
        bounds = [*(repr(bound).removesuffix(".0") for bound in self._bounds), "+Inf"]
        samples = []
        for labels, (*counts, total) in self._all_series():
            buckets = zip(bounds, accumulate(counts), strict=True)
            samples += [Sample(labels | {"le": bound}, count, suffix="_bucket") for bound, count in buckets]
            samples += [Sample(labels, total, suffix="_sum"), Sample(labels, sum(counts), suffix="_count")]
        return Family(self._name, "histogram", self._help, samples)


def render_text(families: Iterable[Family]) -> str:
    """Render the metrics in Prometheus' text format 0.0.4, skipping those without samples."""
    lines = []
    for family in families:
        if family.samples:
            lines.append(f"# HELP {family.name} {family.help}\n# TYPE {family.name} {family.type}\n")
        for sample in family.samples:
            labels = ",".join(f'{name}="{escape_label(value)}"' for name, value in sample.labels.items())
            moment = f" {sample.at // 1_000_000}" if sample.at else ""
            lines.append(
                f"{family.name}{sample.suffix}{'{' + labels + '}' if labels else ''} {sample.value!r}{moment}\n"
            )
    return "".join(lines)


def escape_label(value: str) -> str:
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
