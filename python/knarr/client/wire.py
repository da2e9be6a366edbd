"""Waits for the core, either in an asyncio loop or by blocking.

Every method of the core that waits takes `on` as its first argument. `on` is a pair (result queue, future), or None to
block. A `Wire` hides this choice, so that everything above it is written only once, as coroutines. With a `Blocking`
wire, `finish` runs such a coroutine to completion without an event loop. The asyncio wire is in looping.py,
because importing asyncio takes longer than most commands.
"""

import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any, Protocol


class Wire(Protocol):
    async def do(self, method: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        """Call a method of the core and wait for its result."""

    async def sleep(self, seconds: float) -> None: ...


class Blocking:
    """Waits by blocking. Coroutines that use it never suspend."""

    async def do(self, method: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        return method(None, *arguments, **options)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 - there is no loop


def finish[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine to completion. The coroutine must use a Blocking wire."""
    try:
        work.send(None)
    except StopIteration as done:
        value: T = done.value
        return value
    work.close()
    raise RuntimeError("the coroutine needs an event loop, but none is running")


def iterate_blocking[T](items: AsyncIterator[T]) -> Iterator[T]:
    """Iterate without an event loop over an asynchronous iterator that uses a Blocking wire."""
    try:
        while True:
            try:
                yield finish(items.__anext__())  # type: ignore[arg-type]
            except StopAsyncIteration:
                return
    finally:
        close = getattr(items, "aclose", None)
        if close is not None:
            finish(close())


async def split_lines(chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Split a streamed response into lines, without their newlines."""
    rest = b""
    async for chunk in chunks:
        *complete, rest = (rest + chunk).split(b"\n")
        for line in complete:
            yield line
    if rest:
        yield rest
