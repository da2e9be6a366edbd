"""kubectl top node"""

from knarr.codec import Quantity
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.metrics import (
    TOP_FLAGS,
    Usage,
    fetch_metrics,
    format_usage,
    optional_name,
    total_usage,
    usage_sort_key,
)
from knarr.kubectl.printers.tabwriter import Table
from knarr.kubectl.resource.builder import SELECTOR
from knarr.kubectl.session import Object, Session

_UNKNOWN = "<unknown>"


def _top(session: Session, line: Line) -> None:
    flags = line.flags
    name = optional_name(line)
    if name and flags.selector:
        raise CommandError("only one of NAME or --selector can be provided")
    query = {"labelSelector": flags.selector}
    metrics = fetch_metrics(session, "nodes", name, query)
    if not metrics:
        raise CommandError("metrics not available yet")
    nodes = [session.get(f"/api/v1/nodes/{name}")] if name else session.get("/api/v1/nodes", query)["items"]
    field = "capacity" if flags.show_capacity else "allocatable"
    capacity = {node["metadata"]["name"]: _node_resources(node, field) for node in nodes}
    usage = {each["metadata"]["name"]: total_usage([each["usage"]]) for each in metrics}
    head = ["NAME", "CPU(cores)", "CPU(%)", "MEMORY(bytes)", "MEMORY(%)"]
    if flags.show_swap:
        head += ["SWAP(bytes)", "SWAP(%)"]
    rows = [] if flags.no_headers else [head]
    for node in sorted(usage, key=lambda node: (usage_sort_key(flags.sort_by, usage[node]), node)):
        rows.append([node, *_usage_cells(usage[node], capacity.get(node, {}), swap=flags.show_swap)])
    rows += [[node, *[_UNKNOWN] * (len(head) - 1)] for node in sorted(capacity.keys() - usage.keys())]
    session.say(Table().lines([*row, ""] for row in rows), end="")


def _node_resources(node: Object, field: str) -> Usage:
    """A node's capacity or allocatable resources. Only some nodes report their swap space."""
    capacity = total_usage([node["status"].get(field) or {}])
    del capacity["swap"]
    swap = ((node["status"].get("nodeInfo") or {}).get("swap") or {}).get("capacity")
    return capacity if swap is None else capacity | {"swap": Quantity(str(swap))}


def _usage_cells(usage: Usage, capacity: Usage, *, swap: bool) -> list[str]:
    """Format cells such as `250m`, `6%`, `128Mi`, `1%`. `capacity` is empty if the node was just deleted."""
    shares = []
    for name, cell in zip(usage, format_usage(usage, swap=swap), strict=False):
        if name in capacity:
            shares += [cell, _percent(usage[name], capacity[name])]
        else:
            shares += [_UNKNOWN if name == "swap" else cell, _UNKNOWN]
    return shares


def _percent(part: Quantity, whole: Quantity) -> str:
    return f"{int(part.milli / whole.milli * 100) if whole else 0}%"


COMMAND = Command(
    usage="[NAME | -l SELECTOR]",
    help="Show how much cpu and memory nodes use, and which part of what pods can get that is.",
    run=_top,
    flags=(
        SELECTOR,
        *TOP_FLAGS,
        Flag("show-capacity", "Compare with all that the node has, not with what pods can get.", default=False),
    ),
    aliases=("nodes", "no"),
)
