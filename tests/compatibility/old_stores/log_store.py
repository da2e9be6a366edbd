"""Writes a node's log store, and reads it back. A release's own interpreter runs this file, so it uses only the core.

usage: python log_store.py DIRECTORY
"""

from __future__ import annotations

import json
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace

from knarr._core import LogExport, LogFilter, LogStore

POD = {"namespace": "shop", "pod": "web-1", "uid": "u1", "container": "main", "attempt": 0, "image": "web:1"}
WEB = POD | {"owners": ("ReplicaSet/web-a", "Deployment/web"), "labels": {"app": "web"}, "component": ""}
AGENT = {key: type(value)() for key, value in WEB.items()} | {"component": "agent"}
ALL_PODS = (
    dict.fromkeys(("namespace", "pod", "container", "label_selector", "workload", "node", "component", "grep"), "")
    | dict.fromkeys(("since", "until", "tail", "limit"))
    | {"system": False, "follow": False, "where": ()}
)
QUERIES = (
    {},
    {"system": True},
    {"namespace": "bank"},
    {"label_selector": "app=web", "tail": 3},
    {"workload": "Deployment/web", "grep": "line 19"},
    {"where": ["status=500"]},
)
UNSHIPPED = [b"stdout F after the restart", b"stdout F not shipped"]


def open_store(directory: Path) -> LogStore:
    return LogStore(directory / "store", "node-1", 1 << 30, 36_500 * 86400)


def append(store: LogStore, file: Path, source: dict, minute: int, records: list[bytes]) -> None:
    store.track(file, SimpleNamespace(**source), True)
    with file.open("ab") as out:
        out.writelines(b"2026-01-31T10:%02d:00.%09dZ %b\n" % (minute, *each) for each in enumerate(records))
    store.flush(file)


def search(store: LogStore, query: dict) -> list[dict]:
    running = store.search(LogFilter(SimpleNamespace(**ALL_PODS | query)))
    response = b"".join(records for records, _ in iter(running.read, None))
    return [record for record in map(json.loads, response.splitlines()) if "time" in record]


def write(directory: Path, files: Path) -> None:
    """Leave ended and running containers, and a receiver that lacks the last lines."""
    store = open_store(directory)
    append(store, files / "ended", WEB, 0, [b"stdout F line %d %b" % (number, b"." * 300) for number in range(2000)])
    odd = [b"stdout P two ", b"stdout F parts", b"stderr F \xff", b"stdout F ", b'stdout F {"status": 500}']
    append(store, files / "ended", WEB, 1, odd)
    store.finish(files / "ended")
    bank = WEB | {"namespace": "bank", "uid": "u2", "owners": (), "labels": {}}
    append(store, files / "bank", bank, 2, ["stderr F größe".encode()])
    append(store, files / "agent", AGENT, 3, [b"INFO knarr.agent starting"])
    export = LogExport(store, "victorialogs", "", None)
    while any(export.read()):
        export.acknowledge()
    (directory / "positions").write_bytes(export.saved_positions())
    append(store, files / "running", WEB | {"attempt": 1}, 4, UNSHIPPED)
    (directory / "searches.json").write_text(json.dumps([(query, search(store, query)) for query in QUERIES]))
    store.close()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        write(Path(sys.argv[1]), Path(scratch))
