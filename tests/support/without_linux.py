"""What Linux has and macOS lacks. Installed as `sitecustomize`, this module hides it from each Python process.

That changes only what Python code sees: the kernel and the core are still those of Linux.
"""

import errno
import importlib
import os
import re
import resource
import sys
import types
from typing import Any

#: The names that are missing, by module.
NAMES = {
    "fcntl": r"F_[GS]ETPIPE_SZ|F_\w*SEAL\w*|FICLONE\w*",
    "os": r"O_(PATH|TMPFILE|DIRECT|NOATIME)|P_PIDFD|CLONE_\w+|pipe2|fdatasync|(pidfd|eventfd|memfd|timerfd)\w*|\w+xattr"
    r"|posix_fa\w+|sched_[gs]et(affinity|scheduler|param)|[gs]etres[ug]id|setns|unshare|splice|copy_file_range"
    r"|getrandom",
    "resource": r"prlimit|RUSAGE_THREAD",
    "select": r"epoll|EPOLL\w+|POLLRDHUP",
    "signal": r"sigtimedwait|sigwaitinfo|pidfd_send_signal|SIGRT\w+|SIGPWR",
    "socket": r"AF_(NETLINK|PACKET)|SOCK_(CLOEXEC|NONBLOCK)|SO_(PEERCRED|MARK)"
    r"|TCP_(KEEPIDLE|USER_TIMEOUT|QUICKACK|CORK)",
    "time": r"CLOCK_BOOTTIME|pthread_getcpuclockid",
}
PATHS = re.compile(r"/(proc|sys|run|dev/shm)(/|$)")
ADDRESSES = re.compile(r"\x00.|127\.(?!0\.0\.1$)\d+\.\d+\.\d+$")  # abstract sockets, and other loopback addresses
C_FUNCTIONS = re.compile(r"prctl|inotify\w+|setns|unshare|malloc_trim")
OPEN_FILES = 256  # the soft limit in a terminal of macOS


def _matches(pattern: re.Pattern[str], value: object) -> bool:
    return isinstance(value, (str, bytes, os.PathLike)) and bool(pattern.match(os.fsdecode(value)))


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event in ("open", "os.listdir", "os.scandir", "os.mkdir") and _matches(PATHS, arguments[0]):
        raise FileNotFoundError(errno.ENOENT, "only on Linux", arguments[0])
    if event in ("socket.bind", "socket.connect"):
        address = arguments[1][0] if isinstance(arguments[1], tuple) else arguments[1]
        if _matches(ADDRESSES, address) or _matches(PATHS, address):
            raise OSError(errno.EADDRNOTAVAIL, "only on Linux", address)
    if event == "ctypes.dlsym" and _matches(C_FUNCTIONS, arguments[1]):
        raise AttributeError(arguments[1])


def hide_linux() -> None:
    for name, pattern in NAMES.items():
        module = importlib.import_module(name)
        for attribute in filter(re.compile(pattern).fullmatch, dir(module)):
            value = vars(module).pop(attribute)
            if attribute == "TCP_KEEPIDLE":
                vars(module)["TCP_KEEPALIVE"] = value
    os.process_cpu_count = os.cpu_count  # as wherever sched_getaffinity is missing
    access = os.access
    os.access = lambda path, *others, **options: not _matches(PATHS, path) and access(path, *others, **options)
    resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    sys.addaudithook(_audit)
    # The standard library would look for files that only a Python for macOS has.
    importlib.import_module("sysconfig").get_config_vars()
    sys.modules["_scproxy"] = types.SimpleNamespace(
        _get_proxies=dict, _get_proxy_settings=lambda: {"exclude_simple": False}
    )
    sys.platform = "darwin"


if __name__ == "sitecustomize":
    hide_linux()
