"""Imports knarr once, and then forks for each command that forked_commands.py or fork_client.py sends.

A request is a marshalled dict with five descriptors: a socket for replies, the network namespace, and the three
standard files. The replies are the command's pid, and then its exit code. The server ends when its client does.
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
import socket
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from knarr.kits.system import relaunch
from knarr.kits.system.process import SYS_PIDFD_OPEN

# These must not read the environment, the time or the pid while they are imported.
PACKAGES = (
    "admission", "agent", "api", "apiserver", "checks", "cli", "client", "cluster", "compose", "controllers",
    "diagnosis", "images", "ingress", "kubectl", "logs", "manifests", "network", "notifications", "plan_engine",
    "planning", "releasing", "status", "tenants", "undo", "volumes",
)  # fmt: skip
REQUEST_BYTES_MAX = 100_000
CLONE_NEWUTS = 0x04000000
CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)


def import_packages() -> None:
    for name in PACKAGES:
        package = importlib.import_module(f"knarr.{name}")
        for module in pkgutil.walk_packages(package.__path__, f"knarr.{name}."):
            if not module.name.endswith("__main__"):
                importlib.import_module(module.name)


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

    def reply(self, number: int) -> None:
        with suppress(ConnectionError):  # The caller was killed.
            os.write(self.replies, b"%d" % number)


def report_until_next_request(requests: socket.socket, running: dict[int, Command]) -> None:
    """Send the exit codes of the commands that end. running: by their pidfds."""
    while True:
        ready = select.select([requests.fileno(), *running], [], [])[0]
        for pidfd in running.keys() & ready:
            command = running.pop(pidfd)
            command.reply(relaunch.ForkedChild(command.pid).wait())
            close_all([pidfd, command.replies])
        if requests.fileno() in ready:
            return


def fork_for_each_request(requests: socket.socket) -> tuple[bytes, list[int]]:
    """Returns only in the children, each with its request, its network namespace and its standard files."""
    running: dict[int, Command] = {}
    with requests:
        while True:
            report_until_next_request(requests, running)
            request, descriptors, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 5)
            if not request:
                os._exit(0)
            replies, *files = descriptors
            pid = os.fork()
            if pid == 0:
                close_all([replies, *running, *(each.replies for each in running.values())])
                return request, files
            close_all(files)
            command = Command(pid, replies)
            running[LIBC.syscall(SYS_PIDFD_OPEN, pid, 0)] = command
            command.reply(pid)


def close_all(descriptors: list[int]) -> None:
    for descriptor in descriptors:
        os.close(descriptor)


def enter_host(network: int, hostname: str) -> None:
    if not os.path.samestat(os.fstat(network), os.stat("/proc/self/ns/net")) and LIBC.setns(network, CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "setns")
    os.close(network)
    if hostname:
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
    text, (network, *files) = fork_for_each_request(requests)
    replace_standard_files(files)
    request = marshal.loads(text)
    enter_host(network, request["hostname"])
    os.chdir(request["directory"])
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.argv = request["words"]
    if not relaunch._set_command_line([sys.executable, *sys.argv]):  # knarr finds its processes by that.
        os.execv(sys.executable, [sys.executable, *sys.argv])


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
    gc.freeze()
    gc.enable()
    try:
        become_command(socket.socket(fileno=int(sys.argv[1])))
    except Exception:  # noqa: BLE001 - the exit code must differ from that of a command which fails
        traceback.print_exc()
        os._exit(os.EX_SOFTWARE)
    match sys.argv:
        case ["-P", "-m", module]:
            runpy.run_module(module, run_name="__main__")
        case _:
            cli.main()


if __name__ == "__main__":
    main()
