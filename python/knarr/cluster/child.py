"""Runs a function in a short-lived child process."""

import ctypes
import gc
import json
import os
from collections.abc import Callable
from typing import Final

from knarr.cluster.refusal import Refusal, os_error_refusal
lazy from knarr.cluster.documents import ChildError

_MFD_CLOEXEC: Final = 1


def run_in_child(work: Callable[[], None], failed: str, about: str | os.PathLike[str] = "") -> None:
    """Run `work` in a child process, so that this process does not import the libraries that `work` needs.

    A Refusal in the child is raised again here.
    failed: the message for other errors. about: the path to report if an OSError has no path.
    """
    reader, writer = os.pipe2(os.O_CLOEXEC)
    child = os.fork()
    if child == 0:
        # Disable GC in the child: collecting the parent's objects could wait for threads that do not exist here.
        gc.disable()
        error: ChildError = {"message": failed}
        try:
            work()
            error = {}
        except Refusal as refusal:
            error = {"message": refusal.message, "hint": refusal.hint}
        except OSError as cause:
            converted = os_error_refusal(cause, about)
            error = {"message": converted.message, "hint": converted.hint}
        except (ArithmeticError, ImportError, ValueError) as cause:
            error["message"] += f": {cause}"
        finally:
            os.write(writer, json.dumps(error).encode())
            os._exit(1 if error else 0)
    os.close(writer)
    with os.fdopen(reader, "rb") as pipe:
        error = json.loads(pipe.read() or json.dumps({"message": failed}))
    os.waitpid(child, 0)
    if error:
        raise Refusal(error["message"], error.get("hint", ""))


def compute_in_child(work: Callable[[], bytes], failed: str) -> bytes:
    """Like `run_in_child`, and return the result of `work`."""
    with open(create_memory_file("result"), "w+b") as result:

        def write_result() -> None:
            result.write(work())
            result.flush()

        run_in_child(write_result, failed)
        result.seek(0)
        return result.read()


def create_memory_file(name: str) -> int:
    """Create a file in memory, and return its descriptor.

    Portable builds of Python, such as conda's, lack os.memfd_create.
    """
    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), _MFD_CLOEXEC)
    if descriptor < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return descriptor
