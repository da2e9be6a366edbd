"""The runs of all parts in this checkout, and the table that shows them."""

import json
import os
import threading
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from enum import StrEnum
from pathlib import Path

COMMIT_DIGITS = 8


class Result(StrEnum):
    PASSED = "passed"
    FAILED = "FAILED"
    NOTHING_TESTED = "NOTHING TESTED"
    SKIPPED = "SKIPPED"
    CHECKOUT_CHANGED = "CHECKOUT CHANGED"
    UNFINISHED = "unfinished"  # recorded before a part starts, so it is what a kill leaves
    REQUESTED = "to be repeated"


@dataclass(frozen=True)
class Run:
    """seconds: None if the part has not run to an end. log: a path in the gate's directory, or "".
    began: a Unix time.
    """

    part: str
    commit: str
    result: Result
    seconds: float | None = None
    log: str = ""
    skipped_test_count: int = 0
    began: float = 0.0


def elapsed_seconds(runs: Sequence[Run]) -> float:
    """The time during which at least one of the runs was under way."""
    total = covered_until = 0.0
    for run in sorted(runs, key=lambda run: run.began):
        end = max(covered_until, run.began + (run.seconds or 0))
        total += end - max(covered_until, run.began)
        covered_until = end
    return total


class Journal:
    """Only a part's latest run counts. The earlier ones stay, so that a repetition hides no failure."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()  # A part in the background has its own thread.
        stored = json.loads(path.read_bytes()) if path.exists() else []
        self._runs = [Run(**each | {"result": Result(each["result"])}) for each in stored]

    def runs_of(self, part: str) -> list[Run]:
        return [run for run in self._runs if run.part == part]

    def latest(self, part: str) -> Run | None:
        return next(reversed(self.runs_of(part)), None)

    def passed_on(self, part: str) -> str:
        """The commit of the part's latest run if that passed, or else ""."""
        run = self.latest(part)
        return run.commit if run and run.result is Result.PASSED else ""

    def add(self, *runs: Run) -> None:
        with self._lock:
            self._runs += runs
            self._save()

    def replace(self, old: Run, new: Run) -> None:
        with self._lock:
            self._runs[self._runs.index(old)] = new
            self._save()

    def _save(self) -> None:
        temporary = self._path.with_suffix(".new")
        with temporary.open("w") as file:
            json.dump([asdict(run) for run in self._runs], file, indent=1)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(self._path)

    def table(self, parts: Sequence[str], commit: str) -> str:
        """In Markdown. commit: the one that is judged."""
        rows = [["part", "result", "commit", "minutes"], ["---", "---", "---", "---:"]]
        for part in parts:
            if (run := self.latest(part)) is None:
                rows.append([part, "not run", "", ""])
                continue
            minutes = "" if run.seconds is None else f"{run.seconds / 60:.1f}"
            rows.append([part, self._describe(run, commit), run.commit[:COMMIT_DIGITS], minutes])
        total_seconds = elapsed_seconds([run for part in parts if (run := self.latest(part))])
        rows.append(["together", "", "", f"{total_seconds / 60:.1f}"])
        return "\n".join(f"| {' | '.join(row)} |" for row in rows)

    def _describe(self, run: Run, commit: str) -> str:
        notes = [run.result.value if run.commit == commit else f"{run.result} on an earlier commit"]
        if run.skipped_test_count:
            notes.append(f"skipped tests: {run.skipped_test_count}")
        earlier = [each for each in self.runs_of(run.part)[:-1] if each.commit == run.commit]
        if failure_count := sum(each.result is Result.FAILED for each in earlier):
            notes.append(f"failed runs before: {failure_count}")
        return "; ".join(notes)
