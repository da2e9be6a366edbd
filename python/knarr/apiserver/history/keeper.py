"""`HistoryKeeper`: starts and stops a master's history as the cluster's settings say."""

import functools
import logging
import threading
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from knarr import _core
from knarr.apiserver.history.eraser import Eraser
from knarr.apiserver.history.options import DETAILS_SECONDS, HistoryOptions
from knarr.conventions.history import HISTORY_OFF
from knarr.errors import BadRequest
from knarr.kits.objects import Object
from knarr.kits.prometheus import gauge, render_text
from knarr.kits.system.paths import make_directory
from knarr.kits.system.presence import glob, is_dir
lazy from knarr.apiserver.history.coverage import describe_coverage
lazy from knarr.apiserver.history.filling import Filler
lazy from knarr.apiserver.history.peers import fetch_piece

log = logging.getLogger("knarr.apiserver")

PART: Final = "history"  # The history's name in the setting `disable`.
_REPLACED: Final = "replaced"  # Old histories are moved to this directory, next to the history's directory.


class HistoryKeeper:
    """Owns the core's recorder. Without `options`, the server keeps no history, whatever the settings say.

    peers: returns the API addresses of the other masters.
    """

    def __init__(
        self,
        store: _core.Store,
        machinery: _core.Machinery,
        options: HistoryOptions | None,
        pki_dir: str,
        peers: Callable[[], list[str]],
    ) -> None:
        self._store = store
        self._machinery = machinery
        self._options = options
        self._pki_dir = pki_dir
        self._peers = peers
        self._history: _core.History | None = None
        self._filler: Filler | None = None  # Created once there are other masters.
        self._eraser: Eraser | None = None
        self._move_problem = ""
        self._is_stopped = False
        self._lock = threading.Lock()

    def switch(self, is_on: bool) -> None:
        """Turn recording on or off. Turning it off also moves the recorded files aside."""
        options = self._options
        with self._lock:
            if options is None or self._is_stopped:
                return
            if not is_on:
                self._stop_recording()
                self._set_aside(Path(options.directory))
            elif self._history is None:
                self._move_problem = ""
                self._history = _core.History(
                    self._store,
                    self._machinery,
                    options.directory,
                    bytes_max=options.bytes_max,
                    keep_seconds=options.keep_seconds,
                    recent_seconds=min(options.keep_seconds, DETAILS_SECONDS),
                )
                self._eraser = Eraser(self._store, self._history, Path(options.directory))

    def stop(self) -> None:
        """Write what is pending. Call this before the store is closed."""
        with self._lock:
            self._is_stopped = True
            self._stop_recording()

    def require(self) -> _core.History:
        """The running history. Raises StatusError (400) if there is none."""
        if (history := self._history) is None:
            why = "on this server" if self._options is None else "in this cluster: see the setting `disable`"
            raise BadRequest(f"history is off {why}", {"causes": [{"reason": HISTORY_OFF}]})
        return history

    def finish_erasures(self) -> None:
        """Remove the erased versions from all files of this master. Raises OSError."""
        if (eraser := self._eraser) is None:
            raise OSError("the history was switched off")
        eraser.finish()

    def look(self) -> None:
        """Start the work that is due: erasing, and copying from the other masters. Call this every few seconds."""
        if eraser := self._eraser:
            eraser.look()
        if self._history is None or self._filler is not None or not self._peers():
            return
        with self._lock:
            if self._history is not None and self._options is not None:
                fetch = functools.partial(fetch_piece, self._store, self._pki_dir, self._options.keep_seconds)
                self._filler = Filler(self._history, self._peers, fetch)
                self._filler.start()

    def status(self) -> Object:
        """The state of the history, as `knarr status` reports it."""
        history, filler = self._history, self._filler
        if history is None:
            return {"enabled": False, "problem": self._move_problem, "setAside": self._earlier_histories()}
        state = history.state()
        return {
            "enabled": True,
            "problem": state["problem"],
            "bytes": state["bytes"],
            "bytesMax": state["bytesMax"],
            "copying": filler is not None and filler.is_copying,
            **describe_coverage(state, state["gaps"]),
        }

    def metrics(self) -> str:
        if (history := self._history) is None:
            return ""
        state = history.state()
        families = [
            gauge("knarr_history_bytes", "The size of this master's history.", state["bytes"]),
            gauge("knarr_history_limit_bytes", "Its limit, the setting history-size.", state["bytesMax"]),
            gauge("knarr_history_gaps", "Periods whose changes this master's history lacks.", len(state["gaps"])),
            gauge("knarr_history_writable", "Whether this master can write its history.", int(not state["problem"])),
        ]
        return render_text(families)

    def _stop_recording(self) -> None:
        history, self._history = self._history, None
        filler, self._filler = self._filler, None
        eraser, self._eraser = self._eraser, None
        if filler is not None:
            filler.stop()
        if eraser is not None:
            eraser.stop()
        if history is not None:
            history.stop()

    def _set_aside(self, directory: Path) -> None:
        self._move_problem = ""
        try:
            _move_history(directory)
        except OSError as error:
            self._move_problem = f"{directory} cannot be moved to {_REPLACED}: {error.strerror}"
            log.warning("the history could not be set aside", extra={"error": str(error)})

    def _earlier_histories(self) -> list[str]:
        if self._options is None:
            return []
        return sorted(map(str, glob(Path(self._options.directory).with_name(_REPLACED), f"{PART}-*")))


def _move_history(directory: Path) -> None:
    """Move a history's files to `replaced/history-TIME`. `directory` itself stays if it is a mount or a link.

    Files are only renamed, because a copy from another disk could fill the store's disk. Raises OSError.
    """
    if not is_dir(directory):
        return
    if entries := [each for each in directory.iterdir() if each.name != "lost+found"]:
        target = directory.with_name(_REPLACED) / f"{PART}-{datetime.now(UTC):%Y%m%dT%H%M%S.%fZ}"
        make_directory(target.parent, 0o700)
        make_directory(target, 0o700)
        try:
            for entry in entries:
                entry.rename(target / entry.name)
        finally:
            with suppress(OSError):  # rmdir removes the target only if nothing could be moved into it.
                target.rmdir()
        log.warning("the history is off, and its files are set aside", extra={"directory": str(target)})
    with suppress(OSError):
        directory.rmdir()
