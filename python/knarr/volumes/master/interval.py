"""A claim's own interval of backups. Everything here is pure."""

import math
from contextlib import suppress
from typing import Final, NamedTuple

from knarr.kits.text.human_time import duration
from knarr.settings.node_settings import duration_seconds
from knarr.volumes.conventions.backups import BackupInterval, BackupResult, describe_request

FROZEN_FRACTION_MAX: Final = 0.01
SECONDS_MAX: Final = 365 * 86400
# The annotation's length is limited, because a tenant writes it and the controllers' process parses it at every step.
TEXT_LENGTH_MAX: Final = 64


class Interval(NamedTuple):
    asked: float = 0  # the interval that the claim asks for; 0 if it follows the schedule
    seconds: int = 0  # the interval that the claim gets
    notice: str = ""
    hint: str = ""

    def annotation(self) -> str | None:
        """The value of `knarr.dev/backup-interval`."""
        return BackupInterval(self.seconds, self.notice, self.hint).text() if self.seconds or self.notice else None


def choose_interval(text: str | None, floor: int, result: BackupResult) -> Interval:
    """Choose a claim's interval.

    text: the claim's annotation.
    floor: the administrator's minimum, in seconds; 0 if backups are not scheduled at all.
    """
    if text is None:
        return Interval()
    request = describe_request(text)
    if not floor:
        hint = "an administrator must set volume-backup-schedule-cron"
        return Interval(notice=f"{request} has no effect, because scheduled backups are off", hint=hint)
    asked = duration_seconds(text.strip()) if len(text) <= TEXT_LENGTH_MAX else None
    if not asked or asked > SECONDS_MAX:
        notice = f"{request} is not a duration of up to 365d, so the cluster's schedule applies"
        return Interval(notice=notice, hint="use one such as 15m, 6h or 7d")
    if (pause := pause_after(result)) > max(asked, floor):
        notice = (
            f"{request} is lengthened to {duration(pause)}, because the last backup froze its pods for"
            f" {result.frozen} s, which is over 1 % of the interval"
        )
        hint = "to avoid the freeze, give the pod the annotation knarr.dev/backup-hook; or choose a longer interval"
        return Interval(asked, pause, notice, hint)
    if asked < floor:
        notice = f"{request} is lengthened to {duration(floor)}, the shortest interval that this cluster allows"
        return Interval(asked, floor, notice, "choose that or a longer one (the setting volume-backup-interval-min)")
    return Interval(asked, int(asked))


def pause_after(result: BackupResult) -> int:
    """The minimum pause between two backups, in seconds, rounded up to whole minutes.

    With this pause, the volume's pods are frozen for at most FROZEN_FRACTION_MAX of the time.
    """
    with suppress(ValueError, OverflowError):
        return min(math.ceil(float(result.frozen) / FROZEN_FRACTION_MAX / 60) * 60, SECONDS_MAX)
    return 0
