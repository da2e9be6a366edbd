"""Runs another `knarr` command in a forked process without exec, so that it shares the modules of its parent.

Seen from outside, the result is the same as after exec: /proc shows the new command line and environment.
"""

import ctypes
import gc
import os
import runpy
import signal
import struct
import sys
import traceback
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NoReturn

from knarr.kits.system.process import stat_fields

_PR_SET_NAME, _PR_SET_MM, _PR_SET_MM_MAP = 15, 35, 14
# start_code, end_code, start_data, end_data, start_brk and start_stack, numbered as in proc_pid_stat(5)
_LAYOUT_FIELDS = (26, 27, 45, 46, 47, 28)
_FIRST_FIELD = 3  # the number of the first field that `stat_fields` returns


@dataclass(slots=True)
class ForkedChild:
    """A forked child process. It implements only the part of Popen's interface that reaps a child."""

    pid: int

    def wait(self) -> int:
        """Wait for the child; call this only once. Returns the exit status, or the negated signal."""
        try:
            return os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])
        except ChildProcessError:  # SIGCHLD is ignored, so the kernel has dropped the status.
            return 0


def is_single_threaded() -> bool:
    """Whether the process has one thread.

    Only then may a forked child continue without exec. Otherwise the child would inherit locks that other threads hold,
    but not the threads that release them.
    """
    return len(os.listdir("/proc/self/task")) == 1


def fork_command(
    program: Sequence[str], arguments: Sequence[str], environment: Mapping[str, str], stdin: int, log: int, kept: int
) -> ForkedChild:
    """Start a command in a new session, with only these descriptors. Raises OSError."""
    gc.freeze()  # A collection writes to every object, which would copy all shared pages.
    sys.stderr.flush()
    # Block signals around the fork, so that the child never runs a handler that it inherited from the parent.
    handled = {number for number in signal.valid_signals() if callable(signal.getsignal(number))}
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, handled)
    try:
        if pid := os.fork():
            return ForkedChild(pid)
        try:
            os.setsid()
            signal.set_wakeup_fd(-1)
            replace_descriptors(stdin, log, kept)
            for number in handled:
                signal.signal(number, signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
            os.environ.update(environment)
            relaunch(program, arguments)
        except Exception:  # noqa: BLE001 - the child must never return into its parent's code
            traceback.print_exc()
        finally:
            os._exit(1)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def replace_descriptors(stdin: int, log: int, kept: int) -> None:
    """Redirect the standard files, and close all others but `kept`."""
    for old, new in ((stdin, 0), (log, 1), (log, 2)):
        os.dup2(old, new)
    os.closerange(3, kept)
    os.closerange(kept + 1, max(map(int, os.listdir("/proc/self/fd"))) + 1)
    os.set_inheritable(kept, True)


def relaunch(program: Sequence[str], arguments: Sequence[str]) -> NoReturn:
    """Become the command `knarr ARGUMENTS`. Uses exec if the kernel cannot show a new command line. Raises OSError."""
    if not _set_command_line([*program, *arguments]):
        os.execv(program[0], [*program, *arguments])
    ctypes.CDLL(None).prctl(_PR_SET_NAME, os.fsencode(os.path.basename(program[0])))
    gc.freeze()  # Collecting the parent's garbage could close descriptors whose numbers this process has reused.
    sys.argv, status = ["knarr", *arguments], 0
    try:
        runpy.run_module("knarr", run_name="__main__")
    except SystemExit as end:
        status = end.code if isinstance(end.code, int) else int(end.code is not None)
    except BaseException as error:  # noqa: BLE001 - handled as the interpreter would
        sys.excepthook(type(error), error, error.__traceback__)
        status = 1
    # Py_Exit joins threads and runs exit handlers. Unlike `sys.exit`, it skips the parent's `finally` blocks.
    ctypes.pythonapi.Py_Exit(status)
    raise AssertionError("Py_Exit returned")


def _set_command_line(words: Sequence[str]) -> bool:
    """Show these words and the current environment in /proc. Needs no privileges. Source: PR_SET_MM_MAP(2const)."""
    command = b"".join(os.fsencode(word) + b"\0" for word in words)
    text = command + b"".join(b"%s=%s\0" % pair for pair in os.environb.items())
    libc = ctypes.CDLL(None)
    libc.malloc.restype = libc.sbrk.restype = ctypes.c_size_t
    libc.malloc.argtypes = libc.sbrk.argtypes = [ctypes.c_size_t]
    libc.prctl.argtypes = [ctypes.c_int, ctypes.c_ulong, ctypes.c_char_p, ctypes.c_ulong, ctypes.c_ulong]
    # This buffer is never freed, because the kernel reads it for as long as the process lives.
    fields, start = stat_fields("/proc/self/stat"), libc.malloc(len(text))
    if not start or len(fields) <= max(_LAYOUT_FIELDS) - _FIRST_FIELD:
        return False
    ctypes.memmove(start, text, len(text))
    *segments, stack = (int(fields[number - _FIRST_FIELD]) for number in _LAYOUT_FIELDS)
    middle, end, heap_end = start + len(command), start + len(text), libc.sbrk(0)
    layout = struct.pack("11QPIi", *segments, heap_end, stack, start, middle, middle, end, 0, 0, -1)
    # If the heap has grown meanwhile, the kernel was given a wrong `heap_end`. Return False, so that the caller execs.
    return bool(libc.prctl(_PR_SET_MM, _PR_SET_MM_MAP, layout, len(layout), 0) == 0 and libc.sbrk(0) == heap_end)
