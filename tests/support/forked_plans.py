"""Forks the process of a plan's copy from fork_server.py, for plans that a test makes in its own process."""

import os
import signal
from typing import IO, BinaryIO, NamedTuple

import pytest
from knarr.planning import child

from tests.support.forked_commands import ForkedCommand, ForkServer


class ForkedEngine(NamedTuple):
    """Has the part of Popen's interface that `Child` uses."""

    command: ForkedCommand
    stdin: BinaryIO
    stdout: BinaryIO

    @property
    def pid(self) -> int:
        return self.command.pid

    def wait(self, timeout: float | None = None) -> int:
        return self.command.wait(timeout)

    def terminate(self) -> None:
        self.command.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.command.send_signal(signal.SIGKILL)


def fork_engines(server: ForkServer, patch: pytest.MonkeyPatch) -> None:
    start_interpreter = child._start_engine

    def start(errors: IO[bytes], environment: dict[str, str]) -> object:
        engine_input, calls = os.pipe()
        replies, engine_output = os.pipe()
        command = server.start_module(child._MODULE, environment, [engine_input, engine_output, errors.fileno()])
        os.close(engine_input)
        os.close(engine_output)
        if command:
            return ForkedEngine(command, os.fdopen(calls, "wb"), os.fdopen(replies, "rb"))
        os.close(calls)
        os.close(replies)
        return start_interpreter(errors, environment)

    patch.setattr(child, "_start_engine", start)
