"""Goal: the release gate passes only if every part has, and repeats no more than it must.
Method: parts of one line each, in a temporary repository."""

import fcntl
import os
import signal
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.polling import eventually
from tools.gate.command import main
from tools.gate.journal import Result, Run, elapsed_seconds
from tools.gate.parts import DIRECTORY, FAULT_SCENARIOS, PARTS, PYTEST_PASSED, RELEASE_CAUSES, Part

ROOT = Path(__file__).parents[3]
NAMES = ["suite", "build", "guest", "upgrade"]
# A file in .cache with a part's name replaces what that part does.
COMMAND = "echo {0} >>.cache/ran; if [ -e .cache/{0} ]; then . .cache/{0}; else echo 3 passed in 0.1s; fi"
FAKE_PARTS = [Part(name, COMMAND.format(name), (PYTEST_PASSED,), "build" if name == "guest" else "") for name in NAMES]
PROGRAM = f"""
import pathlib, sys
from tools.gate.command import main
from tools.gate.parts import Part
sys.exit(main(sys.argv[2:], {FAKE_PARTS!r}, pathlib.Path(sys.argv[1])))
"""


class Checkout:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.directory = path / DIRECTORY
        (path / ".cache").mkdir()
        (path / ".gitignore").write_text(".cache\n")
        self.git("init")
        self.git("add", ".")
        self.first_commit = self.commit()

    def git(self, *arguments: str) -> str:
        settings = ("-c", "user.name=a", "-c", "user.email=a@example.com", "-c", "commit.gpgSign=false")
        command = ["git", *settings, *arguments]
        return subprocess.run(command, cwd=self.path, check=True, capture_output=True, text=True).stdout

    def commit(self, *flags: str, message: str = "a") -> str:
        self.git("commit", "--allow-empty", "-m", message, *flags)
        return self.git("rev-parse", "HEAD")[:8]

    def script(self, part: str, text: str) -> None:
        (self.path / ".cache" / part).write_text(text)

    def repair(self, part: str) -> None:
        (self.path / ".cache" / part).unlink()

    def gate(self, *arguments: str) -> tuple[int, list[str]]:
        """The exit code, and the parts that ran."""
        ran = self.path / ".cache" / "ran"
        ran.write_text("")
        return main(arguments, FAKE_PARTS, self.path), ran.read_text().split()

    def start_until(self, part: str, *arguments: str) -> tuple[subprocess.Popen[bytes], int]:
        """Returns the gate's process and the part's process group, once the part waits. It exits with 0 on SIGINT."""
        pid_file = self.path / ".cache" / "pid"
        waiting = f"echo 3 passed in 0.1s; echo $$ >{pid_file}; while sleep 0.1; do :; done"
        self.script(part, f"trap 'exit 0' INT; {waiting}")
        process = subprocess.Popen([sys.executable, "-c", PROGRAM, self.path, *arguments], cwd=ROOT)
        eventually(lambda: pid_file.exists() and pid_file.read_text() == (self.directory / "lock").read_text() != "")
        self.repair(part)
        return process, int(pid_file.read_text())

    def is_unlocked(self) -> bool:
        with (self.directory / "lock").open() as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return False
        return True

    def report(self) -> str:
        return (self.directory / "results.md").read_text()

    def results(self) -> list[str]:
        return [line.split(" | ")[1] for line in self.report().splitlines()[2 : 2 + len(NAMES)]]


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    return Checkout(tmp_path)


def test_a_gate_that_has_passed_names_its_commit_and_repeats_nothing(checkout: Checkout) -> None:
    assert checkout.gate("--status") == (1, [])
    assert checkout.gate() == (0, NAMES)
    assert checkout.report().startswith("| part | result | commit | minutes |\n")
    assert f"| guest | passed | {checkout.first_commit} | " in checkout.report()
    assert checkout.report().endswith(f"The gate has passed on {checkout.first_commit}.\n")
    assert checkout.gate() == checkout.gate("--status") == (0, [])


@pytest.mark.parametrize("name", [".gitignore", "untracked"])
def test_a_checkout_with_changes_is_refused(checkout: Checkout, name: str, capsys: pytest.CaptureFixture[str]) -> None:
    checkout.gate()
    (checkout.path / name).write_text(".cache\nmore\n")
    assert checkout.gate() == checkout.gate("--status") == (2, [])
    assert "uncommitted changes" in capsys.readouterr().err


@pytest.mark.parametrize(
    "change", ["touch new", "git -c user.name=a -c user.email=a@example.com commit --allow-empty --no-gpg-sign -m b"]
)
def test_a_part_during_which_the_checkout_changes_does_not_pass(checkout: Checkout, change: str) -> None:
    checkout.script("build", f"{change}; echo 3 passed in 0.1s")
    assert checkout.gate() == (2, ["suite", "build"])
    assert checkout.results() == ["passed", "CHECKOUT CHANGED", "not run", "not run"]


def test_the_gate_goes_on_after_a_failure_and_a_later_pass_does_not_hide_it(checkout: Checkout) -> None:
    checkout.script("build", "echo 3 passed in 0.1s; echo broken >&2; exit 1")
    assert checkout.gate() == (1, ["suite", "build", "upgrade"])
    assert checkout.results() == ["passed", "FAILED", "SKIPPED", "passed"]
    assert "NOT passed" in checkout.report()
    checkout.repair("build")
    assert checkout.gate() == (0, ["build", "guest"])
    assert checkout.results()[1] == "passed; failed runs before: 1"
    assert "broken" in (checkout.directory / "build-1.log").read_text()
    assert (checkout.directory / "build-2.log").read_text() == "3 passed in 0.1s\n"


