"""The gate's command: chooses the parts that are due, runs them, and gives the verdict."""

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from tools.gate.journal import COMMIT_DIGITS, Journal, Result, Run
from tools.gate.parts import DIRECTORY, SUITE, Part, count_skipped_tests
from tools.gate.processes import Refused, Runner, exclusive_runner

DESCRIPTION = f"""\
Runs each part that has not passed on this commit, or repeats the named ones. The table of results and the logs are in
{DIRECTORY}. Exit code: 0 if the whole gate has passed, 1 if not, 2 if it cannot start, 130 if it was interrupted."""


def parse(argv: Sequence[str], parts: Sequence[Part]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="sh tests/gate.sh",
        description=DESCRIPTION,
        epilog="parts:\n" + "\n".join(f"  {part.name:<12} {part.command}" for part in parts),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="*", metavar="PART")
    parser.add_argument("--status", action="store_true", help="run nothing, and print the table")
    parser.add_argument(
        "--after-fix",
        action="store_true",
        help="only the suite and the named parts must pass on this commit; for the others, an ancestor's pass counts",
    )
    options = parser.parse_intermixed_args(argv)
    if unknown := set(options.names) - {part.name for part in parts}:
        parser.error(f"there is no part {', '.join(sorted(unknown))}; --help lists them")
    return options


def git(checkout: Path, *arguments: str) -> str:
    """Raises Refused."""
    done = subprocess.run(["git", "--no-optional-locks", *arguments], cwd=checkout, capture_output=True, text=True)
    if done.returncode:
        raise Refused(f"git {arguments[0]} failed: {done.stderr.strip()}", "run the gate in a clone of the repository")
    return done.stdout.strip()


def clean_commit(checkout: Path) -> str:
    """The commit that is checked out; "" if a file differs from it, or is neither tracked nor ignored."""
    return "" if git(checkout, "status", "--porcelain", "--untracked-files=normal") else git(checkout, "rev-parse", "@")


