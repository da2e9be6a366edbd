"""Says how the outcome of a release falls short of what was expected. It shares no code with knarr."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field

from tests.chaos.releases.causes import Expected
from tests.chaos.verdicts.judge import Observation

OUTAGE_SECONDS_MAX = 15.0


@dataclass
class Result:
    """during: what the clients saw from the command's start until its last pod had gone.
    afterwards: one more write at each entrance and node, and the list of all records.
    needed_undo: whether the tester had to run the `knarr undo` that the command printed.
    changed: the workloads and routes that are not as before.
    serving: the releases that answer at the end. wanted: the one that should.
    error: why the trial itself has failed."""

    name: str
    way: str
    expected: Expected
    clue: str = ""
    output: str = ""
    code: int | None = None
    seconds: float = 0.0
    during: Observation = field(default_factory=Observation)
    afterwards: Observation = field(default_factory=Observation)
    has_stopped_database: bool = False
    needed_undo: bool = False
    changed: list[str] = field(default_factory=list)
    serving: set[str] = field(default_factory=set)
    wanted: str = ""
    transcript: list[str] = field(default_factory=list)
    error: str = ""

    @property
    def outage_seconds(self) -> float:
        """From the first failed request to the end of the last one, whatever has worked between them."""
        failures = self.during.failures
        return max(each.ended_at for each in failures) - min(each.sent_at for each in failures) if failures else 0.0

    @property
    def faults(self) -> list[str]:
        return [self.error] if self.error else [*self._faults_of_command(), *self._faults_of_service()]

    def _faults_of_command(self) -> Iterator[str]:
        is_good = self.expected is Expected.RELEASED
        if self.code != (0 if is_good else 1):
            yield f"the command exited with {self.code}"
        if not re.search(self.clue, self.output):
            yield f"the command did not say `{self.clue}`"
        if self.changed and not is_good:
            yield f"not taken back: {', '.join(self.changed)}"
        if self.needed_undo and self.expected is not Expected.DATABASE_UNDONE:
            yield "it did not go back by itself"
        if self.serving != {self.wanted}:
            yield f"{sorted(self.serving)} serve instead of the release {self.wanted}"

    def _faults_of_service(self) -> Iterator[str]:
        expected, failures = self.expected, self.during.failures
        if not self.during.request_count:
            yield "no request was sent"
        if failures and expected in (Expected.UNNOTICED, Expected.RELEASED):
            yield f"{len(failures)} requests failed"
        elif self.outage_seconds > OUTAGE_SECONDS_MAX and expected is not Expected.DATABASE_UNDONE:
            yield f"requests failed for {self.outage_seconds:.1f} s"
        if self.has_stopped_database and expected not in (Expected.DATABASE_BACK_SOON, Expected.DATABASE_UNDONE):
            yield "the database was stopped"
        yield from (f"it still fails: {each}" for each in self.afterwards.failures)
        yield from (f"{count} records are lost" for count, _ in self.afterwards.losses[:1])


def describe(result: Result, *, is_verbose: bool = False) -> str:
    seen, faults = result.during, result.faults
    line = f"{'FAILED' if faults else 'ok':6} {result.name:25} {result.way:8} exit {result.code} after "
    line += f"{result.seconds:3.0f} s; {len(seen.failures)} of {seen.request_count} requests failed"
    lines = [line + (f", for {result.outage_seconds:.1f} s" if seen.failures else "")]
    if faults or is_verbose:
        lines += [f"    {each}" for each in result.transcript]
        lines += [f"    # failed: {each}" for each in seen.failures[:3] + seen.failures[3:][-1:]]
    if faults:
        lines.append(f"    # expected: {result.expected.value}")
        lines.append(f"error: {result.name} with {result.way}: {'; '.join(faults)}")
    return "\n".join(lines)
