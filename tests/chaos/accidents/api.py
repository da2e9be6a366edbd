"""The tester's own requests. A connection stays open, because a handshake costs more than many reads."""

import http.client
import json
import ssl
from collections.abc import Mapping
from typing import Any

from tests.support.clusters import Cluster
from tests.support.polling import DEADLINE_SECONDS

Object = dict[str, Any]


class Unanswered(AssertionError):
    """The server is down or not ready, as after a kill. `eventually` tries again."""


class Api:
    """For one thread. It is the administrator, unless `headers` impersonate somebody."""

    def __init__(self, master: Cluster, headers: Mapping[str, str] | None = None) -> None:
        pki = master.data_dir / "pki"
        context = ssl.create_default_context(cafile=pki / "ca.crt")
        context.load_cert_chain(pki / "admin.crt", pki / "admin.key")
        self._headers = dict(headers or {})
        self._connection = http.client.HTTPSConnection(
            master.address, master.port, timeout=DEADLINE_SECONDS, context=context
        )

    def close(self) -> None:
        self._connection.close()

    def request(self, method: str, path: str, body: Object | None = None) -> Object | None:
        """The response, or None if the server rejects the request, as for a missing object. A PATCH merges."""
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        try:
            self._connection.request(
                method, path, body and json.dumps(body), self._headers | {"Content-Type": content_type}
            )
            response = self._connection.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as error:
            self.close()
            raise Unanswered(f"{method} {path}: {error!r}") from error
        if response.status >= 500 or response.status == 429:
            raise Unanswered(f"{method} {path}: {content!r}")
        return json.loads(content) if response.status < 300 else None

    def get(self, path: str) -> Object | None:
        return self.request("GET", path)

    def by_name(self, path: str) -> dict[str, Object]:
        return {each["metadata"]["name"]: each for each in (self.get(path) or {}).get("items") or ()}


def is_terminating(found: Object | None) -> bool:
    return found is not None and "deletionTimestamp" in found["metadata"]