class Gate:
    """The parts and their results, as seen from the checkout's commit. Raises Refused if the checkout has changes."""

    def __init__(self, checkout: Path, parts: Sequence[Part], named: Sequence[str], *, is_after_fix: bool) -> None:
        self.checkout = checkout
        self.parts = parts
        self.named = named
        self.is_after_fix = is_after_fix
        self.commit = clean_commit(checkout)
        if not self.commit:
            raise Refused("the checkout has uncommitted changes", "commit or remove what `git status` lists")
        self.ancestors = set(git(checkout, "rev-list", self.commit).split())
        self.directory = checkout / DIRECTORY
        self.journal = Journal(self.directory / "runs.json")

    def has_passed_here(self, name: str) -> bool:
        return self.journal.passed_on(name) == self.commit

    def is_accepted(self, name: str) -> bool:
        if self.is_after_fix and name not in (SUITE, *self.named):
            return self.journal.passed_on(name) in self.ancestors
        return self.has_passed_here(name)

    def due_parts(self) -> list[Part]:
        if self.named and not self.is_after_fix:
            due = [part for part in self.parts if part.name in self.named]
        else:
            due = [part for part in self.parts if not self.is_accepted(part.name)]
        needed = {part.needs for part in due if not self.has_passed_here(part.needs)}
        return [part for part in self.parts if part in due or part.name in needed]

    def run_due_parts(self, runner: Runner) -> None:
        """Raises Refused if the checkout changes meanwhile."""
        due = self.due_parts()
        say(f"commit {self.commit[:COMMIT_DIGITS]}; to run: {', '.join(part.name for part in due) or 'nothing'}")
        # A named part's old pass must not count any more, even if the gate is interrupted before its turn.
        self.journal.add(*(Run(part.name, self.commit, Result.REQUESTED) for part in due if part.name in self.named))
        with ThreadPoolExecutor() as threads:
            background = []
            for part in due:
                if runner.is_interrupted:
                    break
                if part.needs and not self.has_passed_here(part.needs):
                    say(f"{part.name}: skipped, because {part.needs} has not passed")
                    self.journal.add(Run(part.name, self.commit, Result.SKIPPED))
                elif part.is_in_background:
                    background.append(threads.submit(self.run_part, part, runner))
                else:
                    self.run_part(part, runner)
            for each in background:
                each.result()

    def run_part(self, part: Part, runner: Runner) -> None:
        """Raises Refused if the checkout changes meanwhile."""
        number = 1 + sum(bool(run.log) for run in self.journal.runs_of(part.name))
        run = Run(part.name, self.commit, Result.UNFINISHED, log=f"{part.name}-{number}.log", began=time.time())
        self.journal.add(run)
        self.write_report()
        say(f"{part.name}: running; its log is {DIRECTORY}/{run.log}")
        began = time.monotonic()
        code = runner.run(part.command, self.directory / run.log)
        if runner.is_interrupted:  # A command may exit with 0 on a signal.
            return
        seconds = time.monotonic() - began
        log = (self.directory / run.log).read_text(errors="replace")
        if clean_commit(self.checkout) != self.commit:
            result, reason = Result.CHECKOUT_CHANGED, ""
        elif code:
            result, reason = Result.FAILED, f"exit code {code}"
        elif reason := part.lacks_evidence(log):
            result = Result.NOTHING_TESTED
        else:
            result = Result.PASSED
        skipped_test_count = count_skipped_tests(log)
        self.journal.replace(run, replace(run, result=result, seconds=seconds, skipped_test_count=skipped_test_count))
        say(f"{part.name}: {result} after {seconds / 60:.1f} minutes" + (f": {reason}" if reason else ""))
        if result is Result.CHECKOUT_CHANGED:
            raise Refused(f"the checkout changed while {part.name} ran", "see `git status`, and run the gate again")

    def missing(self) -> list[str]:
        return [part.name for part in self.parts if not self.is_accepted(part.name)]

    def report(self) -> str:
        names = [part.name for part in self.parts]
        commit = self.commit[:COMMIT_DIGITS]
        if missing := self.missing():
            verdict = f"The gate has NOT passed on {commit}. Missing: {', '.join(missing)}."
        elif earlier := [name for name in names if not self.has_passed_here(name)]:
            verdict = f"The gate has passed on {commit} after a fix. Not repeated on it: {', '.join(earlier)}."
        else:
            verdict = f"The gate has passed on {commit}."
        return f"{self.journal.table(names, self.commit)}\n\n{verdict}\n"

    def write_report(self) -> None:
        (self.directory / "results.md").write_text(self.report())


def say(text: str) -> None:
    print(f"==> {text}", flush=True)


def run_gate(checkout: Path, parts: Sequence[Part], options: argparse.Namespace) -> int:
    (checkout / DIRECTORY).mkdir(parents=True, exist_ok=True)
    with exclusive_runner(checkout, checkout / DIRECTORY / "lock") as runner:
        gate = Gate(checkout, parts, options.names, is_after_fix=options.after_fix)
        try:
            gate.run_due_parts(runner)
        finally:
            gate.write_report()
            print(f"\n{gate.report()}", end="", flush=True)
    return 130 if runner.is_interrupted else int(bool(gate.missing()))


def main(argv: Sequence[str], parts: Sequence[Part], checkout: Path, *, needs_root: bool = False) -> int:
    """Returns the exit code."""
    options = parse(argv, parts)
    try:
        if options.status:
            gate = Gate(checkout, parts, options.names, is_after_fix=options.after_fix)
            print(gate.report(), end="")
            return int(bool(gate.missing()))
        if needs_root and os.geteuid() != 0:
            raise Refused("the gate needs root", "run it with sudo")
        return run_gate(checkout, parts, options)
    except Refused as refusal:
        print(f"error: {refusal}\nhint: {refusal.hint}", file=sys.stderr)
        return 2
