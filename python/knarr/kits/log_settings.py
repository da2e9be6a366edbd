"""The settings of log collection, as the agent and the API server get them."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class LogEndpoint:
    """A server that receives logs."""

    url: str


@dataclass(frozen=True)
class LogSettings:
    """max_age_seconds, max_bytes: the retention of a node's own store. store: a VictoriaLogs that serves searches."""

    collect: bool = True
    max_age_seconds: int = 7 * 24 * 3600
    max_bytes: int = 2 << 30
    store: LogEndpoint | None = None
    forward: tuple[LogEndpoint, ...] = ()
