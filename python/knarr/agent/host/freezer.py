"""Freezes the cgroups of pods, on cgroup v1 and v2. A pod never stays frozen, whatever happens to the agent."""

import asyncio
import errno
import os
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from knarr.kits.system.presence import is_dir

from .cgroups import Cgroups
from .files import read_or_empty

POLL_SECONDS: Final = 0.005
_THAW_AT_END_OF_INPUT: Final = 'value=$1; shift; read -r _; for file; do echo "$value" >"$file"; done'


@dataclass(frozen=True, slots=True)
class Freezer:
    root: Path
    control: str
    frozen: str
    thawed: str

    @classmethod
    def of(cls, cgroups: Cgroups) -> Freezer:
        if cgroups.unified:
            return cls(cgroups.root, "cgroup.freeze", "1", "0")
        return cls(cgroups.root / "freezer", "freezer.state", "FROZEN", "THAWED")

    @asynccontextmanager
    async def freeze(self, paths: Sequence[str]) -> AsyncIterator[None]:
        """Freeze these cgroups while the block runs. A missing cgroup has no process, and is skipped. If a process is
        in an uninterruptible system call, freezing waits until that call returns. Raises OSError.
        """
        if not is_dir(self.root):
            raise OSError("this kernel has no freezer for cgroups")
        files = [self.root / path.lstrip("/") / self.control for path in paths]
        # If the agent is killed, this shell reads EOF on its stdin and thaws the cgroups.
        guard = await asyncio.create_subprocess_exec(
            *("sh", "-c", _THAW_AT_END_OF_INPUT, "knarr-thaw", self.thawed, *map(str, files)),
            stdin=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.DEVNULL,
            start_new_session=True,
        )
        try:
            while not all([self._try_to_freeze(file) for file in files]):  # noqa: ASYNC110 - v1 sends no event
                await asyncio.sleep(POLL_SECONDS)
            yield
        finally:
            for file in files:
                self._thaw(file)
            with suppress(ProcessLookupError):
                guard.kill()
            await guard.wait()

    def thaw_pods(self, root_path: str) -> None:
        """Thaw the pods that an earlier agent left frozen. Pods stay frozen if both the agent and the guard shell of
        `freeze` were killed."""
        for group in self._groups(root_path):
            if "pod" in group.name:
                self._thaw(group / self.control)

    def has_processes(self, path: str) -> bool:
        """Whether freezing this cgroup stops anything. The kernel reports an empty cgroup as frozen too."""
        return any(read_or_empty(group / "cgroup.procs") for group in self._groups(path))

    def _groups(self, path: str) -> Iterator[Path]:
        """The cgroup and all below it. The walk continues if a cgroup vanishes."""
        return (Path(group) for group, _, _ in os.walk(self.root / path.lstrip("/")))

    def _try_to_freeze(self, file: Path) -> bool:
        try:
            file.write_text(self.frozen)
            if self.control == "cgroup.freeze":
                return "frozen 1" in file.with_name("cgroup.events").read_text()
            return file.read_text().strip() == self.frozen
        except OSError as error:
            # The cgroup was removed before or after the file was opened.
            if error.errno in (errno.ENOENT, errno.ENODEV):
                return True
            raise

    def _thaw(self, file: Path) -> None:
        with suppress(OSError):  # The pod has ended.
            file.write_text(self.thawed)
