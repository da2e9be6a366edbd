"""Checks the setting `eviction-hard`. It is easy to miss that the setting replaces all defaults, as in kubelet."""

from collections.abc import Iterator
from typing import Final

from knarr.checks.host import Host
from knarr.checks.result import Result, ok, warning
from knarr.cluster.config import Config
from knarr.settings.node_settings import parse_thresholds

_VITAL_SIGNALS: Final = {
    "memory.available": ("memory", "100Mi"),
    "nodefs.available": ("disk space", "10%"),
}
"""What each signal protects, and an example of its threshold. Most settings leave out the others on purpose."""


def check_thresholds(config: Config, _host: Host) -> Iterator[Result]:
    given = parse_thresholds(config.eviction_hard)
    omitted = [signal for signal in _VITAL_SIGNALS if signal not in given]
    for signal in omitted:
        resource, example = _VITAL_SIGNALS[signal]
        yield warning(
            f"eviction-hard leaves out {signal}, which switches that signal off: pods can use up the host's {resource}",
            f"add {signal}<{example} to it, or {signal}<0% if the signal should be off",
        )
    if not omitted:
        yield ok("eviction-hard has thresholds for memory and disk space")