@pytest.mark.parametrize(
    ("output", "result"),
    [
        ("", "NOTHING TESTED"),
        ("4 skipped in 0.10s", "NOTHING TESTED; skipped tests: 4"),
        ("9 passed in 0.10s\n4 skipped, 2 deselected in 61.00s (0:01:01)", "NOTHING TESTED; skipped tests: 4"),
        ("9 passed in 0.10s\nno tests ran in 0.10s", "NOTHING TESTED"),
        ("9 passed, 1 skipped in 0.10s\n\x1b[32m=== 2 passed, 2 skipped in 1.00s ===", "passed; skipped tests: 3"),
    ],
)
def test_exit_code_0_is_a_pass_only_if_tests_have_passed(checkout: Checkout, output: str, result: str) -> None:
    checkout.script("suite", f"echo '{output}'")
    assert checkout.gate()[0] == (0 if result.startswith("passed") else 1)
    assert checkout.results()[0] == result


def test_the_summary_of_the_real_pytest_is_understood(checkout: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTEST_ADDOPTS", "--collect-only")
    checkout.script("test_a.py", "import pytest\ndef test_a(): pass\ndef test_b(): pytest.skip()")
    checkout.script("suite", f"'{sys.executable}' -m pytest -q --disable-plugin-autoload .cache/test_a.py")
    checkout.gate("suite")
    assert checkout.results()[0] == "passed; skipped tests: 1"


def test_a_named_part_is_repeated_and_only_its_latest_run_counts(checkout: Checkout) -> None:
    assert checkout.gate("guest") == (1, ["build", "guest"])
    assert checkout.gate() == (0, ["suite", "upgrade"])
    checkout.script("guest", "exit 1")
    assert checkout.gate("guest") == (1, ["guest"])
    with pytest.raises(SystemExit, match="2"):
        checkout.gate("guests")


def test_a_pass_on_an_earlier_commit_counts_only_on_request(checkout: Checkout) -> None:
    checkout.gate()
    fix = checkout.commit()
    assert checkout.gate("suite") == (1, ["suite"])
    assert f"| upgrade | passed on an earlier commit | {checkout.first_commit} | " in checkout.report()
    assert checkout.gate("--after-fix", "guest") == (0, ["build", "guest"])
    assert checkout.report().endswith(f"passed on {fix} after a fix. Not repeated on it: upgrade.\n")
    assert checkout.gate("--after-fix", "guest") == (0, [])
    assert checkout.gate() == (0, ["upgrade"])


def test_after_a_fix_the_suite_and_what_has_failed_always_run(checkout: Checkout) -> None:
    checkout.script("upgrade", "exit 1")
    checkout.gate()
    checkout.repair("upgrade")
    checkout.commit()
    assert checkout.gate("--after-fix") == (0, ["suite", "upgrade"])


def test_a_pass_on_another_branch_never_counts(checkout: Checkout) -> None:
    checkout.gate()
    checkout.commit("--amend", message="b")
    assert checkout.gate("--after-fix") == (0, NAMES)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_gate_ends_its_part_and_continues_there(checkout: Checkout, number: int) -> None:
    process, _ = checkout.start_until("guest")
    process.send_signal(number)
    assert process.wait() == 130
    assert checkout.results() == ["passed", "passed", "unfinished", "not run"]
    eventually(checkout.is_unlocked)
    assert checkout.gate() == (0, ["guest", "upgrade"])


def test_a_killed_gate_continues_once_its_part_has_ended(
    checkout: Checkout, capsys: pytest.CaptureFixture[str]
) -> None:
    checkout.gate()
    checkout.commit()
    process, group = checkout.start_until("build", "--after-fix", "build", "upgrade")
    try:
        process.kill()
        process.wait()
        assert checkout.results() == ["passed", "unfinished", "passed on an earlier commit", "to be repeated"]
        assert checkout.gate() == (2, [])
        assert f"kill -s INT -- -{group}" in capsys.readouterr().err
    finally:
        os.killpg(group, signal.SIGINT)
    eventually(checkout.is_unlocked)
    assert checkout.gate("--after-fix") == (0, ["build", "upgrade"])


def test_later_parts_run_beside_one_in_the_background_whose_failure_counts(checkout):
    parts = [replace(part, is_in_background=part.name == "guest") for part in FAKE_PARTS]
    wait = "for _ in $(seq 1200); do [ -e .cache/{} ] && break; sleep 0.1; done; ls .cache/{} || exit 0"
    checkout.script("guest", f"touch .cache/booted; {wait.format('upgraded', 'upgraded')}; exit 1")
    checkout.script("upgrade", f"{wait.format('booted', 'booted')}; touch .cache/upgraded; echo 3 passed in 0.1s")
    assert main([], parts, checkout.path) == 1
    assert checkout.results() == ["passed", "passed", "FAILED", "passed"]


def test_the_time_of_parts_that_ran_side_by_side_counts_once():
    times = [(100, 50), (110, 10), (140, 20), (1000, 5), (2000, None)]
    runs = [Run("a", "", Result.PASSED, seconds, began=began) for began, seconds in times]
    assert elapsed_seconds(runs) == 65


def test_each_real_part_needs_evidence_and_follows_what_it_needs() -> None:
    for number, part in enumerate(PARTS):
        assert part.lacks_evidence("")
        assert part.needs in ("", *(each.name for each in PARTS[:number]))


def test_the_real_parts_name_existing_scenarios() -> None:
    faults = (ROOT / "tests/manual/faults/test_faults.py").read_text()
    assert [name for name in FAULT_SCENARIOS if faults.count(name) != 1] == []
    causes = (ROOT / "tests/chaos/releases/causes.py").read_text()
    assert [name for name in RELEASE_CAUSES if f'Cause("{name}"' not in causes] == []
