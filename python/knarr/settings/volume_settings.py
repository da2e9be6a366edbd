"""Checks individual `--volume-...` flags. They configure the bin for deleted volumes, and the backups of volumes."""

from typing import Final

from knarr.cluster.refusal import Refusal
from knarr.settings import parsing
from knarr.settings.node_settings import duration_seconds

BIN_SECONDS_MAX: Final = 3650 * 86400
INTERVAL_SECONDS_MIN: Final = 300


def parse_bin_retention(text: str) -> float:
    """The seconds for which a deleted volume stays in the bin. Raises Refusal."""
    seconds = duration_seconds(text)
    if seconds is None or not 0 <= seconds <= BIN_SECONDS_MAX:
        message = f"--volume-bin-retention {text!r} is not a duration from 0 to 3650d"
        raise Refusal(message, "use one such as 12h or 7d, or 0 for no bin")
    return seconds


def parse_interval_min(text: str) -> int:
    """The minimum interval between two backups of a claim, in seconds. Raises Refusal."""
    seconds = duration_seconds(text)
    if seconds is None or seconds < INTERVAL_SECONDS_MIN:
        raise Refusal(f"--volume-backup-interval-min {text!r} is not a duration of 5m or more", "use one such as 15m")
    return int(seconds)


def check_schedule(text: str) -> None:
    parsing.check_schedule(text, "--volume-backup-schedule-cron")


def check_retention(count: int) -> None:
    if count < 1:
        hint = f"use 1 or more; to make no backups, set --volume-backup-schedule-cron {parsing.NEVER}"
        raise Refusal(f"--volume-backup-retention {count} would keep no backup", hint)
