"""Checks the setting `node-monitor-grace-period`. Released versions accept values that are too short to be safe."""

from collections.abc import Iterator
from typing import Final

from knarr.checks.host import Host
from knarr.checks.result import Result, ok, warning
from knarr.cluster.config import Config
from knarr.conventions import node_leases

_SAFE_SECONDS_MIN: Final = node_leases.USUAL_INTERVAL_SECONDS + node_leases.SPARE_SECONDS_MIN


def has_shortened_grace(config: Config) -> bool:
    return config.master and config.node_monitor_grace_period < node_leases.USUAL_GRACE_SECONDS


def check_grace_period(config: Config, _host: Host) -> Iterator[Result]:
    seconds = config.node_monitor_grace_period
    if seconds < _SAFE_SECONDS_MIN:
        yield warning(
            f"node-monitor-grace-period is {seconds} s, so a node can be taken for lost while it changes its master",
            f"use at least {_SAFE_SECONDS_MIN}",
        )
    else:
        yield ok("node-monitor-grace-period leaves a node the time to change its master")
