"""Runs a stand-in for etcd or kube-apiserver: stops it when its parent exits, and shows its errors to the user."""

import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Final
lazy import shutil
lazy import traceback

from knarr.cluster.refusal import Refusal, os_error_refusal
from knarr.testing.envtest.flags import Flags

PARENT_POLL_SECONDS: Final = 1.0


def run_stand_in(serve: Callable[[Flags, Callable[[], bool]], None]) -> None:
    """Run a stand-in's `serve` function.

    `serve` gets a function that tells whether the suite still runs. envtest starts each stand-in in its own process
    group, so Ctrl-C does not reach the stand-in. It must notice the end of the suite by itself.
    """
    parent = os.getppid()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: sys.exit(0))
    try:
        return serve(Flags(sys.argv[1:]), lambda: os.getppid() == parent)
    except Refusal as refusal:
        message = refusal.text()
    except OSError as error:
        message = os_error_refusal(error).text()
    except Exception:  # noqa: BLE001 - nobody would see Python's own report
        message = traceback.format_exc()
    _report(f"{os.path.basename(sys.argv[0])} (knarr envtest): {message}\n", parent)
    sys.exit(1)


def remove_abandoned(directory: str) -> None:
    """After the suite has died, remove a temporary directory of envtest.

    If the suite has chosen the directory itself, the directory is kept.
    """
    if os.path.basename(directory).startswith("k8s_test_framework_"):
        shutil.rmtree(directory, ignore_errors=True)


def _report(text: str, parent: int) -> None:
    """Show a text to the user.

    By default, envtest discards our output and reports only a timeout. In that case, write the text to the suite's own
    standard error through /proc. If that fails, write it to the terminal.
    """
    sys.stderr.write(text)
    if os.path.samestat(os.fstat(2), os.stat(os.devnull)):
        _write(os.path.join(os.path.dirname(sys.argv[0]), "last-error.txt"), text, os.O_CREAT | os.O_TRUNC)
        if not _write(f"/proc/{parent}/fd/2", text, os.O_APPEND):
            _write("/dev/tty", text, os.O_APPEND)


def _write(path: str, text: str, mode: int) -> bool:
    with suppress(OSError):
        with open(os.open(path, os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY | mode, 0o644), "wb") as file:
            file.write(os.fsencode(text))
        return True
    return False
