"""Results that arrive in parts: lists by page, logs by line, and commands in pods.

Each can be awaited for the complete result, or iterated for the parts: `await client.logs("web-0")`, `async for line
in client.logs("web-0", follow=True)`.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Generator, Iterable
from typing import Any, NamedTuple

from knarr.client.containers.remote import STDERR as STDERR
from knarr.client.containers.remote import STDIN as STDIN
from knarr.client.containers.remote import STDOUT as STDOUT
from knarr.client.containers.remote import CommandFailed as CommandFailed
from knarr.client.containers.remote import Session as Session
from knarr.client.containers.remote import feed_in_background
from knarr.client.wire import split_lines


class Listing[T]:
    """Objects in pages. `await` returns all of them as a list; `async for` keeps only one page in memory."""

    def __init__(self, pages: Callable[[], AsyncGenerator[Iterable[T]]]) -> None:
        self._pages = pages

    def __await__(self) -> Generator[Any, None, list[T]]:
        return self._all().__await__()

    async def _all(self) -> list[T]:
        return [item async for page in self._pages() for item in page]

    async def __aiter__(self) -> AsyncIterator[T]:
        async for page in self._pages():
            for item in page:
                yield item


class Logs:
    """A container's output. `await` returns the current text; `async for` yields lines without newlines."""

    def __init__(self, chunks: Callable[[], AsyncGenerator[bytes]]) -> None:
        self._chunks = chunks

    def __await__(self) -> Generator[Any, None, str]:
        return self._all().__await__()

    async def _all(self) -> str:
        return b"".join([chunk async for chunk in self._chunks()]).decode(errors="replace")

    async def __aiter__(self) -> AsyncIterator[str]:
        async for line in split_lines(self._chunks()):
            yield line.decode(errors="replace")


class Ended[Output = str](NamedTuple):
    """The result of a command. stdout and stderr are text, or bytes with text=False. With a terminal everything is
    in stdout."""

    exit_code: int
    stdout: Output
    stderr: Output


class Command[Output = str]:
    """A command in a container that has not started yet. `await` runs it to its end; `async with` opens an interactive
    session."""

    def __init__(self, begin: Callable[[], Awaitable[Session]], stdin: str | bytes | None, text: bool = True) -> None:
        self._begin = begin
        self._stdin = stdin
        self._is_text = text
        self._session: Session | None = None

    def __await__(self) -> Generator[Any, None, Ended[Output]]:
        return self._run().__await__()

    async def _run(self) -> Ended[Output]:
        session = await self._begin()
        out: dict[int, list[bytes]] = {STDOUT: [], STDERR: []}
        try:
            if self._stdin is not None:
                feed_in_background(session, self._stdin)
            async for channel, data in session:
                out[channel].append(data)
        finally:
            await session.close()
        outputs: list[Any] = [b"".join(out[channel]) for channel in (STDOUT, STDERR)]
        if self._is_text:
            outputs = [each.decode(errors="replace") for each in outputs]
        return Ended(session.exit_code or 0, *outputs)

    async def __aenter__(self) -> Session:
        self._session = await self._begin()
        if self._stdin:
            feed_in_background(self._session, self._stdin)
        return self._session

    async def __aexit__(self, *exc: object) -> None:
        if self._session is not None:
            await self._session.close()
