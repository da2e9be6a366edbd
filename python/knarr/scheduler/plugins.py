"""User-defined filter and score plugins.

A plugin is called in a thread, with a batch of pods. If a call raises, it is retried for each pod alone, so that only
the offending pods fail. If a call times out, its pods stay unscheduled, and the plugin is not called again until that
call has returned. This affects only the pods that the plugin's `concerns` method accepts.
"""

import inspect
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from typing import Any, Final

from knarr._arguments import check_number, wrong_shape

PluginResult = tuple[str, str, int, list[int], bytes, bytes]
"""A plugin's result for the core: its name, rejection message and weight, the pod indexes, and the filter and score
tables, which have one byte per pod and node."""

_SCORE_MAX: Final = 100


class Plugin:
    """Override `filter`, `score` or both. Results must depend on the arguments only.

    weight: multiplies the scores; the default plugins use 1 to 3. timeout: the limit for one call, in seconds.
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


class PluginRunner:
    """Runs one plugin, and handles its timeouts and exceptions."""

    def __init__(self, plugin: Plugin) -> None:
        _check_plugin(plugin)
        self._plugin = plugin
        self._running: threading.Thread | None = None

    def evaluate(self, pods: Sequence[Any], nodes: Sequence[Any]) -> Iterator[PluginResult]:
        """Run the plugin on the pods that `concerns` accepts. In `nodes`, None stands for a removed node."""
        present = [index for index, node in enumerate(nodes) if node is not None]
        present_nodes = [nodes[index] for index in present]

        def work(indexes: list[int]) -> PluginResult:
            plugin, batch = self._plugin, [pods[number] for number in indexes]
            fits = _encode_table(plugin.filter(batch, present_nodes), len(batch), present, len(nodes), _encode_fit)
            scores = _encode_table(plugin.score(batch, present_nodes), len(batch), present, len(nodes), _encode_score)
            return plugin.name, f"node(s) were refused by {plugin.name}", plugin.weight, indexes, fits, scores

        def failed(indexes: list[int], why: str) -> PluginResult:
            return self._plugin.name, f"{self._plugin.name} {why}", 0, indexes, bytes(len(indexes) * len(nodes)), b""

        def attempt(indexes: list[int]) -> Iterator[PluginResult]:
            try:
                yield self._run_with_timeout(lambda: work(indexes))
            except _PluginTimeout:
                yield failed(indexes, f"did not return within {self._plugin.timeout:g} s")
            except Exception as error:  # noqa: BLE001 - whatever the user's code raises
                if len(indexes) == 1:
                    yield failed(indexes, f"raised {type(error).__name__}: {error}")
                else:
                    for number in indexes:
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

    def _run_with_timeout[T](self, work: Callable[[], T]) -> T:
        """Run `work` in a thread. After a timeout the thread keeps running, because it cannot be stopped."""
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


def _check_plugin(plugin: Any) -> None:
    """Raise TypeError for a plugin that could not work."""
    methods = ("concerns", "filter", "score")
    if isinstance(plugin, type) or not all(callable(getattr(plugin, name, None)) for name in methods):
        raise wrong_shape("each item of plugins", "an instance of Plugin", plugin)
    for name in methods:
        if inspect.iscoroutinefunction(getattr(plugin, name)):
            raise TypeError(f"{plugin.name}.{name} must not be async")
    check_number(f"{plugin.name}.weight", plugin.weight)
    check_number(f"{plugin.name}.timeout", plugin.timeout)


def _encode_fit(value: Any) -> bool:
    if isinstance(value, dict) and value.get("kind") == "Node":
        raise TypeError("filter must return a truth value for each node, not the nodes that fit")
    return bool(value)


def _encode_score(value: Any) -> int:
    score = int(value)
    if not 0 <= score <= _SCORE_MAX:
        raise ValueError(f"the score {score} is not between 0 and {_SCORE_MAX}")
    return score


def _encode_table(rows: Any, count: int, present: list[int], width: int, read: Callable[[Any], int]) -> bytes:
    """Encode rows as one byte per pod and node; None gives no bytes. Raises ValueError for a wrong shape."""
    if rows is None:
        return b""
    if len(rows) != count:
        raise ValueError(f"{len(rows)} rows for {count} pods")
    table = bytearray()
    for row in rows:
        if isinstance(row, (str, Mapping, Set)):
            raise wrong_shape("each row", "a list with a value for each node", row)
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
