"""kubectl top node"""

from __future__ import annotations

from knarr.codec import Quantity
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.metrics import NO_HEADERS, PROTOBUF, SORT_BY, Usage, cells, check, measured, order, used
from knarr.kubectl.printers.tabwriter import Table
from knarr.kubectl.resource.builder import SELECTOR
from knarr.kubectl.session import Session

_UNKNOWN = ["<unknown>"] * 4


def _top(session: Session, line: Line) -> None:
    flags = line.flags
    name = check(line, f"{session.program} top node")
    if name and flags.selector:
        raise CommandError("only one of NAME or --selector can be provided")
    query = {"labelSelector": flags.selector}
    metrics = measured(session, "nodes", name, query)
    if not metrics:
        raise CommandError("metrics not available yet")
    nodes = [session.get(f"/api/v1/nodes/{name}")] if name else session.get("/api/v1/nodes", query)["items"]
    field = "capacity" if flags.show_capacity else "allocatable"
    room = {node["metadata"]["name"]: used([node["status"].get(field) or {}]) for node in nodes}
    usage = {each["metadata"]["name"]: used([each["usage"]]) for each in metrics}
    rows = [] if flags.no_headers else [["NAME", "CPU(cores)", "CPU(%)", "MEMORY(bytes)", "MEMORY(%)"]]
    for node in sorted(usage, key=lambda node: (order(flags.sort_by, usage[node]), node)):
        rows.append([node, *_shares(usage[node], room.get(node))])
    rows += [[node, *_UNKNOWN] for node in sorted(room.keys() - usage.keys())]
    session.say(Table().lines([*row, ""] for row in rows), end="")


def _shares(usage: Usage, room: Usage | None) -> list[str]:
    """`250m`, `6%`, `128Mi`, `1%`. room: None for a node that has just gone."""
    cpu, memory = cells(usage)
    if room is None:
        return [cpu, "<unknown>", memory, "<unknown>"]
    return [cpu, _percent(usage["cpu"], room["cpu"]), memory, _percent(usage["memory"], room["memory"])]


def _percent(part: Quantity, whole: Quantity) -> str:
    return f"{int(part.milli / whole.milli * 100) if whole else 0}%"


COMMAND = Command(
    usage="[NAME | -l SELECTOR]",
    help="Show how much cpu and memory nodes use, and which part of what pods can get that is.",
    run=_top,
    flags=(
        SELECTOR,
        SORT_BY,
        NO_HEADERS,
        PROTOBUF,
        Flag("show-capacity", "Compare with all that the node has, not with what pods can get.", default=False),
    ),
    aliases=("nodes", "no"),
)
