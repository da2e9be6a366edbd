"""Imports knarr once, and then forks for each command that forked_commands.py or fork_client.py sends.

A request is a marshalled dict with descriptors: a socket for replies, the network namespace, the working directory,
the three standard files, and for a supervisor the pipe on which it reports. The replies are the command's pid, and then
its exit code. The server ends when its standard input does.
"""

import atexit
import ctypes
import gc
import importlib
import marshal
import os
import pkgutil
import runpy
import select
import signal
import socket
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple, NoReturn

from knarr.kits.system import relaunch
from knarr.kits.system.process import SYS_PIDFD_OPEN

# These must not read the environment, the time or the pid while they are imported.
PACKAGES = (
    "admission", "agent", "api", "apiserver", "checks", "cli", "client", "cluster", "compose", "controllers",
    "diagnosis", "images", "ingress", "kubectl", "logs", "manifests", "network", "notifications", "plan_engine",
    "planning", "releasing", "status", "tenants", "undo", "volumes",
)  # fmt: skip
# Roles import these lazily.
LAZY_MODULES = ("knarr.kits.oci", "uvloop")
# These start `python -P -m MODULE`, and use `sys` for nothing else.
MODULE_STARTERS = (
    "knarr.cluster.roles.verdict_runner",
    "knarr.cluster.supervision.notifier_timer",
    "knarr.planning.child",
    "knarr.volumes.master.service",
)
NOTIFY_VARIABLE = "KNARR_NOTIFY_FD"
REQUEST_BYTES_MAX = 100_000
CLONE_NEWUTS = 0x04000000
CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)
EXECV = os.execv


def import_packages() -> None:
    for name in PACKAGES:
        package = importlib.import_module(f"knarr.{name}")
        for module in pkgutil.walk_packages(package.__path__, f"knarr.{name}."):
            if not module.name.endswith("__main__"):
                importlib.import_module(module.name)
    for name in LAZY_MODULES:
        importlib.import_module(name)


def fork_children_too(directory: str) -> None:
    """Have this server also start the interpreters that a command would start, except those of restarted roles."""
    client = SimpleNamespace(**runpy.run_path(os.path.join(os.path.dirname(__file__), "fork_client.py")))
    for name in MODULE_STARTERS:
        sys.modules[name].sys = SimpleNamespace(executable=f"{directory}/{client.PYTHON}")

    def execv(program: str, words: list[str]) -> NoReturn:
        if words[2:3] == ["up"] and NOTIFY_VARIABLE in os.environ:
            client.send(directory, words[1:], int(os.environ[NOTIFY_VARIABLE])).recv(16)
            os._exit(0)
        EXECV(program, words)

    os.execv = execv


class QuickExit:
    """Ends a command or a role after its threads and exit handlers, but before Python frees its modules and types.

    Freeing them would copy most of the pages that the forks share, which costs more than most commands.
    """

    def __init__(self) -> None:
        self._status: int | None = None
        atexit.register(self._exit)  # The first handler runs last.

    def run(self, entry_point: Callable[[], None]) -> None:
        try:
            entry_point()
        except SystemExit as end:
            if isinstance(end.code, int | None):
                self._status = end.code or 0
            raise
        self._status = 0

    def _exit(self) -> None:
        if self._status is not None:
            with suppress(OSError, ValueError):  # Python reports that itself.
                sys.stdout.flush()
                sys.stderr.flush()
                os._exit(self._status)


class Command(NamedTuple):
    pid: int
    replies: int
    is_tied: bool  # whether it must die with its caller

    def reply(self, number: int) -> None:
        with suppress(ConnectionError):  # The caller was killed.
            os.write(self.replies, b"%d" % number)


def report_until_next_request(requests: socket.socket, running: dict[int, Command]) -> None:
    """Send the exit codes of the commands that end. running: by their pidfds."""
    while True:
        callers = {each.replies: pidfd for pidfd, each in running.items() if each.is_tied}
        ready = select.select([0, requests.fileno(), *running, *callers], [], [])[0]
        if 0 in ready:
            os._exit(0)
        for pidfd in (callers[each] for each in callers.keys() & ready):
            os.kill(running[pidfd].pid, signal.SIGKILL)
            running[pidfd] = running[pidfd]._replace(is_tied=False)
        for pidfd in running.keys() & ready:
            command = running.pop(pidfd)
            command.reply(relaunch.ForkedChild(command.pid).wait())
            close_all([pidfd, command.replies])
        if requests.fileno() in ready:
            return


