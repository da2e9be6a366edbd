"""A server with a history in this process, without controllers. Requests pass authorization and the audit log."""

import dataclasses
import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from knarr.apiserver import ApiServer, Options
from knarr.apiserver.history.options import PATH, HistoryOptions
from knarr.apiserver.http import User
from knarr.cluster import assembly

ADMIN = User("admin", groups=("system:masters", "system:authenticated"))


@dataclasses.dataclass
class HistoryServer:
    server: ApiServer

    def call(self, method: str, path: str, body: Any = None, user: User = ADMIN, **headers: str) -> tuple[int, Any]:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        data = b"" if body is None else json.dumps(body).encode()
        headers["content-type"] = kind
        code, content_type, text, _ = self.server.gateway.call(user, method, path, data, headers)
        return code, json.loads(text) if "json" in content_type else text

    def ok(self, method: str, path: str, body: Any = None, user: User = ADMIN, **headers: str) -> Any:
        code, answer = self.call(method, path, body, user, **headers)
        assert code < 300, answer
        return answer

    def page(self, user: User = ADMIN, **query: str) -> Any:
        return self.ok("GET", f"{PATH}?{urlencode(query)}", user=user)

    def changes(self, user: User = ADMIN, **query: str) -> list[Any]:
        return list(self.page(user, **query)["changes"])


@contextmanager
def history_server(folder: Path, **changes: Any) -> Iterator[HistoryServer]:
    """changes: fields of `Options`. The history is in `folder`/history."""
    paths = assembly.create_certificates(folder).paths
    history = HistoryOptions(str(paths.history))
    options = Options(str(paths.store), str(paths.pki), "127.0.0.1", 0, "10.96.0.0/16", fsync=False, history=history)
    options = dataclasses.replace(options, schedules=False, listens=False, **changes)
    server = ApiServer.open(options)
    try:
        server.start(options)
        yield HistoryServer(server)
    finally:
        server.stop()
