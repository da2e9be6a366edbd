"""The steps of a scenario, and the rules by which it passes.

A broken rule is noted in `problems`, and the scenario goes on, so that one long run shows all of them.
"""

import json
import threading
import time
from collections.abc import Callable, Collection
from typing import Any

from tests.manual.faults.mocks import Message
from tests.manual.faults.site import Fault, Sample, Site
from tests.support.polling import eventually

NAMED_SECONDS_MAX = 180
# These deadlines only end a scenario that would hang. A node keeps a pressure for five minutes after its end.
MESSAGE_SECONDS_MAX = 360
RECOVERY_SECONDS_MAX = 480
# A notifier sends what two checks in a row have found. So a wrong message would come within this time.
QUIET_SECONDS = 150
# Set when pytest ends early, so that the scenarios stop and their clusters are removed.
interrupted = threading.Event()


class Trial:
    """name: the scenario's namespace in a shared cluster. neighbours: those of the others there. What names only a
    neighbour is ignored."""

    def __init__(self, name: str, site: Site, neighbours: Collection[str] = ()) -> None:
        self.name = name
        self.site = site
        self.problems: list[str] = []
        self.seconds: dict[str, float] = {}
        self._neighbours = neighbours
        self._created = time.monotonic()
        self._began = self._created
        self._steps: list[tuple[float, str]] = []

    def begin(self) -> None:
        """The set-up is complete. Waits for a clean verdict."""
        ready = time.monotonic()
        clean = self._await_sample(lambda: self._first_clean(ready), RECOVERY_SECONDS_MAX)
        assert clean, "the verdict is not clean before the fault"
        self._began = self._note("begin")
        self.site.is_resting = False
        self._expect_messages(0, "during the set-up")

    def expect_fault(
        self, reason: str, kind: str, *names: str, harm: Callable[[], Any] | None = None, counts_after: float = 0
    ) -> None:
        """The fault has just been caused. names: its object has one of them.
        harm: whether users are harmed now. counts_after: the seconds for which the state is no fault yet."""
        caused = self._note("caused") + counts_after

        def is_expected(fault: Fault) -> bool:
            where = fault["object"]
            return (fault["reason"], where["kind"]) == (reason, kind) and (not names or where["name"] in names)

        def first_naming() -> Sample | None:
            return next((each for each in self._samples(self._began) if any(map(is_expected, each.faults))), None)

        if harm:
            eventually(harm, step=3)
        if named := self._await_sample(first_naming, counts_after + MESSAGE_SECONDS_MAX):
            self.seconds["named"] = named.ended - caused
            self._require(named.code == 1, f"the exit code with the fault is {named.code}")
            self._require(self.seconds["named"] <= NAMED_SECONDS_MAX, f"named only after {self.seconds['named']:.0f} s")
        else:
            self.problems.append(f"{reason} of {kind} {' or '.join(names)} was not named")
        if messages := self._await(self._messages, caused + MESSAGE_SECONDS_MAX - time.monotonic()):
            self.seconds["message"] = messages[0].time - caused
            self.pause(messages[0].time + QUIET_SECONDS - time.monotonic())
            self._require(f"FAULT {reason}:" in self._own_lines(messages[0]), f"the message does not name {reason}")
        self._expect_messages(1, "before the cure")
        self._note("curing")

    def expect_end(self, works: Callable[[], Any] | None = None) -> None:
        """The fault has just been cured. works: whether the harm is over."""
        cured = self._note("cured")
        curing = self._steps[-2][0]
        if works:
            eventually(works, RECOVERY_SECONDS_MAX, step=3)
        if not (clean := self._await_sample(lambda: self._first_clean(cured), RECOVERY_SECONDS_MAX)):
            self.problems.append("the verdict is not clean after the cure")
            return
        self.seconds["clean"] = clean.ended - cured
        if messages := self._await(lambda: self._messages(curing), MESSAGE_SECONDS_MAX):
            self.seconds["end message"] = messages[0].time - cured
            self.pause(messages[0].time + QUIET_SECONDS - time.monotonic())
            self._expect_clean_since(messages[0].time)
            lines = self._own_lines(messages[0])
            self._require("RESOLVED" in lines and "FAULT" not in lines, "the message after the cure is not an end")
        self._expect_messages(1, "after the cure", curing)

    def expect_healing(self, works: Callable[[], Any]) -> None:
        """A fault has just been caused that knarr repairs by itself."""
        caused = self._note("caused")
        eventually(works, step=3)
        self.seconds["healed"] = time.monotonic() - caused
        self.pause(QUIET_SECONDS)
        self._expect_clean_since(time.monotonic() - QUIET_SECONDS / 2)
        self._expect_messages(0, "for a fault that healed")

    def expect_silence(self) -> None:
        """All that happened since `begin` was healthy, and so is the present state."""
        self._note("reached")
        self.pause(QUIET_SECONDS)
        self._expect_clean_since(self._began)
        self._expect_messages(0, "in a healthy state")

    def pause(self, seconds: float) -> None:
        assert not interrupted.wait(max(0, seconds)), "interrupted"

    def timeline(self) -> str:
        """The steps, the messages, and each change of the verdict."""
        events = [*self._steps]
        events += [(each.time, f"message from {each.sender}:\n{each.text}") for each in self._messages()]
        last = None
        for sample in self._samples(0):
            state = self._is_clean(sample), [(each["reason"], each["object"]) for each in sample.faults]
            if state != last:
                events.append((sample.ended, "clean" if state[0] else _describe(sample)))
            last = state
        lines = (f"{when - self._created:4.0f} s  {text}" for when, text in sorted(events))
        return "\n".join(line.replace("\n", "\n          ") for line in lines)

    def _note(self, step: str) -> float:
        self._steps.append((now := time.monotonic(), step))
        return now

    def _require(self, holds: bool, problem: str) -> None:
        if not holds:
            self.problems.append(problem)

    def _await(self, find: Callable[[], Any], seconds: float) -> Any:
        """The first true result, or the last false one."""
        end = time.monotonic() + seconds
        while not (found := find()) and time.monotonic() < end:
            self.pause(1)
        return found

    def _await_sample(self, find: Callable[[], Sample | None], seconds: float) -> Sample | None:
        self.site.is_resting = False
        found = self._await(find, seconds)
        self.site.is_resting = not self._neighbours
        return found

    def _is_own(self, text: str) -> bool:
        return self.name in text or not any(each in text for each in self._neighbours)

    def _own_lines(self, message: Message) -> str:
        """One message can have the news of several scenarios."""
        return "\n".join(filter(self._is_own, message.text.splitlines()))

    def _messages(self, since: float = 0) -> list[Message]:
        return [each for each in self.site.receiver.messages if each.time >= since and self._is_own(each.text)]

    def _expect_messages(self, count: int, when: str, since: float = 0) -> None:
        found = len(self._messages(since))
        self._require(found == count, f"{found} messages {when}, instead of {count}")

    def _samples(self, since: float) -> list[Sample]:
        """The samples without the faults of neighbours, and without the exit code that only those explain."""
        samples = []
        for sample in self.site.samples[:]:
            if sample.began >= since:
                own = [each for each in sample.faults if self._is_own(json.dumps(each))]
                is_excused = bool(sample.faults) and not own and sample.code == 1
                samples.append(sample._replace(faults=own, code=0 if is_excused else sample.code))
        return samples

    def _is_clean(self, sample: Sample) -> bool:
        return sample.code == 0 and not sample.faults and not sample.unchecked

    def _first_clean(self, since: float) -> Sample | None:
        return next(filter(self._is_clean, self._samples(since)), None)

    def _expect_clean_since(self, since: float) -> None:
        samples = self._samples(since)
        alarms = [each for each in samples if not self._is_clean(each)]
        self._require(bool(samples), "no verdict was taken")
        self._require(not alarms, f"{len(alarms)} of {len(samples)} verdicts are false alarms")


def _describe(sample: Sample) -> str:
    lines = [f"exit code {sample.code}"]
    for fault in sample.faults:
        lines.append(f"{fault['reason']} of {fault['object']['kind']} {fault['object']['name']}: {fault['message']}")
    return "\n".join([*lines, *(f"not checked: {each}" for each in sample.unchecked)])
