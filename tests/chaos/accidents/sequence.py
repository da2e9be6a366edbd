"""One seed's sequence: deploys an application, then runs three to eight accidents and cures, and judges each.

The seed decides each choice, but not the timing. So a repeated run takes the same steps as long as knarr does the same.
"""

import os
import re
import shlex
import signal
import time
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import NamedTuple

from tests.chaos.accidents import judge
from tests.chaos.accidents.accidents import HELM, MANIFESTS, OPERATOR, Accident, Accidents
from tests.chaos.accidents.api import Api
from tests.chaos.accidents.applications import CLAIMS, LINGER, Application
from tests.chaos.accidents.copies import Copies, Source
from tests.chaos.accidents.judge import Entry, State
from tests.chaos.accidents.mock_operator import running_operator
from tests.chaos.accidents.observer import Observer
from tests.chaos.accidents.site import MASTER, PARTS, WORKER, Site
from tests.chaos.accidents.terminal import Command, Outcome, started
from tests.support.clusters import KNARR
from tests.support.polling import eventually
from tests.support.programs import program

FULL_DISK, KILLED_PART = "full disk", "killed part"
HELM_PAUSE_SECONDS = 3.5  # A person's pause between two commands of Helm.
# Only these words of knarr count: they say that a command is a refusal, or announce a loss.
REFUSAL = "nothing was changed"
DELETION_NOTICE = "DATA:"
LOSS_NOTICE = "for good"
CONSENT = re.compile(r"--again|--accept-loss[ =]([\w/,@-]+)")
# On a full disk, knarr can announce what these delete. It cannot speak for Helm or an operator.
FORESEEABLE_LOSSES = ("delete namespace", "delete workload and claims", "delete claims", "scale workload", "prune")
Step = Callable[[], None]


class Violation(Exception):
    """A rule does not hold."""


class Setting(NamedTuple):
    """What a seed decides in advance. hazard: it would disturb other sequences, so this one must run by itself."""

    style: str
    hazard: str
    step_count: int

    @classmethod
    def of(cls, seed: int) -> Setting:
        random = Random(f"setting {seed}")
        (style,) = random.choices((MANIFESTS, HELM, OPERATOR), (5, 2, 3))
        (hazard,) = random.choices(("", FULL_DISK, KILLED_PART), (92, 4, 4))
        return cls(style, hazard, random.randint(3, 8))


@dataclass
class Result:
    """single_undos: the accident and the exit code of each undo that followed one accident of a healthy application."""

    seed: int
    steps: list[str] = field(default_factory=list)
    transcript: list[str] = field(default_factory=list)
    single_undos: list[tuple[str, int]] = field(default_factory=list)
    failure: str = ""


def run_sequence(site: Site, seed: int) -> Result:
    result = Result(seed)
    try:
        with ExitStack() as stack:
            sequence = Sequence(site, result, stack)
            try:
                sequence.run()
            except Violation as violation:
                result.failure = str(violation)
            except AssertionError as error:
                result.failure = f"stuck: {error}"
    except Exception:  # noqa: BLE001 - the other seeds must still run
        result.failure += f"\nthe tester failed: {traceback.format_exc()}"
    return result


def _undo_weight(entry: Entry) -> float:
    """Accidents that stand are the likeliest to be undone."""
    is_accident = not re.fullmatch(r"0: .*|\d+: (undo|move|restore)", entry.step)
    return 2 if is_accident and not entry.is_undone else 0.3


