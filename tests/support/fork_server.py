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
import threading
import traceback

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
    assert relaunch.is_single_threaded(), "an import has started a thread"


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


def serve(requests: socket.socket) -> None:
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
    # This handles SystemExit and other exceptions as in a script, although it runs in a thread.
    has_raised = ctypes.pythonapi.PyRun_SimpleString(b"import knarr.cli; knarr.cli.main()")
    ctypes.pythonapi.Py_Exit(1 if has_raised else 0)


def serve_or_exit(requests: socket.socket) -> None:
    try:
        serve(requests)
    except Exception:  # noqa: BLE001 - a failed thread would leave the exit code 0
        traceback.print_exc()
        os._exit(os.EX_SOFTWARE)


def main() -> None:
    atexit.register(leak_modules)  # The first handler runs last.
    gc.disable()
    import_packages()
    gc.freeze()
    gc.enable()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    # Importing the core seeded Rust's RandomState for this thread, so its forks would all draw the same ids.
    # A new thread has no seed yet, and becomes the main thread of each fork.
    thread = threading.Thread(target=serve_or_exit, args=[socket.socket(fileno=int(sys.argv[1]))])
    thread.start()
    thread.join()


if __name__ == "__main__":
    main()
