"""`Eraser`: removes the earlier versions of erased objects from all files of one master."""

import logging
import threading
import time
from functools import partial
from pathlib import Path
from typing import Final

from knarr import _core
from knarr.apiserver import store_copies
from knarr.kits.system.paths import write_atomic

log = logging.getLogger("knarr.apiserver")

#: This file has the revision of the last request that was carried out. It lies among the history's files, so that it
#: is moved aside with them when the store is replaced.
_DONE_FILE: Final = "erased"
_RETRY_SECONDS: Final = 60.0


class Eraser:
    """Carries out the erasure requests in the store. directory: that of the history."""

    def __init__(self, store: _core.Store, history: _core.History, directory: Path) -> None:
        self._store = store
        self._history = history
        self._data_dir = directory.parent
        self._done_file = directory / _DONE_FILE
        self._done: str | None = None  # the content of that file, once it was read
        self._retry_at = 0.0
        self._lock = threading.Lock()
        self._stopped = threading.Event()

    def look(self) -> None:
        """Start on the requests that came while this master was away. Call this every few seconds."""
        if self._lock.locked() or time.monotonic() < self._retry_at:
            return
        if self._is_due(self._history.newest_erasure()) and self._store.standing()["serves"]:
            threading.Thread(target=self._finish_in_background, name="knarr-eraser").start()

    def stop(self) -> None:
        """Wait for the current step. The next start continues."""
        with self._lock:
            self._stopped.set()

    def finish(self) -> None:
        """Carry out all requests that this master has. Raises OSError."""
        with self._lock:
            if self._stopped.is_set():
                raise OSError("the server is stopping")
            revision = self._history.newest_erasure()
            if not self._is_due(revision):
                return
            self._history.finish_erasures()
            time.sleep(store_copies.COMPACTION_GRACE_SECONDS)
            self._store.purge(revision)
            store_copies.edit_old_histories(self._data_dir, partial(_core.History.erase_in, self._store))
            with store_copies.pausing_backups(self._data_dir) as is_paused:
                if is_paused:  # Otherwise the running backup deletes the leftovers.
                    store_copies.delete_leftovers(self._data_dir)
            write_atomic(self._done_file, str(revision).encode(), 0o600)
            self._done = str(revision)

    def _is_due(self, revision: int) -> bool:
        if revision and self._done is None:
            try:
                self._done = self._done_file.read_text(errors="replace")
            except OSError:
                self._done = ""  # Repeating the work does no harm.
        return bool(revision) and self._done != str(revision)

    def _finish_in_background(self) -> None:
        try:
            self.finish()
        except OSError as error:
            self._retry_at = time.monotonic() + _RETRY_SECONDS
            log.warning("erased versions are still on this master's disk", extra={"error": str(error)})