class Sequence:
    """stack: removes the application."""

    def __init__(self, site: Site, result: Result, stack: ExitStack) -> None:
        self._site = site
        self._result = result
        self._setting = Setting.of(result.seed)
        self._random = Random(result.seed)
        self._name = f"seed-{result.seed}"
        folder = site.folder / self._name
        (folder / "host").mkdir(parents=True)
        (folder / "kubeconfig").touch(0o600)
        (folder / "kubeconfig").write_text(site.kubeconfig_of(self._name))
        self._variables = {"KUBECONFIG": str(folder / "kubeconfig"), "HOME": str(folder)}
        when_scaled = self._random.choice(("Retain", "Delete"))
        when_deleted = self._random.choice(("Retain", "Retain", "Delete"))
        node = self._random.choice((MASTER, WORKER))
        self._application = Application(self._name, folder, when_scaled, when_deleted, node)
        result.transcript.append(f"on {node}, whenScaled: {when_scaled}, whenDeleted: {when_deleted}")

        self._api = stack.enter_context(closing(Api(site.master)))
        self._observer = Observer(site, self._application, self._api, self._setting.style == OPERATOR)
        self._copies = Copies(site, self._name, self._observer)
        self._accidents = Accidents(self._application, self._setting.style, self._random)
        if self._setting.style == OPERATOR:
            stack.enter_context(running_operator(site.master, self._application))
        stack.callback(self._remove)

        self._state = State()
        self._entries: list[Entry] = []
        self._newest_id = ""
        self._single_accident: Entry | None = None  # the last step, if it was an accident of a healthy application
        self._are_disks_full = False
        self._is_hazard_due = False
        self._helm_ended = 0.0
        self._is_deployed = False
        self._step_began = 0  # an index of the transcript

    def run(self) -> None:
        while not self._state.writer:
            self._cause(self._accidents.deployment(self._state))
        self._single_accident = None
        self._is_deployed = True
        hazard_step = self._random.randint(1, self._setting.step_count // 2) if self._setting.hazard else None
        while (count := len(self._result.steps)) < self._setting.step_count:
            if hazard_step is not None and count >= hazard_step:
                self._is_hazard_due = True
                hazard_step = None
            if self._is_hazard_due and self._setting.hazard == FULL_DISK and self._state.volumes:
                self._step_on_full_disks()
            else:
                self._choose()()
            self._require("no record is lost", self._copies.check())

    def _choose(self) -> Step:
        state, random = self._state, self._random
        sources = self._copies.sources()
        has_backup = any(each.kind == "backup" for each in sources)
        if self._setting.hazard == FULL_DISK and not self._result.steps:
            self._copies.add_ballast()
            return self._back_up
        choices: list[tuple[float, Step]] = []
        accidents = self._accidents.possible(state, eventually(self._observer.directories))
        if self._are_disks_full:
            accidents = [each for each in accidents if each.name in FORESEEABLE_LOSSES]
        (accident,) = random.choices(accidents, [each.weight for each in accidents])
        choices.append((3 if self._single_accident else 6, partial(self._cause, accident)))
        has_room_for_two = len(self._result.steps) + 2 <= self._setting.step_count
        if accident.stops_pod and state.writer and has_room_for_two and not self._is_hazard_due:
            choices.append((2, partial(self._cause_and_undo_at_once, accident)))
        if self._single_accident:
            choices.append((6, partial(self._undo, self._single_accident)))
        weights = [_undo_weight(each) for each in self._entries]
        choices.append((min(sum(weights), 4), partial(self._undo, random.choices(self._entries, weights)[0])))
        if state.volumes:
            choices.append((0 if self._are_disks_full else 0.5 if has_backup else 1.5, self._back_up))
            choices.append((3 if self._is_hazard_due else 0.7, self._move))
        if sources:
            choices.append((10 if self._is_hazard_due else 2.5, partial(self._restore, random.choice(sources))))
        return random.choices([step for _, step in choices], [weight for weight, _ in choices])[0]

    # Accidents

    def _cause(self, accident: Accident) -> None:
        start = self._begin(accident.name)
        outcome = self._run(*accident.words)
        self._state = self._settle(outcome)
        self._note_accident(accident, start, outcome)

    def _note_accident(self, accident: Accident, start: State, outcome: Outcome) -> Entry | None:
        # Helm may fail for what earlier accidents have done, such as an object that it does not own.
        is_excused = accident.words[0] == "helm" and self._entries
        assert outcome.code == 0 or is_excused or self._are_disks_full, "the accident's command failed"
        entry = self._note_entry(accident.name, start)
        is_healthy = start.writer and not any(each.is_doomed for each in start.volumes.values())
        if is_healthy and outcome.code == 0 and not self._are_disks_full:
            self._single_accident = entry
        return entry

    def _cause_and_undo_at_once(self, accident: Accident) -> None:
        """The undo plans while the pod is still stopping. The answer comes when the accident has run its course."""
        start = self._begin(accident.name)
        linger = self._application.folder / "host" / LINGER
        linger.touch()
        caused = self._run(*accident.words)
        entry_id = self._newest_entry_id()
        self._begin("undo with a slow answer")
        with self._start("knarr", "undo", entry_id, has_terminal=True) as command:
            command.await_output()
            linger.unlink()
            command.await_question()
            self._state = self._settle(caused)
            entry = self._note_accident(accident, start, caused)
            assert entry, f"the history has no entry for {accident.name}"
            outcome = self._finish(command)
        self._judge_undo(entry, outcome, is_single=entry is self._single_accident, is_disturbed=False)

    # Cures

    def _undo(self, entry: Entry) -> None:
        is_single = entry is self._single_accident
        self._begin(f"undo of {entry.step}")
        # It would wait in vain for a claim that a pod holds.
        is_doomed = any(each.is_doomed for each in self._state.volumes.values())
        words = ("knarr", "undo", entry.id, "--yes", f"--timeout={10 if is_doomed else 120}s")
        outcome, is_disturbed = self._run_cure(*words)
        if is_disturbed and outcome.code:
            outcome = self._run(*words)  # The manual says to run an interrupted undo again.
        self._judge_undo(entry, outcome, is_single=is_single and not is_disturbed, is_disturbed=is_disturbed)

    def _judge_undo(self, entry: Entry, outcome: Outcome, *, is_single: bool, is_disturbed: bool) -> None:
        start = self._state
        self._single_accident = None
        if is_single:
            self._result.single_undos.append((entry.step.partition(" ")[2], outcome.code))
        ledger = self._observer.ledger()
        self._state = end = self._settle(outcome, entry.before)
        if outcome.code == 0:
            is_announced = any(DELETION_NOTICE in each for each in self._step_transcript())
            self._require("exit code 0", judge.check_undo(entry, start, end, ledger, is_announced=is_announced))
        elif REFUSAL in outcome.output and not is_disturbed:
            self._require("a refusal changes nothing", judge.check_refusal(start, end))
        self._require("an undo does no harm", judge.check_any_undo(entry, start, end))
        entry.is_undone |= REFUSAL not in outcome.output
        if is_disturbed:  # Two runs make two entries, and the state between them is unknown.
            self._newest_id = self._newest_entry_id()
        self._note_entry("undo", start)

    def _back_up(self) -> None:
        start = self._begin("backup")
        self._copies.prepare_backup()
        claim = self._random.choice(sorted(start.volumes))
        outcome, _ = self._run_cure("knarr", "volume", "backup", claim, may_be_killed=False)
        self._state = self._settle(outcome)
        saved = self._copies.read_new_backups()
        self._require("a backup changes nothing", judge.check_refusal(start, self._state))
        if outcome.code == 0:
            self._require("exit code 0", judge.check_backup(start, {claim: ()} | saved))
        self._newest_id = self._newest_entry_id()

    def _move(self) -> None:
        start = self._begin("move")
        claims = sorted(start.volumes)
        node = WORKER if start.volumes[claims[0]].node == MASTER else MASTER
        outcome, is_disturbed = self._run_with_consent("knarr", "volume", "move", *claims, "--to", node)
        ledger = self._observer.ledger()
        self._state = end = self._settle(outcome)
        if outcome.code == 0:
            self._require("exit code 0", judge.check_move(start, end, claims, node, ledger))
        elif is_disturbed:
            self._require("an interrupted move keeps the data", judge.check_unchanged(start, end))
        else:
            self._require("a refusal changes nothing", judge.check_refusal(start, end))
        self._note_entry("move", start)

    def _restore(self, source: Source) -> None:
        start = self._begin(f"restore from {source.kind}")
        words = ("knarr", "volume", "restore", source.claim, "--from", source.id[:8], "--stop-pods")
        outcome, is_disturbed = self._run_with_consent(*words)
        self._state = end = self._settle(outcome)
        not_restored = list(judge.check_restore(start, end, source.contents))
        if outcome.code == 0:
            self._require("exit code 0", not_restored)
        elif not is_disturbed:
            self._require("a refusal changes nothing", judge.check_refusal(start, end))
        elif not_restored:
            self._require("an interrupted restore does all or nothing", judge.check_refusal(start, end))
        self._note_entry("restore", start)

    def _run_with_consent(self, *words: str) -> tuple[Outcome, bool]:
        """Like `_run_cure`. If a refusal offers a flag that overrides it, the user adds that and tries again."""
        outcome, is_disturbed = self._run_cure(*words)
        while outcome.code and not is_disturbed and (flag := CONSENT.search(outcome.output)):
            if flag[0].split()[0] in words:
                break
            self._require("a refusal changes nothing", judge.check_refusal(self._state, self._settle(outcome)))
            self._copies.give_up((flag[1] or "").split(","), self._state)
            words += tuple(flag[0].split())
            outcome = self._run(*words)
        return outcome, is_disturbed

    # Hazards

    def _run_cure(self, *words: str, may_be_killed: bool = True) -> tuple[Outcome, bool]:
        """Also returns whether the command or a part of knarr was killed meanwhile."""
        kills_part = self._is_hazard_due and self._setting.hazard == KILLED_PART
        kills_command = may_be_killed and self._random.random() < 0.15
        delay = 0.5 * self._random.random() ** 3
        with self._start(*words) as command:
            if kills_part or kills_command:
                command.await_output()
                time.sleep(delay)
            if kills_part:
                self._is_hazard_due = False
                node, role = self._random.choice(PARTS)
                self._result.steps[-1] += f" (the {role} of {node} is killed)"
                self._site.kill(node, role)
                eventually(lambda: self._api.get("/api/v1/nodes"))
            elif kills_command:
                command.kill()
            outcome = self._finish(command)
        if is_killed := outcome.code == -signal.SIGKILL:
            self._result.steps[-1] += " (killed)"
        return outcome, kills_part or is_killed

    def _step_on_full_disks(self) -> None:
        start = self._state
        with self._full_disks():
            self._choose()()
            self._result.steps[-1] += " (on full disks)"
        lines = self._step_transcript()
        notices = [each for each in lines if each.startswith(("warning:", DELETION_NOTICE)) and LOSS_NOTICE in each]
        self._copies.give_up([claim for claim in CLAIMS if any(claim in each for each in notices)], start)
        self._state = self._observer.settle()

    @contextmanager
    def _full_disks(self) -> Iterator[None]:
        self._are_disks_full = True
        self._single_accident = None
        try:
            for name, node in self._site.nodes.items():
                node.fill(share := self._random.choice(node.low_shares))
                self._result.transcript.append(f"the disk of {name} has {share:.0%} free")
            self._copies.accept_present_losses()  # A full disk deletes the entries that are over an hour old.
            yield
        finally:
            self._are_disks_full = False
            self._is_hazard_due = False
            self._site.free_disks(self._api)

    # Commands and records

    def _begin(self, step: str) -> State:
        self._single_accident = None
        if self._is_deployed:
            self._result.steps.append(step)
        self._result.transcript.append(f"--- {len(self._result.steps)}: {step}")
        self._step_began = len(self._result.transcript)
        return self._state

    def _step_transcript(self) -> list[str]:
        return self._result.transcript[self._step_began :]

    def _start(self, name: str, *arguments: str, has_terminal: bool = False) -> AbstractContextManager[Command]:
        self._result.transcript.append(f"$ {shlex.join([name, *arguments])}")
        path = KNARR if name == "knarr" else os.environ.get("HELM") or program(name)
        return started([str(path), *arguments], self._variables, has_terminal=has_terminal)

    def _finish(self, command: Command) -> Outcome:
        outcome = command.finish()
        self._result.transcript += [*outcome.output.splitlines(), f"exit code {outcome.code}"]
        if "Traceback (most recent call last)" in outcome.output:
            raise Violation("a command crashed")
        return outcome

    def _run(self, *words: str) -> Outcome:
        if words[0] == "helm":
            time.sleep(max(0, self._helm_ended + HELM_PAUSE_SECONDS - time.monotonic()))
        with self._start(*words) as command:
            outcome = self._finish(command)
        if words[0] == "helm":
            self._helm_ended = time.monotonic()
        return outcome

    def _settle(self, outcome: Outcome, undone: State | None = None) -> State:
        if outcome.code:
            self._observer.await_tasks()
        return self._observer.settle(undone)

    def _newest_entry_id(self) -> str:
        page = eventually(lambda: self._api.get(f"/knarr/v1/history?user={self._name}&limit=1"))
        return page["changes"][0]["entry"] if page["changes"] else ""

    def _note_entry(self, name: str, start: State) -> Entry | None:
        """The user takes the newest entry for that of the last command. There is none if that wrote nothing."""
        if (entry_id := self._newest_entry_id()) == self._newest_id:
            return None
        self._newest_id = entry_id
        number = len(self._result.steps)
        self._entries.append(entry := Entry(entry_id, f"{number}: {name}", start, self._state))
        return entry

    def _require(self, rule: str, violations: Iterable[str]) -> None:
        if found := dict.fromkeys(violations):
            raise Violation(f"{rule}: {'; '.join(found)}")

    def _remove(self) -> None:
        (self._application.folder / "host" / LINGER).unlink(missing_ok=True)
        self._observer.await_tasks()
        for path in (f"/api/v1/namespaces/{self._name}", self._application.definition_path):
            self._api.request("DELETE", path)
            eventually(lambda path=path: self._api.get(path) is None, step=0.5)
        eventually(lambda: not any(self._observer.directories().values()), step=0.5)
        self._copies.remove()
