"""Runs the program restic, on masters and on nodes. Every version from 0.14 on works, and Debian 12 has 0.14."""

import json
import os
import re
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from knarr.kits import tree
from knarr.kits.system.paths import find_program
from knarr.kits.system.presence import glob
from knarr.kits.system.programs import ProgramResult, run_program

CACHE_IDLE_SECONDS: Final = 300.0
VERSION_MIN: Final = (0, 14)
INSTALL_HINT: Final = "install restic 0.14 or newer there, for example with `apt-get install restic`"
_ADVICE: Final = ("Is there a repository", "Please make sure", "Consider ", "the `unlock` command", "Load(", "Stat(")


class ResticError(Exception):
    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.hint = hint


@dataclass(frozen=True, slots=True)
class Restic:
    """Runs restic against the repository of a REST server on loopback. The server requires `token`."""

    port: int
    token: str
    password: str
    cache: Path
    wrapper: Sequence[str | Path] = ()  # a command prefix, which gets restic's command line as its arguments

    async def run(
        self,
        arguments: Sequence[str | Path],
        on_line: Callable[[str], object] = len,
        directory: Path | None = None,
        on_error: Callable[[str], object] = len,
    ) -> ProgramResult:
        """Run restic with these arguments, and pass each line of its output to the callbacks. Raises OSError."""
        variables = {
            "RESTIC_REPOSITORY": f"rest:http://knarr:{self.token}@127.0.0.1:{self.port}/",
            "RESTIC_PASSWORD": self.password,
            "RESTIC_CACHE_DIR": str(self.cache),
            "RESTIC_PROGRESS_FPS": "0.5",
        }
        return await run_program(
            [*self.wrapper, "restic", *arguments], on_line, on_error=on_error, variables=variables, directory=directory
        )

    async def output(self, *arguments: str | Path) -> str:
        """Run a command that must succeed. Raises ResticError, OSError."""
        lines: list[str] = []
        if (ended := await self.run(arguments, lines.append)).code:
            raise ResticError(describe_failure(str(arguments[0]), ended))
        return "\n".join(lines)


def remove_other_caches(directory: Path, names: Collection[str], now: float) -> None:
    """Remove the caches in a directory, except the named ones and those in use. This call blocks."""
    for cache in glob(directory, "*"):
        with suppress(OSError):  # The next call tries again.
            # When restic starts, it updates the mtime of the repository's directory in the cache.
            used = max(path.stat().st_mtime for path in (cache, *glob(cache, "*")))
            if cache.name not in names and now - used >= CACHE_IDLE_SECONDS:
                tree.remove(cache)


def parse_version(output: str) -> tuple[int, int]:
    """The version in the output of `restic version`; (0, 0) if there is none."""
    match = re.search(r"restic (\d+)\.(\d+)", output)
    return (int(match[1]), int(match[2])) if match else (0, 0)


async def require_version(host: str) -> tuple[int, int]:
    """The version of this host's restic. Raises ResticError if it is missing or too old."""
    if find_program("restic") is None:
        raise ResticError(f"restic is not installed on {host}", INSTALL_HINT)
    lines: list[str] = []
    await run_program(["restic", "version"], lines.append)
    if (version := parse_version(" ".join(lines))) < VERSION_MIN:
        raise ResticError(f"the restic on {host} is too old ({version[0]}.{version[1]})", INSTALL_HINT)
    return version


def describe_failure(command: str, ended: ProgramResult) -> str:
    """One line with restic's first and last error."""
    if ended.code < 0:
        return f"restic {command} was killed by signal {-ended.code}"
    lines = [text for line in ended.errors for text in _message_of(line).splitlines() if text.strip()]
    lines = [line.strip() for line in lines if not line.startswith((*_ADVICE, "rest:"))] or lines
    shown = "; ".join(dict.fromkeys(lines[:1] + lines[-1:])) or f"exit code {ended.code}"
    return f"restic {command}: {shown.replace('Fatal: ', '')}"


def _message_of(line: str) -> str:
    """The text of an error, which is in JSON if the command had `--json`."""
    try:
        report = json.loads(line)
        error = report.get("error", report)
        if not error:
            return f"cannot read {report.get('item')}"
        why = os.strerror(error["Err"]) if isinstance(error.get("Err"), int) else error  # restic 0.14 has no message.
        return str(error.get("message") or f"cannot read {report.get('item')}: {why}")
    except ValueError, AttributeError:
        return line
