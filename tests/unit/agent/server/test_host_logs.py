"""Goal: /logs/ serves the host's log files, and nothing else of the host. Method: a real directory."""

import os
from unittest.mock import AsyncMock

import pytest
from knarr.agent.pods.podspec import NodeFacts
from knarr.agent.server import host_logs
from knarr.agent.server.handlers import Handlers, StreamResponse


@pytest.fixture
def get(tmp_path, monkeypatch):
    logs = tmp_path / "log"
    (logs / "apt").mkdir(parents=True)
    (logs / "apt" / "history.log").write_bytes(b"line\n" * 20000)
    (logs / "<b>").touch()
    (tmp_path / "secret").write_text("secret")
    (logs / "link").symlink_to(tmp_path / "secret")
    (logs / "up").symlink_to(tmp_path)
    os.mkfifo(logs / "pipe")
    monkeypatch.setattr(host_logs, "DIRECTORY", logs)
    facts = NodeFacts("i", "n", ("10.9.9.9",), 1 << 30, tmp_path, tmp_path)
    handlers = Handlers(AsyncMock(), lambda: facts, list, AsyncMock(), str, tmp_path)

    async def request(path):
        response = await handlers.handle("GET", path, {})
        if isinstance(response, StreamResponse):
            return 200, b"".join([chunk async for chunk in response.chunks])
        return response.code, response.body

    return request


async def test_directories_are_listed_and_files_are_sent(get):
    assert await get("/logs/apt/") == (200, b'<pre>\n<a href="history.log">history.log</a>\n</pre>\n')
    assert b'<a href="%3Cb%3E">&lt;b&gt;</a>\n<a href="apt/">apt/</a>\n' in (await get("/logs/"))[1]
    assert await get("/logs/apt/history.log") == (200, b"line\n" * 20000)


@pytest.mark.parametrize("path", ["missing", "link", "up/", "up/secret", "../secret", "..", "pipe", "a\0b", "link/x"])
async def test_only_regular_files_below_the_directory_are_served(get, path):
    assert await get(f"/logs/{path}") == (404, b"404 page not found\n")
