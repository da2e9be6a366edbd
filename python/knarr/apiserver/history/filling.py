"""`Filler`: copies what a master's history lacks from the other masters.

The missing ranges are the history's gaps and the time before the history began. In one round, every other master is
asked for all these ranges. A new round starts when a new range is missing, or when the set of masters changes.

Rounds also repeat, with a growing delay, while a master has not answered or a gap remains. Asking again helps, because
the other master may still be copying. Also, a master's history ends at its last recorded change. If only heartbeats
have followed that change, the master can supply the range only after the next recorded change.
"""

import logging
import threading
import time
from collections.abc import Callable
from typing import Final, NamedTuple

from knarr.kits.objects import Object
from knarr.kits.ticks import until_tick
lazy from knarr import _core

log = logging.getLogger("knarr.apiserver")

# The time between two checks for gaps doubles from this minimum up to the maximum. Most gaps appear right after the
# start.
LOOK_SECONDS_MIN: Final = 0.25
LOOK_SECONDS_MAX: Final = 10.0
RETRY_SECONDS_MIN: Final = 1.0
RETRY_SECONDS_MAX: Final = 600.0
WARNING_SECONDS: Final = 60.0  # A master that fails for about this long is logged, once.


class Retry(NamedTuple):
    due: float = 0.0
    delay: float = RETRY_SECONDS_MIN  # The delay after the next failure.

    def postponed(self, now: float) -> Retry:
        return Retry(now + self.delay, min(2 * self.delay, RETRY_SECONDS_MAX))


class Range(NamedTuple):
    """The revisions above `after`, up to and including `upto`."""

    after: int
    upto: int


Fetch = Callable[[str, Range], bytes]
"""Gets the oldest piece of a range from the master at an address; empty if it has none. Raises OSError."""


def gaps_of(state: Object) -> list[Range]:
    """The gaps, newest first.

    Gaps that concern only one namespace are left out, because those changes were dropped to stay within the size limit.
    """
    return sorted((Range(gap["after"], gap["upto"]) for gap in state["gaps"] if gap["namespace"] is None), reverse=True)


def earlier_range(state: Object) -> Range | None:
    """The revisions before the history begins. None if there are none, or if the history has no room for them."""
    begins = state["begins"]
    has_room = state["bytes"] < state["bytesMax"] // 2
    return Range(0, begins["revision"]) if begins["revision"] and has_room else None


class Filler:
    """Copies the missing ranges in a background thread. peers: returns the API addresses of the other masters."""

    def __init__(
        self,
        history: _core.History,
        peers: Callable[[], list[str]],
        fetch: Fetch,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._history = history
        self._peers = peers
        self._fetch = fetch
        self._clock = clock
        self._known_peers: set[str] = set()
        self._known_gaps: set[int] = set()  # The last revision of each missing range.
        self._unanswered: dict[str, Retry] = {}
        self._next_round = Retry()  # The retry for the gaps that remain.
        self._filling = threading.Lock()
        self._stopped = threading.Event()
        self.is_copying = False

    def start(self) -> None:
        # A daemon thread, so that a request to an unresponsive master cannot delay the server's exit.
        threading.Thread(target=self._run, name="knarr-filling", daemon=True).start()

    def stop(self) -> None:
        """Stop filling. No piece is added once this has returned."""
        with self._filling:
            self._stopped.set()

    def _run(self) -> None:
        seconds = LOOK_SECONDS_MIN
        while not self._stopped.is_set():
            try:
                self.run_round(self.due_peers())
            except BaseException as error:  # noqa: BLE001 - a panic in the core is no Exception; the thread must go on
                seconds = RETRY_SECONDS_MAX
                if not self._stopped.is_set():
                    log.warning("could not complete the history", extra={"error": str(error)})
            self._stopped.wait(until_tick(seconds))
            seconds = min(2 * seconds, LOOK_SECONDS_MAX)

    def due_peers(self) -> list[str]:
        """The masters to ask now."""
        peers = set(self._peers())
        if not peers:
            self._known_peers = peers
            return []
        state = self._history.state()
        if state["problem"]:
            return []
        # Track the history's beginning like a gap, because it moves forward when a new master's store catches up.
        gaps = {state["begins"]["revision"], *(gap.upto for gap in gaps_of(state))}
        now = self._clock()
        has_changed = peers != self._known_peers or not gaps <= self._known_gaps
        if has_changed:
            self._next_round = Retry()
        if has_changed or (gaps_of(state) and self._next_round.due <= now):
            self._next_round = self._next_round.postponed(now)
            self._unanswered = {peer: self._unanswered.get(peer, Retry()) for peer in peers}
        self._known_peers = peers
        self._known_gaps = gaps
        return sorted(peer for peer, retry in self._unanswered.items() if retry.due <= now)

    def run_round(self, peers: list[str]) -> None:
        for peer in peers:
            try:
                self._copy_from(peer)
                del self._unanswered[peer]
            except (OSError, ValueError) as error:
                retry = self._unanswered[peer]
                self._unanswered[peer] = retry.postponed(self._clock())
                if retry.delay < WARNING_SECONDS <= 2 * retry.delay:
                    log.warning("could not copy history from a master", extra={"master": peer, "error": str(error)})
        self.is_copying = False

    def _copy_from(self, peer: str) -> None:
        if earlier := earlier_range(self._history.state()):
            self._copy_piece(peer, earlier)  # The peer sends its oldest piece. The rest of the range becomes a gap.
        asked: set[Range] = set()
        while gap := next((each for each in gaps_of(self._history.state()) if each not in asked), None):
            asked.add(gap)
            self._copy_piece(peer, gap)

    def _copy_piece(self, peer: str, missing: Range) -> None:
        piece = b"" if self._stopped.is_set() else self._fetch(peer, missing)
        with self._filling:
            while piece and not self._stopped.is_set() and self._history.fill(piece):  # A piece may cover several gaps.
                self.is_copying = True
