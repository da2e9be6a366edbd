"""A stand-in for a cluster's history: recorded changes, and a client that serves them in pages."""

import json
from datetime import UTC, datetime, timedelta
from typing import Any

from knarr.kits.text.timestamps import format_micro_time

START = datetime(2026, 1, 31, 10, tzinfo=UTC)


def moment(seconds: float) -> datetime:
    return START + timedelta(seconds=seconds)


def record(revision: int, entry: str, name: str = "flags", **fields: Any) -> dict[str, Any]:
    """A change as the server sends it, `revision` seconds after START."""
    usual = {"user": "alice", "class": "edit", "operation": "update", "verb": "patch", "namespace": "shop"}
    kind = {"group": "", "resource": "configmaps", "kind": "ConfigMap"}
    time = format_micro_time(moment(revision))
    return {"revision": revision, "time": time, "entry": entry, "name": name, **usual, **kind, **fields}


class HistoryPages:
    """Answers the requests of knarr.client.history, with at most `page_size` changes each."""

    def __init__(self, records: list[dict[str, Any]], page_size: int = 500, **coverage: Any) -> None:
        self._records = sorted(records, key=lambda each: -each["revision"])
        self._page_size = page_size
        self._coverage = coverage

    async def request(self, _method: str, _path: str, *, params: dict[str, str]) -> bytes:
        found = [each for each in self._records if _is_selected(each, params)]
        page = found[: min(self._page_size, int(params["limit"]))]
        following = page[-1]["revision"] if len(page) < len(found) else 0
        return json.dumps({"changes": page, "next": following, **self._coverage}).encode()


def _is_selected(change: dict[str, Any], params: dict[str, str]) -> bool:
    if any(
        name in params and params[name] != change[name] for name in ("entry", "user", "resource", "namespace", "name")
    ):
        return False
    if change["revision"] >= int(params.get("before", 1 << 62)):
        return False
    include = params.get("include", "edits")
    return include == "all" or change["class"] == "edit" or (include == "lasting" and change["operation"] == "delete")
