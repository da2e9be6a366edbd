"""Finishes an upgrade once all masters have run the new release for three days.

The leader adds up the time by its monotonic clock. So a wrong date cannot shorten the countdown, and the time while the
cluster is off does not count. The leader saves the sum in steps, so a restart or a change of leader loses only the
current step.

The countdown restarts after a master is downgraded. Usually the other masters see the downgrade. Otherwise the
downgraded master detects it when the new release runs again: the older release has dropped the installation's id from
the group record. Releases up to 0.3 have no group record. For them, a skipped Raft term reveals the downgrade, because
each start of a single master uses up a term.
"""

import logging
from copy import deepcopy
from typing import Final

from knarr import _core
from knarr.apiserver import upgrade
from knarr.apiserver.local import Local
from knarr.errors import StatusError

STEP_SECONDS: Final = 600
log = logging.getLogger(__name__)


class UpgradeCountdown:
    """One master's part in the countdown. `installation` is the id in its group record."""

    def __init__(self, store: _core.Store, local: Local, name: str, installation: str) -> None:
        self._store = store
        self._local = local
        self._name = name
        self._installation = installation
        self._step_began: float | None = None

    def advance(self, now: float) -> None:
        """Call this every few seconds, with the monotonic time."""
        if not upgrade.is_held(self._store):
            return
        try:
            self._advance(now)
        except StatusError as error:
            self._step_began = None
            if error.code not in (409, 503):  # Another master has written, or there is no leader.
                log.warning("the upgrade's countdown cannot advance", extra={"error": str(error)})

    def _advance(self, now: float) -> None:
        standing, state = self._store.standing(), upgrade.describe(self._store, self._local)
        if not standing["leads"] or state["olderMasters"] or state["absentMasters"]:
            self._step_began = None
        if not standing["serves"]:
            return
        stored, version = upgrade.read_countdown(self._local)
        if state["olderMasters"]:
            if version:
                upgrade.delete_countdown(self._local)
            return
        countdown = deepcopy(stored)
        has_missed_a_term = standing["alone"] and standing["term"] > stored.term + 1
        if has_missed_a_term or stored.installations.get(self._name, self._installation) != self._installation:
            countdown.seconds = 0
        countdown.installations[self._name] = self._installation
        if standing["leads"]:
            countdown.term = standing["term"]
        is_step_over = standing["leads"] and not state["absentMasters"] and self._end_step(now)
        countdown.seconds += STEP_SECONDS if is_step_over else 0
        if countdown != stored:
            upgrade.write_countdown(self._local, countdown, version)
        if is_step_over and countdown.seconds >= upgrade.HOLD_SECONDS:
            upgrade.finish(self._store, self._local)
            log.info("three days have passed: the upgrade is finished", extra={"featureLevel": countdown.level})

    def _end_step(self, now: float) -> bool:
        """Whether a whole step has passed. If the clock jumps ahead by several steps, only one step counts."""
        if self._step_began is None:
            self._step_began = now
        if now - self._step_began < STEP_SECONDS:
            return False
        self._step_began = now - (now - self._step_began) % STEP_SECONDS
        return True
