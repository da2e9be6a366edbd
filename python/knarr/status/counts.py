"""Counts nodes and pods for `knarr status`. Only one page of each list is read, however large the cluster is."""

from typing import TYPE_CHECKING, Any, Final

from knarr.cluster.config import Config
from knarr.status.reads import read

if TYPE_CHECKING:
    from knarr.status.document import Count, Counts

_PAGE_SIZE: Final = 500


def status(config: Config) -> Counts:
    """The `total` of nodes and of pods and, if the list fits in one page, how many are `ready` and `completed`.

    On a node, only that node's pods are counted.
    """
    counts: Counts = {}
    if config.master:
        counts["nodes"] = _count(read(config, f"/api/v1/nodes?limit={_PAGE_SIZE}"))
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
