"""Filters and scores of the user's own.

A plugin is called for many pods at once, in a thread. If it raises for a batch, it is called again for each of its
pods, so that only those fail for which it raises. If it does not return in time, the pods that it concerns get no
node, and it is not called again before it has returned. Other pods are not affected.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, TypeVar

T = TypeVar("T")
Given = tuple[str, str, int, list[int], bytes, bytes]
"""For the core: name, what is said about refused nodes, weight, numbers of the pods, and a byte for each pod and node:
whether it fits, and its score."""

_SCORE_MAX: Final = 100


class Plugin:
    """Override `filter`, `score` or both. Results must depend on the arguments only.

    weight: of the scores; the default plugins have weights from 1 to 3. timeout: seconds for one call.
    """

    weight: int = 1
    timeout: float = 10.0

    @property
    def name(self) -> str:
        return type(self).__name__

    def concerns(self, pod: Any) -> bool:
        """Whether the plugin is called for this pod."""
        return True

    def filter(self, pods: list[Any], nodes: list[Any]) -> Any:
        """For each pod, whether each node fits: rows of truth values, or a numpy array of two dimensions. None: all
        fit."""
        return None

    def score(self, pods: list[Any], nodes: list[Any]) -> Any:
        """For each pod, a score from 0 to 100 for each node. None: the plugin does not score."""
        return None


class _PluginTimeout(Exception):
    """A plugin did not return in time."""


class Caller:
    """Calls one plugin."""

    def __init__(self, plugin: Plugin) -> None:
        self._plugin = plugin
        self._running: threading.Thread | None = None

    def ask(self, pods: Sequence[Any], nodes: Sequence[Any]) -> Iterator[Given]:
        """What the plugin says about the pods that it concerns. nodes: None where there is none any more."""
        present = [index for index, node in enumerate(nodes) if node is not None]
        shown = [nodes[index] for index in present]

        def work(numbers: list[int]) -> Given:
            plugin, asked = self._plugin, [pods[number] for number in numbers]
            fits = _table(plugin.filter(asked, shown), len(asked), present, len(nodes), _truth)
            scores = _table(plugin.score(asked, shown), len(asked), present, len(nodes), _score)
            return plugin.name, f"node(s) were refused by {plugin.name}", plugin.weight, numbers, fits, scores

        def failed(numbers: list[int], why: str) -> Given:
            return self._plugin.name, f"{self._plugin.name} {why}", 0, numbers, bytes(len(numbers) * len(nodes)), b""

        def attempt(numbers: list[int]) -> Iterator[Given]:
            try:
                yield self._run_with_timeout(lambda: work(numbers))
            except _PluginTimeout:
                yield failed(numbers, f"did not return within {self._plugin.timeout:g} s")
            except Exception as error:  # noqa: BLE001 - whatever the user's code raises
                if len(numbers) == 1:
                    yield failed(numbers, f"raised {type(error).__name__}: {error}")
                else:
                    for number in numbers:
                        yield from attempt([number])

        concerned = []
        for number, pod in enumerate(pods):
            try:
                if self._plugin.concerns(pod):
                    concerned.append(number)
            except Exception as error:  # noqa: BLE001 - whatever the user's code raises
                yield failed([number], f"raised {type(error).__name__}: {error}")
        if concerned:
            yield from attempt(concerned)

    def _run_with_timeout(self, work: Callable[[], T]) -> T:
        """Run this in a thread, which cannot be stopped if it takes too long."""
        if self._running is not None and self._running.is_alive():
            raise _PluginTimeout
        results: list[T] = []
        errors: list[Exception] = []

        def run() -> None:
            try:
                results.append(work())
            except Exception as error:  # noqa: BLE001 - raised again by the caller
                errors.append(error)

        self._running = threading.Thread(target=run, name=f"plugin {self._plugin.name}", daemon=True)
        self._running.start()
        self._running.join(self._plugin.timeout)
        if errors:
            raise errors[0]
        if not results:
            raise _PluginTimeout
        return results[0]


def _truth(value: Any) -> int:
    return 1 if value else 0


def _score(value: Any) -> int:
    score = int(value)
    if not 0 <= score <= _SCORE_MAX:
        raise ValueError(f"the score {score} is not between 0 and {_SCORE_MAX}")
    return score


def _table(rows: Any, count: int, present: list[int], width: int, read: Callable[[Any], int]) -> bytes:
    """A byte for each pod and node; empty for None. Raises ValueError if a row or a value is missing."""
    if rows is None:
        return b""
    if len(rows) != count:
        raise ValueError(f"{len(rows)} rows for {count} pods")
    table = bytearray()
    for row in rows:
        values = bytes(map(read, row.tolist() if hasattr(row, "tolist") else row))
        if len(values) != len(present):
            raise ValueError(f"{len(values)} values for {len(present)} nodes")
        if len(present) < width:
            spread = bytearray(width)
            for index, value in zip(present, values, strict=True):
                spread[index] = value
            values = bytes(spread)
        table += values
    return bytes(table)
