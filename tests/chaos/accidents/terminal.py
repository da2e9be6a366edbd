"""A user's commands, which the tester can watch, answer and kill while they run."""

import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import NamedTuple

from tests.support import forked_commands
from tests.support.forked_commands import ForkedCommand

COMMAND_SECONDS = 300.0
POLL_SECONDS = 0.05
QUESTION = "[y/N]"


class Outcome(NamedTuple):
    code: int
    output: str


class Command:
    def __init__(self, process: ForkedCommand | subprocess.Popen[bytes], output: int, keyboard: int | None) -> None:
        self._process = process
        self._output = output
        self._keyboard = keyboard
        self._answer_count = 0
        self._deadline = time.monotonic() + COMMAND_SECONDS

    @property
    def output(self) -> str:
        return os.pread(self._output, 1 << 20, 0).decode(errors="replace")

    @property
    def is_asking(self) -> bool:
        return self.output.count(QUESTION) > self._answer_count

    def runs_on(self, seconds: float = POLL_SECONDS) -> bool:
        """Wait that long for its end. Returns whether it still runs."""
        try:
            self._process.wait(seconds)
        except subprocess.TimeoutExpired:
            assert time.monotonic() < self._deadline, f"the command does not end:\n{self.output}"
            return True
        return False

    def await_output(self) -> None:
        while not self.output and self.runs_on():
            pass

    def await_question(self) -> None:
        while not self.is_asking and self.runs_on():
            pass

    def finish(self) -> Outcome:
        """Say yes to every question."""
        while self.runs_on(0.25):
            if self._keyboard is not None and self.is_asking:
                self._answer_count += 1
                os.write(self._keyboard, b"y\n")
        return Outcome(self._process.wait(None), self.output)

    def kill(self) -> None:
        try:
            self._process.wait(0.001)
        except subprocess.TimeoutExpired:
            with suppress(ProcessLookupError):
                os.kill(self._process.pid, signal.SIGKILL)
            self._process.wait(None)


@contextmanager
def started(words: Sequence[str], variables: Mapping[str, str], *, has_terminal: bool = False) -> Iterator[Command]:
    """The command is killed if it outlasts the block. has_terminal: whether its standard input is one."""
    environment = os.environ | dict(variables)
    with ExitStack() as stack:
        output = stack.enter_context(tempfile.TemporaryFile()).fileno()
        keyboard, stdin = os.openpty() if has_terminal else (None, os.open(os.devnull, os.O_RDONLY))
        for descriptor in {keyboard, stdin} - {None}:
            stack.callback(os.close, descriptor)
        server = forked_commands.server
        process = server.start(words, environment, [stdin, output, output]) if server else None
        process = process or subprocess.Popen(words, stdin=stdin, stdout=output, stderr=output, env=environment)
        command = Command(process, output, keyboard)
        stack.callback(command.kill)
        yield command
