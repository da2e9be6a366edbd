"""Notices that the host's address or wall clock has changed while its roles run.

The supervisor polls every few seconds. While nothing changes, a poll costs one bind(2) and two clock reads.
"""

import dataclasses
import time

from knarr.cluster import address, startup
from knarr.cluster.config import Config, saved_settings
from knarr.cluster.pki.prepare import forget_previous_address, lock_directory
from knarr.cluster.settings.validation import validate
from knarr.cluster.settings.volume_backup_settings import with_saved_values

POLL_SECONDS = 2.0
# A new address must last this long, so that a brief outage of a link does not move the host.
ADDRESS_STABLE_SECONDS = 10.0
JUMP_SECONDS_MIN = 60.0  # Tokens and certificates tolerate smaller jumps.


class ClockWatch:
    """Detects jumps of the wall clock against the monotonic clock. Waking from sleep counts as a jump."""

    def __init__(self) -> None:
        self.offset = time.time() - time.monotonic()

    def jump_seconds(self) -> float:
        """How far the wall clock has shifted since the last reported jump; negative if it went back.

        Returns 0 until the total shift reaches JUMP_SECONDS_MIN, so small steps add up.
        """
        jump = time.time() - time.monotonic() - self.offset
        if abs(jump) < JUMP_SECONDS_MIN:
            return 0.0
        self.offset += jump
        return jump


class AddressWatch:
    """Decides when a host switches to a new address. Only an auto-detected address is ever replaced."""

    def __init__(self) -> None:
        self.earlier: set[str] = set()
        self.candidate: str | None = None
        self.since = 0.0

    def new_address(self, config: Config, now: float) -> str | None:
        """The address to move to, once it has been stable for long enough. `now` is in monotonic seconds."""
        candidate = self._candidate(config)
        if candidate != self.candidate:
            self.candidate, self.since = candidate, now
        if candidate is None or now - self.since < ADDRESS_STABLE_SECONDS:
            return None
        self.candidate = None
        self.earlier.add(config.node_ip)
        return candidate

    def _candidate(self, config: Config) -> str | None:
        if not config.node_ip_detected:
            return None
        if address.is_loopback(config.node_ip) or not address.is_local(config.node_ip):
            return startup.detected_address(config)
        # If an earlier address is available again, switch back, because the other hosts know this host by that address.
        if any(address.is_local(each) for each in self.earlier - {config.node_ip}):
            detected = startup.detected_address(config)
            return detected if detected != config.node_ip and detected in self.earlier else None
        return None


def save_new_address(config: Config, node_ip: str) -> Config:
    """Save the settings with a new address. The roles get new certificates after they restart. Raises Refusal,
    OSError."""
    current = with_saved_values(config, saved_settings(config.data_dir))
    moved = validate(dataclasses.replace(current, node_ip=node_ip))
    with lock_directory(config.paths.data_dir):
        forget_previous_address(moved)
        moved.save()
    return moved
