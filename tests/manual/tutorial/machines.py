"""Machines on which commands run as a user types them: each has its own network, processes, /etc and /var/lib."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support.clusters import KNARR, Done, run
from tests.support.hosts import ip

PRELUDE = 'exec 2>&1; cd; sudo() { "$@"; }\n'


@dataclass
class Machine:
    namespace: str
    home: Path
    unshare_pid: int
    environment: dict[str, str]

    def command(self, script: str) -> list[str]:
        pid = self.unshare_pid
        enter = ["nsenter", f"--target={pid}", "--net", "--mount", "--uts", f"--pid=/proc/{pid}/ns/pid_for_children"]
        variables = {"PATH": f"{KNARR.parent}:{os.environ['PATH']}", "HOME": self.home, **self.environment}
        return [
            *enter,
            "env",
            "-i",
            *(f"{name}={value}" for name, value in variables.items()),
            "sh",
            "-c",
            PRELUDE + script,
        ]

    def run(self, script: str) -> Done:
        """`out` also has the standard error."""
        return run(*self.command(script), stdin="")

    def ok(self, script: str) -> str:
        done = self.run(script)
        assert done.code == 0, f"{script}\n{done.out}{done.err}"
        return done.out

    @contextmanager
    def unplugged(self) -> Iterator[None]:
        ip("link", "set", f"v{self.namespace}", "down")
        try:
            yield
        finally:
            ip("link", "set", f"v{self.namespace}", "up")


@contextmanager
def machine(directory: Path, namespace: str, etc: dict[str, str], **environment: str) -> Iterator[Machine]:
    """A machine with the directory's name, in a network namespace of `hosts`. etc: files to replace in /etc."""
    for name in ("etc", "home"):
        (directory / name).mkdir(parents=True)
    for name, text in etc.items():
        (directory / "etc" / name).write_text(text)
    unshare = ["nsenter", f"--net=/run/netns/{namespace}", "unshare", "--uts", "--pid", "--fork", "--mount-proc"]
    boot = ["sh", str(Path(__file__).with_name("boot.sh")), directory.name, str(directory)]
    with subprocess.Popen([*unshare, *boot], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout and process.stdout.readline() == b"ready\n"
        made = Machine(namespace, directory / "home", process.pid, environment)
        try:
            yield made
        finally:
            made.ok("[ ! -e /var/lib/knarr ] || knarr reset --yes")
