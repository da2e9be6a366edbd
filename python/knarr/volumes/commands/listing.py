"""What `knarr volume list` prints."""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from knarr.client.protocol import Object
from knarr.conventions.faults import Finding
from knarr.kits.objects import name_of
from knarr.kits.text.byte_sizes import format_bytes
from knarr.kits.text.human_time import duration
from knarr.kits.text.timestamps import format_time, seconds_or_zero
from knarr.volumes.conventions import tasks as volume_tasks
from knarr.volumes.conventions.backups import INTERVAL_NOT_MET, BackupInterval, BackupResult, verdict
from knarr.volumes.conventions.directories import DirectoryReport, DirectoryState
from knarr.volumes.conventions.verdicts import State, VolumeFacts, claim_ref, judge_claim
from knarr.volumes.master import objects
from knarr.volumes.master.inventory import Inventory
from knarr.volumes.master.sources import Source
from knarr.volumes.master.tasks import Task, in_order
lazy from knarr.volumes.master.documents import (
    BackupRow,
    BinItem,
    DirectoryRow,
    EntryRow,
    Item,
    Listing,
    NewestBackup,
    TaskRow,
    VolumeRow,
)


def describe(inventory: Inventory, config_maps: list[Object], is_wanted: Callable[[str], bool]) -> Listing:
    """The output of `-o json`. config_maps: those of the tasks. is_wanted: selects by claim."""
    names = {objects.host_name(node): name for name, node in inventory.nodes.items()}
    bound = sorted((each for each in inventory.volumes if objects.claim_of(each)), key=objects.claim_of)
    bound = [each for each in bound if is_wanted(objects.claim_of(each))]
    facts = _facts(inventory, config_maps)
    now = time.time()
    volumes, findings = [], list[Finding]()
    for volume in bound:
        judged = judge_claim(claim_ref(objects.claim_of(volume)), volume, facts, now)
        volumes.append(_volume(volume, judged.state, names, inventory.claimed.get(name_of(volume))))
        findings += judged.findings
        if (interval := BackupInterval.of(volume)).notice:
            claim = objects.claim_of(volume)
            findings.append(INTERVAL_NOT_MET.finding(claim_ref(claim), f"{claim}: {interval.notice}", interval.hint))
    for claim in sorted({*facts.failed_restores, *facts.refused_restores} - {row["claim"] for row in volumes}):
        findings += judge_claim(claim_ref(claim), None, facts, now).findings if is_wanted(claim) else ()
    return {
        "volumes": volumes,
        "bin": [_entry(item) for item in inventory.bin if is_wanted(item["claim"])],
        "unclaimed": [_directory(item) for item in inventory.unclaimed if is_wanted(item["claim"])],
        "tasks": [row for row in _tasks_of_interest(in_order(config_maps), facts) if is_wanted(row["claim"])],
        "faults": [each.to_dict() for each in findings],
        "unreachable": inventory.silent,
    }


def _facts(inventory: Inventory, config_maps: list[Object]) -> VolumeFacts:
    """The facts for a listing.

    The facts come from the agents' fresh answers. The Node objects lag some seconds behind.
    """
    facts = VolumeFacts(inventory.nodes.values(), volume_tasks.summarize(config_maps))
    binned = {(entry["node"], entry["volume"]) for entry in inventory.bin}
    for name, item in inventory.claimed.items():
        reports = facts.reports[objects.host_name(inventory.nodes[item["node"]])]
        if not item["is_present"]:
            state: DirectoryState = "binned" if (item["node"], name) in binned else "absent"
            reports.setdefault(name, DirectoryReport(state, item["path"]))
        elif name not in reports or reports[name].state != "replaced":
            reports[name] = DirectoryReport()
    return facts


def _volume(volume: Object, state: State, node_names: dict[str, str], item: Item | None) -> VolumeRow:
    result = BackupResult.of(volume)
    host = objects.host_of(volume)
    return {
        "claim": objects.claim_of(volume),
        "verdict": state,
        "volume": name_of(volume),
        "node": node_names.get(host, host),
        "nodeHasLeft": host not in node_names,
        "path": item["path"] if item else None,
        "missing": state == "missing",
        "used": item["used"] if item else None,
        "requested": volume["spec"]["capacity"]["storage"],
        "backup": {
            "state": verdict(volume, time.time()),
            "time": result.time,
            "id": result.id,
            "consistency": result.consistency,
            "error": result.error,
            "hint": result.hint,
            "intervalSeconds": BackupInterval.of(volume).seconds,
        },
    }


