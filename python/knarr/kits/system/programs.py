"""Runs a long, heavy program from an event loop, so that it never outlives its caller."""

import asyncio
import os
import re
import signal
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

ERROR_LINES_MAX: Final = 200
OOM_SCORE: Final = 1000  # If memory runs out, the kernel kills the program before any pod or part of knarr.


class ProgramResult(NamedTuple):
    code: int  # negative for a signal
    errors: list[str]  # the last lines of standard error


async def run_program(
    arguments: Sequence[str | Path],
    on_line: Callable[[str], object] = lambda _: None,
    *,
    on_error: Callable[[str], object] = lambda _: None,
    variables: Mapping[str, str] | None = None,
    directory: Path | None = None,
    stdin: int = asyncio.subprocess.DEVNULL,
    grace_seconds: float = 0.0,
) -> ProgramResult:
    """Run a program with only PATH and `variables` in its environment, and pass each output line to the callbacks.

    The program is killed if this process dies. If this call is cancelled, the program gets SIGTERM, and is killed after
    `grace_seconds`. Raises OSError.
    """
    environment = {"PATH": os.environ.get("PATH", os.defpath), **(variables or {})}
    process = await asyncio.create_subprocess_exec(
        *("setpriv", "--pdeathsig", "KILL", "--", *arguments),
        stdin=stdin,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env=environment,
        cwd=directory,
        start_new_session=True,
    )
    assert process.stdout is not None and process.stderr is not None
    errors: deque[str] = deque(maxlen=ERROR_LINES_MAX)

    def add_error(line: str) -> None:
        errors.append(line)
        on_error(line)

    try:
        _prefer_for_oom_kill(process.pid)
        await asyncio.gather(_read_lines(process.stdout, on_line), _read_lines(process.stderr, add_error))
        return ProgramResult(await process.wait(), list(errors))
    finally:
        if process.returncode is None and grace_seconds:
            with suppress(ProcessLookupError, TimeoutError):
                process.terminate()
                async with asyncio.timeout(grace_seconds):
                    await process.wait()
        if process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()


def _prefer_for_oom_kill(pid: int) -> None:
    with suppress(OSError):  # The process may have ended already.
        Path(f"/proc/{pid}/oom_score_adj").write_text(str(OOM_SCORE))


async def _read_lines(stream: asyncio.StreamReader, on_line: Callable[[str], object]) -> None:
    """Call `on_line` for each line. A carriage return also ends a line, because programs use it to show progress."""
    rest = b""
    while chunk := await stream.read(1 << 16):
        *lines, rest = re.split(b"[\r\n]", rest + chunk)
        for line in filter(None, lines):
            on_line(line.decode(errors="replace"))
    if rest:
        on_line(rest.decode(errors="replace"))