def fork_for_each_request(requests: socket.socket) -> tuple[dict, list[int]]:
    """Returns only in the children, each with its request, and the descriptors but the first."""
    running: dict[int, Command] = {}
    with requests:
        while True:
            report_until_next_request(requests, running)
            text, (replies, *files), _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 7)
            request = marshal.loads(text)
            pid = os.fork()
            if pid == 0:
                close_all([replies, *running, *(each.replies for each in running.values())])
                return request, files
            close_all(files)
            command = Command(pid, replies, request.get("is_tied", False))
            running[LIBC.syscall(SYS_PIDFD_OPEN, pid, 0)] = command
            command.reply(pid)


def close_all(descriptors: list[int]) -> None:
    for descriptor in descriptors:
        os.close(descriptor)


def enter_host(network: int, hostname: str) -> None:
    if not os.path.samestat(os.fstat(network), os.stat("/proc/self/ns/net")) and LIBC.setns(network, CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "setns")
    os.close(network)
    if hostname not in ("", socket.gethostname()):
        if LIBC.unshare(CLONE_NEWUTS):
            raise OSError(ctypes.get_errno(), "unshare")
        socket.sethostname(hostname)


def replace_standard_files(files: list[int]) -> None:
    """The streams are made anew, because they remember whether their file can seek."""
    for number, (name, file) in enumerate(zip(("stdin", "stdout", "stderr"), files, strict=True)):
        os.dup2(file, number)
        os.close(file)
        old = getattr(sys, name)
        buffering = 1 if name == "stderr" else -1
        setattr(sys, name, os.fdopen(number, old.mode, buffering, old.encoding, errors=old.errors, closefd=False))


def become_command(requests: socket.socket) -> None:
    """Returns only in the children, each with the files, variables and arguments of its command."""
    request, (network, directory, *files) = fork_for_each_request(requests)
    replace_standard_files(files[:3])
    enter_host(network, request["hostname"])
    os.fchdir(directory)
    os.close(directory)
    if "umask" in request:
        os.umask(request["umask"])
    os.environ.clear()
    os.environ.update(request["environment"])
    for notify in files[3:]:
        os.setsid()
        os.environ[NOTIFY_VARIABLE] = str(notify)
    sys.argv = request["words"]
    if not relaunch._set_command_line([sys.executable, *sys.argv]):  # knarr finds its processes by that.
        EXECV(sys.executable, [sys.executable, *sys.argv])


def wait_until_single_threaded() -> None:
    """A thread that has been joined can take a moment to leave the kernel."""
    deadline = time.monotonic() + 10
    while not relaunch.is_single_threaded():
        assert time.monotonic() < deadline, "an import has started a thread"
        time.sleep(0.01)


def main() -> None:
    quick_exit = QuickExit()
    gc.disable()
    # Importing the core seeds Rust's RandomState for the importing thread, whose forks would all draw the same ids.
    with ThreadPoolExecutor(1) as importer:
        importer.submit(import_packages).result()
    wait_until_single_threaded()
    cli = importlib.import_module("knarr.cli")
    cli.main = partial(quick_exit.run, cli.main)  # The roles that a command forks also start there.
    fork_children_too(sys.argv[2])
    gc.freeze()
    gc.enable()
    try:
        become_command(socket.socket(fileno=int(sys.argv[1])))
    except Exception:  # noqa: BLE001 - the exit code must differ from that of a command which fails
        traceback.print_exc()
        os._exit(os.EX_SOFTWARE)
    match sys.argv:
        case ["-P", "-m", module, *arguments]:
            sys.argv = [module, *arguments]
            if not hasattr(sys.modules[module], "__path__"):
                del sys.modules[module]  # runpy would warn
            quick_exit.run(partial(runpy.run_module, module, run_name="__main__"))
        case _:
            cli.main()


if __name__ == "__main__":
    main()
