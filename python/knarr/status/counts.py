"""Counts nodes and pods for `knarr status`. Only one page of each list is read, however large the cluster is."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from knarr.cluster.config import Config
from knarr.conventions.faults import FaultType, Finding
from knarr.conventions.old_hosts import OLDEST_VERSION, is_old_node
from knarr.kits.objects import name_of
from knarr.status.conflicts import format_some_names
from knarr.status.findings import CLUSTER
from knarr.status.reads import read

if TYPE_CHECKING:
    from knarr.status.document import Count, Counts

_PAGE_SIZE: Final = 500
VERSION_TOO_OLD: Final = FaultType("ReleaseTooOld")


def status(config: Config) -> Counts:
    """The `total` of nodes and of pods and, if the list fits in one page, how many are `ready` and `completed`.

    On a node, only that node's pods are counted.
    """
    counts: Counts = {}
    if config.master:
        nodes = read(config, f"/api/v1/nodes?limit={_PAGE_SIZE}")
        counts["nodes"] = _count(nodes)
        # This host's Node looks old too, if an old release has stored it and the agent has not started since.
        others = (each for each in nodes.get("items") or () if name_of(each) != config.node_name)
        if too_old := [name_of(each) for each in others if is_old_node(each)]:
            counts["nodes"]["tooOld"] = too_old
    selector = "" if config.master else f"&fieldSelector=spec.nodeName={config.node_name}"
    counts["pods"] = _count(read(config, f"/api/v1/pods?limit={_PAGE_SIZE}{selector}"))
    return counts


def _count(page: dict[str, Any]) -> Count:
    statuses = [item.get("status") or {} for item in page.get("items") or ()]
    if remaining := page.get("metadata", {}).get("remainingItemCount"):
        return {"total": len(statuses) + remaining}
    conditions = (condition for each in statuses for condition in each.get("conditions") or ())
    return {
        "total": len(statuses),
        "ready": sum((each.get("type"), each.get("status")) == ("Ready", "True") for each in conditions),
        "completed": sum(each.get("phase") == "Succeeded" for each in statuses),
    }


def faults(counts: Counts) -> Iterator[Finding]:
    if "nodes" in counts and (names := counts["nodes"].get("tooOld")):
        message = f"the knarr on {format_some_names(names)} is older than {OLDEST_VERSION}, and is not supported"
        hint = f"upgrade it to {OLDEST_VERSION} first. If a host is gone for good, run `knarr host remove NAME`"
        yield VERSION_TOO_OLD.finding(CLUSTER, message, hint)


def lines(counts: Counts, role: str) -> list[str]:
    shown = []
    for kind, count in (("nodes", counts.get("nodes")), ("pods", counts.get("pods"))):
        if count is None:
            continue
        text = f"{kind:<12}{count['total']:,}"
        if role != "master":
            text += " on this node"
        if count["total"] and "ready" in count:
            unready = count["total"] - count["ready"] - count["completed"]
            parts = {"ready": count["ready"], "completed": count["completed"], "not ready: see `knarr why -A`": unready}
            text += f" ({', '.join(f'{number} {state}' for state, number in parts.items() if number > 0)})"
        shown.append(text)
    return shown
