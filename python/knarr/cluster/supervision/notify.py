"""How a role tells the supervisor that it serves, or why it refuses to start.

The supervisor passes the write end of a pipe to each role, with its number in KNARR_NOTIFY_FD. A role writes one
line of JSON: {"ready": true, "version": "..."} or {"refused": "reason", "hint": "what to do"}. A role that was started
manually has no such pipe and writes to standard error.

Roles that need the server are started together with it, so that they load their modules meanwhile. They have
KNARR_HELD set, and continue when the supervisor closes their standard input.
"""

import json
import os
from contextlib import suppress

from knarr.cluster.refusal import Refusal
from knarr.kits.build_stamp import BUILD
lazy from knarr.cluster.documents import StartReport

FD_VARIABLE = "KNARR_NOTIFY_FD"
HELD_VARIABLE = "KNARR_HELD"


def wait_for_server() -> None:
    """Block until the supervisor lets this role continue, or until the supervisor exits."""
    if os.environ.pop(HELD_VARIABLE, None):
        os.read(0, 1)
        with open(os.devnull) as nothing:
            os.dup2(nothing.fileno(), 0)


def is_supervised() -> bool:
    """Whether a supervisor waits for this process's report."""
    return FD_VARIABLE in os.environ


def report_ready() -> None:
    send({"ready": True, "version": str(BUILD)})


def report_refusal(refusal: Refusal) -> None:
    """Report that this role cannot start, and that a restart would not help."""
    send({"refused": refusal.message, "hint": refusal.hint})


def send(message: StartReport) -> None:
    descriptor = os.environ.pop(FD_VARIABLE, None)
    if descriptor is None:
        return
    with suppress(OSError):  # If the supervisor is gone, this role continues without it.
        os.write(int(descriptor), json.dumps(message).encode() + b"\n")
        os.close(int(descriptor))
