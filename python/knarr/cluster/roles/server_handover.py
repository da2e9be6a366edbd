"""Before a planned stop, a master hands its leadership and then its nodes to other masters. It serves meanwhile."""

import logging
import os
import signal
import threading
import time
from contextlib import suppress
from pathlib import Path

from knarr import _core
from knarr.cluster.supervision import handover
from knarr.cluster.supervision.processes import STOP_SECONDS_MAX

ELECTION_SECONDS_MAX = 3.0
POLL_SECONDS = 0.05
REPORT_SECONDS = 2.0
log = logging.getLogger(__name__)


class ServerHandover:
    """Hands over when the supervisor asks for it. `stop` is the event that ends the server."""

    def __init__(self, store: _core.Store, gateway: _core.Gateway, marker: Path, stop: threading.Event) -> None:
        self._store, self._gateway, self._marker, self._stop = store, gateway, marker, stop

    def listen(self) -> None:
        """Accept the supervisor's signal from now on. Call it on the main thread."""
        signal.signal(handover.SIGNAL, lambda _number, _frame: threading.Thread(target=self.run).start())
        with suppress(OSError):  # With a full disk, the server stops without a hand-over.
            self._marker.write_bytes(b"%d" % os.getpid())

    def run(self) -> None:
        try:
            if self._has_other_masters():
                self._hand_over_leadership()
                self._hand_over_nodes()
        finally:
            with suppress(OSError):
                self._marker.unlink()
        # A hand-over cannot be undone, so stop even if the supervisor was killed before it could stop this server. The
        # next supervisor then starts a new server.
        self._stop.wait(sum(STOP_SECONDS_MAX.values()))
        self._stop.set()

    def _has_other_masters(self) -> bool:
        own = self._store.standing()["member"]
        return any(each["id"] != own and each["voter"] and each["heard"] for each in self._store.members()[1])

    def _hand_over_leadership(self) -> None:
        if self._store.standing()["leads"]:
            self._report("passing the leadership to another master")
        self._store.step_down()
        end = time.monotonic() + ELECTION_SECONDS_MAX
        while self._store.standing()["leads"] and time.monotonic() < end and self._pause():
            pass

    def _hand_over_nodes(self) -> None:
        if nodes := self._gateway.hand_over():
            log.info("handing nodes over to the other masters", extra={"nodes": nodes})
            self._report(f"handing {nodes} nodes over to the other masters")
            reported_at = time.monotonic()
            while (left := self._gateway.hand_over()) and self._has_other_masters() and self._pause():
                if time.monotonic() - reported_at >= REPORT_SECONDS:
                    reported_at = time.monotonic()
                    self._report(f"nodes left to hand over: {left} of {max(left, nodes)}")

    def _report(self, text: str) -> None:
        with suppress(OSError), self._marker.open("a") as file:
            file.write(f"\n{text}")

    def _pause(self) -> bool:
        """Show the supervisor that the hand-over continues, and sleep. Returns False if the server must stop now."""
        with suppress(OSError):
            os.utime(self._marker)
        return not self._stop.wait(POLL_SECONDS)
