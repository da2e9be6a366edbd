"""A master's store and its part in the encryption, without an API server.

As a program, with a directory and `enable` or `rotate`, it carries out that change in one child after another. Each
kills itself right after the first durable step that no earlier one has taken, so one dies at every step.
"""

import os
import signal
import sys
from pathlib import Path

from knarr import _core
from knarr.apiserver import Options, store_copies
from knarr.apiserver.encryption import manager
from knarr.files import encryption_file
from knarr.files.encryption_file import KeyFile

from tests.support.polling import eventually

SECRETS = b"core/secrets/"
RUNS_MAX = 30


class Member:
    def __init__(self, directory: Path, address: str = "", invitation: bytes | None = None) -> None:
        self.directory, self.pki = directory, directory / "pki"
        self.pki.mkdir(parents=True, exist_ok=True)
        (self.pki / "ca.key").write_text("the same on all masters")
        member = (
            {"name": directory.name, "address": address, "tls": None, "invitation": invitation} if address else None
        )
        self.options = Options(str(directory / "store"), str(self.pki), "", 0, "", member=member)
        self.file = KeyFile(self.pki, None)

    def open(self, level: int | None = None) -> Member:
        self.store = _core.Store.open(self.options.store_dir, False, self.options.member, level)
        self.manager = manager.EncryptionManager.open(self.store, self.file, self.options)
        self.records = _core.Records(self.store)
        return self

    def start(self, level: int | None = None) -> Member:
        self.open(level).manager.start(None)
        return self

    def stop(self) -> None:
        self.manager.stop()
        self.store.close()

    def put(self, name: str, value: bytes | None) -> None:
        self.records.change([(SECRETS + name.encode(), value)], [])

    def secrets(self) -> dict[str, bytes]:
        rows, _ = self.records.read(SECRETS, b"core/secrets0")
        return {key.removeprefix(SECRETS).decode(): value for key, value, _ in rows}

    def finished(self) -> dict:
        return eventually(lambda: (found := self.manager.status())["finished"] and found, step=0.01)


class Mortal:
    """Passes calls on, and may die after some of them."""

    def __init__(self, inner, steps: Path, *durable: str) -> None:
        self.inner, self.steps, self.durable = inner, steps, durable

    def __getattr__(self, name: str):
        def call(*arguments):
            result = getattr(self.inner, name)(*arguments)
            if name in self.durable:
                die_once(self.steps, f"{name} {arguments[0]!r}")
            return result

        return call


def die_once(steps: Path, step: str) -> None:
    if step not in steps.read_text().splitlines():
        with open(steps, "a") as file:
            print(step, file=file)
        os.kill(os.getpid(), signal.SIGKILL)


def main(directory: Path, change: str, previous_key: str) -> None:
    steps, write = directory.with_name(f"{change}.steps"), encryption_file.write_atomic
    steps.touch()

    def write_and_die(path: Path, data: bytes, mode: int) -> None:
        write(path, data, mode)
        # Only the first key counts: a rotation that dies before it has begun adds another one at its next attempt.
        content = encryption_file.read_keys(path)[0].id if path.name == encryption_file.NAME else data
        die_once(steps, f"{path.name} {content!r}")

    encryption_file.write_atomic, store_copies.COMPACTION_GRACE_SECONDS = write_and_die, 0
    member = Member(directory).open()
    member.manager._core = Mortal(member.manager._core, steps, "write", "rewrite")
    member.manager._store = Mortal(member.store, steps, "purge")
    if member.manager.status()["key"] == previous_key:
        assert getattr(member.manager, change)()
    member.manager.start(None)
    member.finished()
    member.stop()


if __name__ == "__main__":
    for _ in range(RUNS_MAX):
        if (child := os.fork()) == 0:
            main(Path(sys.argv[1]), *sys.argv[2:])
            sys.exit(0)
        if (code := os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])) != -signal.SIGKILL:
            sys.exit(code)
    sys.exit("the change makes no progress")
