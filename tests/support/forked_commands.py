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
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from tests.support import fork_client

KNARR = Path(sys.executable).with_name("knarr")
SET_HOSTNAME = 'echo "$0" >/proc/sys/kernel/hostname && exec "$@"'
# Neither the interpreter's start nor an import depends on these, or on those of proxies.
FREE_VARIABLES = {"COMPOSE_FILE", "DOCKER_HOST", "HOME", "KUBECONFIG", "PATH", "PYTEST_CURRENT_TEST"}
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
        self.real_verbs: tuple[str, ...] = ()  # These are left to the real program every time.
        self._cleanup = ExitStack()
        # The path of a socket must be short, so TMPDIR may not do.
        self._directory = Path(self._cleanup.enter_context(tempfile.TemporaryDirectory(prefix="forks-", dir="/tmp")))
        self._used_verbs = self._directory / fork_client.USED_COMMANDS
        if used_verbs:
            self._used_verbs.symlink_to(used_verbs)
        else:
            self._used_verbs.mkdir()
        self.program = self._directory / "knarr"  # a stand-in, for scripts
        self.program.write_text(
            f"#!{sys.executable} -IS\n"
            "import sys\n"
            f"sys.path.append({os.path.dirname(__file__)!r})\n"
            "import fork_client\n"
            f"fork_client.main({str(self._directory)!r})\n"
        )
        self.program.chmod(0o755)
        (self._directory / fork_client.PYTHON).symlink_to(self.program)
        self._requests = self._cleanup.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as theirs:
            theirs.bind(str(self._directory / fork_client.SOCKET))
            self._requests.connect(theirs.getsockname())
            script = Path(__file__).with_name("fork_server.py")
            self._process = subprocess.Popen(
                [sys.executable, "-P", script, str(theirs.fileno()), self._directory],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
            )

    def close(self) -> None:
        self._process.communicate(b"end")  # A forked process of the tests may still have a copy of the pipe.
        self._cleanup.close()

    def run(
        self, words: Sequence[str], stdin: str | None, timeout: float, environment: Mapping[str, str]
    ) -> subprocess.CompletedProcess[str] | None:
        """Like `subprocess.run`. Returns None if the caller must start the program itself."""
        command = split_prefix(words)
        if not self._can_fork(command, environment) or self._is_first_use(command.words[1]):
            return None
        time.sleep(START_SECONDS)
        with ExitStack() as stack:
            given, out, err = (stack.enter_context(tempfile.TemporaryFile("w+")) for _ in range(3))
            given.write(stdin or "")
            given.seek(0)
            code = self._fork(command, environment, [file.fileno() for file in (given, out, err)], timeout)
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
        return self._send(command, environment, files)

    def start_module(self, module: str, environment: Mapping[str, str], files: list[int]) -> ForkedCommand | None:
        """Like `start`, for `python -P -m MODULE`. Returns None for the module's first use, too."""
        if not self._has_same_variables(environment) or self._is_first_use(module):
            return None
        return self._send(split_prefix(["-P", "-m", module]), environment, files)

    def _is_first_use(self, verb: str) -> bool:
        return fork_client.is_first_use(str(self._used_verbs), verb)

    def _has_same_variables(self, environment: Mapping[str, str]) -> bool:
        changed = {name for name, _ in environment.items() ^ self._environment.items()}
        return all(name in FREE_VARIABLES or name.lower().endswith("_proxy") for name in changed)

    def _can_fork(self, command: HostCommand, environment: Mapping[str, str]) -> bool:
        return (
            len(command.words) > 1
            and command.words[0] == str(KNARR)
            and command.words[1] not in self.real_verbs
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
        request = {"words": [*command.words], "hostname": command.hostname, "environment": variables}
        replies, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs, ExitStack() as stack:
            places = (os.open(command.network, os.O_RDONLY), os.open(command.directory, os.O_PATH))
            for place in places:
                stack.callback(os.close, place)
            socket.send_fds(self._requests, [marshal.dumps(request)], [theirs.fileno(), *places, *descriptors])
        return ForkedCommand(command.words, replies)


# tests/conftest.py sets it for the files that may use it.
server: ForkServer | None = None


def knarr_for_scripts() -> Path:
    """`knarr`, or its stand-in. The script must not change a variable on which an import depends."""
    return server.program if server else KNARR
