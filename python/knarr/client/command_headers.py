"""Marks the writes of one command, so that a knarr cluster's history shows them as one entry.

The headers are those of kubectl (KEP-859). Other servers ignore them.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any, Final
lazy import hashlib

#: Tasks inherit the headers, but threads and child processes do not.
_HEADERS: Final[ContextVar[tuple[tuple[str, str], ...]]] = ContextVar("command_headers", default=())
_LISTENER: Final[ContextVar[Callable[[str], object] | None]] = ContextVar("session_listener", default=None)


@contextmanager
def one_command(name: str, *, is_separate: bool = False, session: str = "") -> Iterator[None]:
    """Mark the block's writes as one command, such as `knarr apply`.

    In a nested block, the writes belong to the outer command, unless `is_separate` is set. Pass the `session` of an
    earlier block to add the writes to that block's history entry.
    """
    if _HEADERS.get() and not is_separate:
        yield
        return
    session = session or new_session()
    if listener := _LISTENER.get():
        listener(session)
    with _set(_HEADERS, (("Kubectl-Command", ascii(name)[1:-1]), ("Kubectl-Session", session))):
        yield


def are_sessions_reported() -> bool:
    return _LISTENER.get() is not None


@contextmanager
def reporting_sessions(listener: Callable[[str], object]) -> Iterator[None]:
    """Report each session that the block writes with, before its first write."""
    if session := dict(_HEADERS.get()).get("Kubectl-Session"):
        listener(session)
    with _set(_LISTENER, listener):
        yield


@contextmanager
def _set[T](variable: ContextVar[T], value: T) -> Iterator[None]:
    token = variable.set(value)
    try:
        yield
    finally:
        # `reset` fails if the garbage collector closes an abandoned coroutine, because that happens in another context.
        with suppress(ValueError):
            variable.reset(token)


def command_options(method: str) -> dict[str, Any]:
    """The arguments of `Transport.request` that make a write part of the running command, if there is one."""
    headers = _HEADERS.get()
    return {"headers": headers} if headers and method != "GET" else {}


def entry_of(user: str, session: str) -> str:
    """The id of a session's entry in the history. rust/knarr-machinery/src/entries.rs computes the same."""
    name = user.encode()
    digest = hashlib.sha256(len(name).to_bytes(8, "little") + name + session.encode()).digest()
    return f"{int.from_bytes(digest[:8], 'little') >> 24:010x}"


def new_session() -> str:
    """A random UUID. Importing the module uuid would slow every command."""
    digits = os.urandom(16).hex()
    return f"{digits[:8]}-{digits[8:12]}-4{digits[13:16]}-8{digits[17:20]}-{digits[20:]}"
