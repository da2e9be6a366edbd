"""Goal: controllers act only while the server on their host leads, and only after their views have seen everything
that earlier leaders wrote. Method: a server with scripted responses, and simulated revisions."""

import asyncio
import json
from collections.abc import Callable
from typing import cast

import pytest
from knarr.client.errors import ConnectionFailed
from knarr.client.kubeconfig import Connection
from knarr.client.protocol import Client
from knarr.controllers.runtime import leadership
from knarr.controllers.runtime.leadership import HEADER, Leadership
from knarr.controllers.runtime.main import _run_until
from knarr.controllers.runtime.sources import Source


class Server:
    """Returns (term, revision) or fails, in turn."""

    def __init__(self, *answers: tuple[int, int] | Exception) -> None:
        self.answers = list(answers)
        self.asked: list[str] = []
        self.last: Callable[[], None] = lambda: None

    async def request(self, _method: str, path: str, *, params: dict[str, str]) -> bytes:
        assert path == "/knarr/v1/leadership"
        self.asked.append(params["known"])
        answer = self.answers.pop(0)
        if not self.answers:
            self.last()
        if isinstance(answer, Exception):
            raise answer
        return json.dumps({"term": answer[0], "revision": answer[1]}).encode()


class Seen:
    """A source whose view has reached a revision."""

    def __init__(self, revision: int) -> None:
        self.at = revision
        self.view = self

    def revision(self) -> int:
        return self.at


def of(server: Server) -> Leadership:
    return Leadership(cast(Client, server))


async def test_a_term_begins_when_the_views_have_caught_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leadership, "_CATCH_UP_SECONDS", 0.02)
    server = Server((0, 0), (7, 20), ConnectionFailed("the server starts again"), (8, 30))
    behind = Seen(10)

    server.last = lambda: setattr(behind, "at", 30)
    term = await of(server).wait_until_leading([cast(Source, Seen(99)), cast(Source, behind)])
    # Term 7 ended before the views had reached its revision. Every question is asked as if it were the first.
    assert (term, server.asked) == (8, ["0", "0", "0", "0"])


async def test_a_term_lasts_until_the_server_says_otherwise() -> None:
    server = Server((7, 0), ConnectionFailed("gone for a moment"), (7, 0), (9, 50))
    await of(server).wait_until_lost(7)
    assert server.asked == ["7"] * 4


async def test_work_ends_with_the_term_and_its_failure_is_not_hidden() -> None:
    ended = []

    async def work() -> None:
        try:
            await asyncio.sleep(60)
        finally:
            ended.append(True)

    async def fail() -> None:
        raise ValueError("a bug")

    await _run_until(asyncio.sleep(0.01), work())
    assert ended == [True]
    with pytest.raises(ValueError, match="a bug"):
        await _run_until(asyncio.sleep(60), fail())


def test_every_client_of_a_term_says_it() -> None:
    connection = Connection(("https://127.0.0.1:6443",)).with_headers(**{HEADER: "7"})
    assert connection.with_token("t").headers == (("Knarr-Term", "7"),)
