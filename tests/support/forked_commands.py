"""Runs `knarr` commands as forks of fork_server.py. Imports are most of the CPU time of a command and of `knarr up`.

The caller starts the real program whenever a fork could differ from it, and for the first use of each command.
"""

import marshal
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
import time
import zlib
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

KNARR = Path(sys.executable).with_name("knarr")
SET_HOSTNAME = 'echo "$0" >/proc/sys/kernel/hostname && exec "$@"'
# Neither the interpreter's start nor an import depends on these, or on those of proxies.
FREE_VARIABLES = {"HOME", "KUBECONFIG", "PATH", "PYTEST_CURRENT_TEST"}
# The real program takes about this long to start on a fast machine. Tests should have the same pace with both.
START_SECONDS = 0.2
ARGUMENTS_LENGTH_MAX = 4000


class HostCommand(NamedTuple):
    words: Sequence[str]
    network: str  # the file of a namespace
    hostname: str
    directory: str


def split_prefix(words: Sequence[str]) -> HostCommand:
    """Understands the `prefix` of a HostCluster, unless that enters a mount namespace, and `env --chdir`."""
    network, hostname, directory = "/proc/thread-self/ns/net", "", os.getcwd()
    match words:
        case ["nsenter", flag, *rest] if flag.startswith("--net="):
            network = flag.removeprefix("--net=")
            words = rest
    match words:
        case ["unshare", "--uts", "sh", "-c", script, name, *rest] if script == SET_HOSTNAME:
            hostname, words = name, rest
    match words:
        case ["env", flag, *rest] if flag.startswith("--chdir="):
            directory, words = os.path.abspath(flag.removeprefix("--chdir=")), rest
    return HostCommand(words, network, hostname, directory)


class ForkedCommand:
    """A running command, with `pid`, `wait` and `send_signal` like those of `subprocess.Popen`."""

    def __init__(self, words: Sequence[str], replies: socket.socket) -> None:
        self._words = words
        self._replies = replies
        self._code: int | None = None
        pid = replies.recv(16)
        assert pid, "the fork server has ended"
        self.pid = int(pid)

    def wait(self, timeout: float | None) -> int:
        if self._code is None:
            self._replies.settimeout(timeout)
            try:
                self._code = int(self._replies.recv(16))
            except TimeoutError:
                raise subprocess.TimeoutExpired(self._words, timeout or 0) from None
            self._replies.close()
        return self._code

    def send_signal(self, number: int) -> None:
        """Does nothing once the command has ended."""
        if self._code is None and not select.select([self._replies], [], [], 0)[0]:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)


class ForkServer:
    """Several threads may use it at once.

    used_verbs: a directory in which the servers of one run note the commands that have run as the real program.
    """

    def __init__(self, used_verbs: Path | None = None) -> None:
        self._environment = dict(os.environ)
        self._cleanup = ExitStack()
        self._used_verbs = used_verbs or Path(self._cleanup.enter_context(tempfile.TemporaryDirectory()))
        self._requests, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", Path(__file__).with_name("fork_server.py"), str(theirs.fileno())],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
            )

    def close(self) -> None:
        self._requests.shutdown(socket.SHUT_WR)  # A script's process may still have a copy.
        self._requests.close()
        self._process.wait()
        self._cleanup.close()

    def write_program(self, path: Path) -> int:
        """Write a stand-in for `knarr`. Returns a descriptor that its callers must inherit."""
        server = self._requests.fileno()
        path.write_text(
            f"#!{sys.executable} -IS\n"
            "import sys\n"
            f"sys.path.append({os.path.dirname(__file__)!r})\n"
            "import fork_client\n"
            f"fork_client.main({server})\n"
        )
        path.chmod(0o755)
        return server

    def run(
        self, words: Sequence[str], stdin: str | None, timeout: float, environment: Mapping[str, str]
    ) -> subprocess.CompletedProcess[str] | None:
        """Like `subprocess.run`. Returns None if the caller must start the program itself."""
        command = split_prefix(words)
        if not self._can_fork(command, environment) or self._is_first_use(command.words[1]):
            return None
        time.sleep(START_SECONDS)
        with ExitStack() as stack:
            network = stack.enter_context(open(command.network, "rb"))
            given, out, err = (stack.enter_context(tempfile.TemporaryFile("w+")) for _ in range(3))
            given.write(stdin or "")
            given.seek(0)
            code = self._fork(command, environment, [file.fileno() for file in (network, given, out, err)], timeout)
            out.seek(0)
            err.seek(0)
            if code is None:
                raise subprocess.TimeoutExpired(words, timeout, bytes(out.buffer.read()), bytes(err.buffer.read()))
            return subprocess.CompletedProcess(words, code, out.read(), err.read())

    def start(self, words: Sequence[str], environment: Mapping[str, str], files: list[int]) -> ForkedCommand | None:
        """Like `subprocess.Popen` with these three standard files. Returns None if the command cannot be forked."""
        command = split_prefix(words)
        if not self._can_fork(command, environment):
            return None
        with open(command.network, "rb") as network:
            return self._send(command, environment, [network.fileno(), *files])

    def start_module(self, module: str, environment: Mapping[str, str], files: list[int]) -> ForkedCommand | None:
        """Like `start`, for `python -P -m MODULE`. Returns None for the module's first use, too."""
        if not self._has_same_variables(environment) or self._is_first_use(module):
            return None
        command = split_prefix(["-P", "-m", module])
        with open(command.network, "rb") as network:
            return self._send(command, environment, [network.fileno(), *files])

    def _is_first_use(self, verb: str) -> bool:
        try:
            (self._used_verbs / f"{zlib.crc32(verb.encode()):x}").touch(exist_ok=False)
        except FileExistsError:
            return False
        return True

    def _has_same_variables(self, environment: Mapping[str, str]) -> bool:
        changed = {name for name, _ in environment.items() ^ self._environment.items()}
        return all(name in FREE_VARIABLES or name.lower().endswith("_proxy") for name in changed)

    def _can_fork(self, command: HostCommand, environment: Mapping[str, str]) -> bool:
        return (
            len(command.words) > 1
            and command.words[0] == str(KNARR)
            and sum(map(len, command.words)) <= ARGUMENTS_LENGTH_MAX
            and self._has_same_variables(environment)
            and os.path.exists(command.network)
            and os.path.isdir(command.directory)
        )

    def _fork(
        self, command: HostCommand, environment: Mapping[str, str], descriptors: list[int], timeout: float
    ) -> int | None:
        """Returns the exit code, or None if the command was killed at the timeout."""
        forked = self._send(command, environment, descriptors)
        with suppress(subprocess.TimeoutExpired):
            return forked.wait(timeout)
        forked.send_signal(signal.SIGKILL)
        forked.wait(None)
        return None

    def _send(self, command: HostCommand, environment: Mapping[str, str], descriptors: list[int]) -> ForkedCommand:
        variables = {name: os.fspath(value) for name, value in environment.items()}
        request = command._asdict() | {"words": [*command.words], "environment": variables}
        replies, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            socket.send_fds(self._requests, [marshal.dumps(request)], [theirs.fileno(), *descriptors])
        return ForkedCommand(command.words, replies)


# tests/conftest.py sets it for the files that may use it.
server: ForkServer | None = None
