"""Runs a function in a short-lived child process."""

from __future__ import annotations

import gc
import json
import os
from collections.abc import Callable

from knarr.cluster.refusal import Refusal, refused_by_machine


def in_child(work: Callable[[], None], failed: str, about: str | os.PathLike[str] = "") -> None:
    """Run `work` in a child process, so that this one does not load what it needs. Refusals of the child are raised
    here; `failed` describes other errors. about: what a system error concerns if it names no file."""
    reader, writer = os.pipe2(os.O_CLOEXEC)
    child = os.fork()
    if child == 0:
        # Disable GC in the child: collecting the parent's objects could wait for threads that do not exist here.
        gc.disable()
        said = {"message": failed}
        try:
            work()
            said = {}
        except Refusal as refusal:
            said = {"message": refusal.message, "hint": refusal.hint}
        except OSError as cause:
            told = refused_by_machine(cause, about)
            said = {"message": told.message, "hint": told.hint}
        except (ArithmeticError, ImportError, ValueError) as cause:
            said["message"] += f": {cause}"
        finally:
            os.write(writer, json.dumps(said).encode())
            os._exit(1 if said else 0)
    os.close(writer)
    with os.fdopen(reader, "rb") as pipe:
        said = json.loads(pipe.read() or json.dumps({"message": failed}))
    os.waitpid(child, 0)
    if said:
        raise Refusal(said["message"], said.get("hint", ""))
