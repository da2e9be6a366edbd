"""What `knarr volume list` prints."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from knarr.client.protocol import Object
from knarr.cluster.volumes import objects
from knarr.cluster.volumes.inventory import Inventory, Item
from knarr.cluster.volumes.sources import Source
from knarr.cluster.volumes.tasks import Task
from knarr.conventions.volume_backups import BackupResult, verdict
from knarr.kits.text.byte_sizes import format_bytes
from knarr.kits.text.human_time import duration
from knarr.kits.text.timestamps import format_time, seconds_or_zero

Document = dict[str, Any]


def describe(inventory: Inventory, tasks: Sequence[Task], is_wanted: Callable[[str], bool]) -> Document:
    """The output of `-o json`. is_wanted: selects by claim."""
    names = {objects.host_name(node): name for name, node in inventory.nodes.items()}
    bound = sorted((each for each in inventory.volumes if objects.claim_of(each)), key=objects.claim_of)
    document = {
        "volumes": [_volume(each, names, inventory.claimed.get(objects.name_of(each))) for each in bound],
        "bin": list(map(_entry, inventory.bin)),
        "unclaimed": list(map(_directory, inventory.unclaimed)),
        "tasks": list(_tasks_of_interest(tasks)),
    }
    selected = {key: [item for item in items if is_wanted(item["claim"])] for key, items in document.items()}
    return selected | {"unreachable": inventory.silent}


def _volume(volume: Object, node_names: dict[str, str], item: Item | None) -> Document:
    result, host = BackupResult.of(volume), objects.host_of(volume)
    backup = {key: getattr(result, key) for key in ("time", "id", "consistency", "error", "hint")}
    return {
        "claim": objects.claim_of(volume),
        "volume": objects.name_of(volume),
        "node": node_names.get(host, host),
        "nodeHasLeft": host not in node_names,
        "path": item["path"] if item else None,
        "missing": item is not None and not item["is_present"],
        "used": item["used"] if item else None,
        "requested": volume["spec"]["capacity"]["storage"],
        "backup": {"state": verdict(volume, time.time()), **backup},
    }


def _directory(item: Item) -> Document:
    return {"directory": item["name"], **{key: item[key] for key in ("claim", "node", "path", "used")}}


def _entry(item: Item) -> Document:
    times = {key: format_time(item[key]) for key in ("time", "expires")}
    return {"id": item["name"], **{key: item[key] for key in ("claim", "node", "path", "used", "reason")}, **times}


def _tasks_of_interest(tasks: Sequence[Task]) -> Iterator[Document]:
    """Those under way, and a claim's last one if it failed after it had begun, when nobody may have been watching."""
    last = {claim: task for task in tasks for claim in task.request.claims}
    for task in tasks:
        has_broken_off = task.state.error and task.state.messages and not task.is_cancelled
        for claim in task.request.claims:
            if not task.has_ended or (has_broken_off and last[claim] is task and task.request.operation != "backup"):
                yield _task(task, claim)


def _task(task: Task, claim: str) -> Document:
    state = task.state
    return {
        "claim": claim,
        "operation": task.request.operation,
        "phase": state.phase,
        "text": state.error or state.progress,
    }


def describe_backup(source: Source) -> Document:
    own = {"claim": source.claim, "id": source.short_id, "time": format_time(source.time), "used": source.used}
    return own | {"consistency": source.note, "node": source.node, "cluster": source.cluster, "data": source.origin}


def format_volumes(document: Document, selection: str) -> str:
    now = time.time()
    nothing = f"There are no local volumes for {selection}." if selection else "There are no local volumes."
    volumes = [
        (each["claim"], _node(each), _used(each), each["requested"], _backup(each["backup"], now))
        for each in document["volumes"]
    ]
    entries = [
        (each["id"], each["claim"] or "unknown", each["node"], _used(each), _history(each, now))
        for each in document["bin"]
    ]
    unclaimed = [
        (each["directory"], each["claim"] or "unknown", each["node"], _used(each)) for each in document["unclaimed"]
    ]
    tasks = [(each["claim"], each["operation"], each["phase"], each["text"]) for each in document["tasks"]]
    parts = [
        _table("", ("CLAIM", "NODE", "USED", "REQUESTED", "NEWEST BACKUP"), volumes) or nothing,
        _table(
            "In the bin (`knarr volume restore CLAIM --from ID`):\n", ("ID", "CLAIM", "NODE", "USED", "WHY"), entries
        ),
        _table(
            "Directories that no claim has (`knarr volume restore CLAIM --from DIRECTORY`, or `discard DIRECTORY`):\n",
            ("DIRECTORY", "LAST CLAIM", "NODE", "USED"),
            unclaimed,
        ),
        _table("Tasks:\n", ("CLAIM", "TASK", "STATE", ""), tasks),
    ]
    return "\n\n".join(filter(None, parts))


def format_backups(backups: Sequence[Document]) -> str:
    keys = ("claim", "id", "time", "used", "consistency", "node", "cluster", "data")
    rows = [[_used(each) if key == "used" else each[key] for key in keys] for each in backups]
    return _table("", [key.upper() for key in keys], rows) or "There are no backups."


def _node(volume: Document) -> str:
    return f"{volume['node']} (HAS LEFT)" if volume["nodeHasLeft"] else volume["node"]


def _used(item: Document) -> str:
    return "MISSING" if item.get("missing") else "-" if item["used"] is None else format_bytes(item["used"])


def _backup(backup: Document, now: float) -> str:
    age = duration(max(now - seconds_or_zero(backup["time"]), 0))
    newest = f"{age} ago ({backup['consistency']})" if backup["time"] else "none"
    notes = {"excluded": ", excluded", "overdue": ", OVERDUE", "failing": f", FAILING: {backup['error']}"}
    return newest + notes.get(backup["state"], "")


def _history(entry: Document, now: float) -> str:
    age, left = now - seconds_or_zero(entry["time"]), seconds_or_zero(entry["expires"]) - now
    what = "an unfinished copy, begun" if entry["reason"] == "copy" else entry["reason"]
    return f"{what} {duration(max(age, 0))} ago; " + (f"kept for {duration(left)}" if left > 0 else "about to go")


def _table(heading: str, columns: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    if not rows:
        return ""
    widths = [max(len(row[index]) for row in (columns, *rows)) for index in range(len(columns))]
    lines = ("  ".join(map(str.ljust, row, widths)).rstrip() for row in (columns, *rows))
    return heading + "\n".join(lines)
