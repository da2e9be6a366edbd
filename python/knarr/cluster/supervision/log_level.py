"""Changes the log level of a running host. The level is written to a file that each of its processes polls.

The file overrides the setting `log-level` until the host starts again, so a role that restarts keeps the level.
"""

import logging
import threading
import time
from contextlib import suppress

from knarr.cluster.config import Config, write_private
from knarr.kits import log_format
from knarr.kits.system.paths import read_if_present
from knarr.kits.ticks import until_tick

POLL_SECONDS = 2.0
log = logging.getLogger(__name__)


def read(config: Config) -> str:
    with suppress(OSError, ValueError):
        if (level := read_if_present(config.paths.log_level).decode()) in log_format.LEVELS:
            return level
    return config.log_level


def override(config: Config, level: str) -> None:
    """Set the log level of all of this host's processes. Raises OSError."""
    write_private(config.paths.log_level, level.encode())


def follow(config: Config) -> None:
    """Apply the host's level to this process, now and after each change."""

    def poll(level: str) -> None:
        while True:
            time.sleep(until_tick(POLL_SECONDS))
            if level != (level := read(config)):
                log_format.set_level(level)
                log.log(log_format.LEVELS[level], "the log level has changed", extra={"level": level})

    first = read(config)
    log_format.set_level(first)
    threading.Thread(target=poll, args=(first,), name="knarr-log-level", daemon=True).start()