def _directory(item: Item) -> DirectoryRow:
    return {
        "directory": item["name"],
        "claim": item["claim"],
        "node": item["node"],
        "path": item["path"],
        "used": item["used"],
    }


def _entry(item: BinItem) -> EntryRow:
    return {
        "id": item["name"],
        "claim": item["claim"],
        "node": item["node"],
        "path": item["path"],
        "used": item["used"],
        "reason": item["reason"],
        "time": format_time(item["time"]),
        "expires": format_time(item["expires"]),
    }


def _tasks_of_interest(tasks: Sequence[Task], facts: VolumeFacts) -> Iterator[TaskRow]:
    """The tasks to list: unfinished tasks, unresolved restores, and each claim's last task if that failed midway."""
    unresolved = {each.name for each in facts.failed_restores.values()}
    last = {claim: task for task in tasks for claim in task.request.claims}
    for task in tasks:
        has_broken_off = task.state.error and task.state.messages and not task.is_cancelled
        for claim in task.request.claims:
            is_last_failure = has_broken_off and last[claim] is task and task.request.operation != "backup"
            if not task.has_ended or is_last_failure or task.name in unresolved:
                yield _task(task, claim)


def _task(task: Task, claim: str) -> TaskRow:
    state = task.state
    return {
        "claim": claim,
        "operation": task.request.operation,
        "phase": state.phase,
        "text": state.error or state.progress,
    }


def describe_backup(source: Source) -> BackupRow:
    return {
        "claim": source.claim,
        "id": source.short_id,
        "time": format_time(source.time),
        "used": source.used,
        "consistency": source.note,
        "node": source.node,
        "cluster": source.cluster,
        "data": source.origin,
    }


def format_volumes(document: Listing, selection: str) -> str:
    now = time.time()
    nothing = f"There are no local volumes for {selection}." if selection else "There are no local volumes."
    volumes = [
        (
            each["claim"],
            _node(each),
            "MISSING" if each["missing"] else _used(each),
            each["requested"],
            _backup(each["backup"], now),
        )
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
        "\n".join(map(_format_fault, document["faults"])),
    ]
    return "\n\n".join(filter(None, parts))


def _format_fault(fault: Mapping[str, Any]) -> str:
    details = [*fault["evidence"], f"hint: {fault['hint']}"]
    return "\n  ".join([f"{fault['severity']}: {fault['message']}", *details])


def format_backups(backups: Sequence[BackupRow]) -> str:
    rows = [
        (row["claim"], row["id"], row["time"], _used(row), row["consistency"], row["node"], row["cluster"], row["data"])
        for row in backups
    ]
    columns = ("CLAIM", "ID", "TIME", "USED", "CONSISTENCY", "NODE", "CLUSTER", "DATA")
    return _table("", columns, rows) or "There are no backups."


def _node(volume: VolumeRow) -> str:
    return f"{volume['node']} (HAS LEFT)" if volume["nodeHasLeft"] else volume["node"]


def _used(item: VolumeRow | EntryRow | DirectoryRow | BackupRow) -> str:
    return "-" if item["used"] is None else format_bytes(item["used"])


def _backup(backup: NewestBackup, now: float) -> str:
    age = duration(max(now - seconds_or_zero(backup["time"]), 0))
    newest = f"{age} ago ({backup['consistency']})" if backup["time"] else "none"
    newest += f", every {duration(backup['intervalSeconds'])}" if backup["intervalSeconds"] else ""
    notes = {"excluded": ", excluded", "overdue": ", OVERDUE", "failing": f", FAILING: {backup['error']}"}
    return newest + notes.get(backup["state"], "")


def _history(entry: EntryRow, now: float) -> str:
    age, left = now - seconds_or_zero(entry["time"]), seconds_or_zero(entry["expires"]) - now
    what = "an unfinished copy, begun" if entry["reason"] == "copy" else entry["reason"]
    return f"{what} {duration(max(age, 0))} ago; " + (f"kept for {duration(left)}" if left > 0 else "about to go")


def _table(heading: str, columns: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    if not rows:
        return ""
    widths = [max(len(row[index]) for row in (columns, *rows)) for index in range(len(columns))]
    lines = ("  ".join(map(str.ljust, row, widths, strict=False)).rstrip() for row in (columns, *rows))
    return heading + "\n".join(lines)
