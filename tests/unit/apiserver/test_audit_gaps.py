"""Goal: the audit log says where it lacks events. Method: backends that write a file; a kill is a backend that is
never stopped."""

import json
import os

from knarr.apiserver.audit.backend import Backend
from knarr.apiserver.audit.gaps import GAP_PATH, GapRecord
from knarr.apiserver.audit.log_file import LogFile


def run(folder, lost=0, log="audit.log"):
    """Start and stop a backend. Returns its gap from before the start, and the events in the file."""
    backend = Backend("log", LogFile(folder / log, 1 << 20), folder)
    backend.queue.lose(lost)
    backend.start()
    backend.stop()
    lines = (folder / log).read_text().splitlines() if (folder / log).is_file() else []
    return backend.status()["gapBeforeStart"], list(map(json.loads, lines))


def test_an_orderly_restart_leaves_no_gap(tmp_path):
    assert run(tmp_path) == run(tmp_path) == (None, [])


def test_the_start_after_a_kill_records_one_gap_from_the_last_delivery_on(tmp_path):
    GapRecord(tmp_path / "audit-log").start()
    os.utime(tmp_path / "audit-log", (0, 86400))
    gap, [event] = run(tmp_path)
    assert gap["since"] == event["requestReceivedTimestamp"] == "1970-01-02T00:00:00.000000Z"
    assert (event["requestURI"], event["annotations"]) == (GAP_PATH, {"knarr.dev/lost-events": "unknown"})
    assert run(tmp_path) == (None, [event])


def test_a_gap_names_the_number_of_events_that_did_not_fit(tmp_path):
    _, [event] = run(tmp_path, lost=3)
    assert event["annotations"] == {"knarr.dev/lost-events": "3"}


def test_a_gap_that_could_not_be_recorded_is_recorded_at_the_next_start(tmp_path):
    (tmp_path / "directory").mkdir()
    run(tmp_path, lost=3, log="directory")
    gap, [event] = run(tmp_path)
    assert gap and event["requestURI"] == GAP_PATH
