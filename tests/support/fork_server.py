"""Imports knarr once, and then forks for each command that forked_commands.py sends.

A request is JSON with five descriptors: a socket for replies, the network namespace, and the three standard files.
The replies are the command's pid, and then its exit code. The server ends when its client does.
"""

from __future__ import annotations

import atexit
import ctypes
import gc
import importlib
import json
import os
import pkgutil
import signal
import socket
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

from knarr.kits.system import relaunch

# These must not read the environment, the time or the pid while they are imported.
PACKAGES = ("agent", "api", "apiserver", "cli", "client", "cluster", "controllers", "diagnosis", "kubectl", "network")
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


def leak_modules() -> None:
    """Python frees each module of `sys.modules` at exit. That would copy most of the pages that the forks share."""
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(dict(sys.modules)))
    sys.modules.clear()


def fork_for_each_request(requests: socket.socket) -> tuple[bytes, list[int]]:
    """Returns only in the children, each with its request."""
    with requests:
        while True:
            request, descriptors, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 5)
            if not request:
                os._exit(0)
            if os.fork() == 0:
                signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                return request, descriptors
            for descriptor in descriptors:
                os.close(descriptor)


def fork_and_report(replies: int) -> None:
    """Returns only in the child. The parent waits for it."""
    if pid := os.fork():
        try:
            os.write(replies, b"%d" % pid)
            os.write(replies, b"%d" % relaunch.ForkedChild(pid).wait())
        finally:
            os._exit(0)
    os.close(replies)


def enter_host(network: int, hostname: str) -> None:
    if not os.path.samestat(os.fstat(network), os.stat("/proc/self/ns/net")) and LIBC.setns(network, CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "setns")
    os.close(network)
    if hostname:
        if LIBC.unshare(CLONE_NEWUTS):
            raise OSError(ctypes.get_errno(), "unshare")
        socket.sethostname(hostname)


def become_command(requests: socket.socket) -> None:
    """Returns only in the children, each with the files, variables and arguments of its command."""
    text, (replies, network, *files) = fork_for_each_request(requests)
    fork_and_report(replies)

    for number, file in enumerate(files):
        os.dup2(file, number)
        os.close(file)
    request = json.loads(text)
    enter_host(network, request["hostname"])
    os.chdir(request["directory"])
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.argv = request["words"]
    if not relaunch._set_command_line([sys.executable, *sys.argv]):  # knarr finds its processes by that.
        os.execv(sys.argv[0], sys.argv)


def wait_until_single_threaded() -> None:
    """A thread that has been joined can take a moment to leave the kernel."""
    deadline = time.monotonic() + 10
    while not relaunch.is_single_threaded():
        assert time.monotonic() < deadline, "an import has started a thread"
        time.sleep(0.01)


def main() -> None:
    atexit.register(leak_modules)  # The first handler runs last.
    gc.disable()
    # Importing the core seeds Rust's RandomState for the importing thread, whose forks would all draw the same ids.
    with ThreadPoolExecutor(1) as importer:
        importer.submit(import_packages).result()
    wait_until_single_threaded()
    gc.freeze()
    gc.enable()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    try:
        become_command(socket.socket(fileno=int(sys.argv[1])))
    except Exception:  # noqa: BLE001 - the exit code must differ from that of a command which fails
        traceback.print_exc()
        os._exit(os.EX_SOFTWARE)
    importlib.import_module("knarr.cli").main()


if __name__ == "__main__":
    main()
