"""The numbers of nodes and pods for `knarr status`. Only one page of each is read, however large the cluster is."""

from __future__ import annotations

from typing import Any, Final

from knarr.cluster.api import admin_client
from knarr.cluster.config import Config
from knarr.codec import json_loads

_PAGE_SIZE: Final = 500


def status(config: Config) -> dict[str, dict[str, int]]:
    """The `total` of each kind and, if it fits a page, how many are `ready` and `completed`. A node counts its pods."""
    queries = (
        {"nodes": "", "pods": ""} if config.master else {"pods": f"&fieldSelector=spec.nodeName={config.node_name}"}
    )
    pages = {
        kind: admin_client.get(config, f"/api/v1/{kind}?limit={_PAGE_SIZE}{rest}") for kind, rest in queries.items()
    }
    return {kind: _count(json_loads(page)) for kind, page in pages.items() if page}


def _count(page: dict[str, Any]) -> dict[str, int]:
    statuses = [item.get("status") or {} for item in page.get("items") or ()]
    if remaining := page.get("metadata", {}).get("remainingItemCount"):
        return {"total": len(statuses) + remaining}
    conditions = (condition for each in statuses for condition in each.get("conditions") or ())
    return {
        "total": len(statuses),
        "ready": sum((each.get("type"), each.get("status")) == ("Ready", "True") for each in conditions),
        "completed": sum(each.get("phase") == "Succeeded" for each in statuses),
    }


def lines(counts: dict[str, dict[str, int]], role: str) -> list[str]:
    found = []
    for kind, count in counts.items():
        text = f"{kind:<12}{count['total']:,}{' on this node' * (role != 'master')}"
        if count["total"] and "ready" in count:
            unready = count["total"] - count["ready"] - count["completed"]
            parts = {"ready": count["ready"], "completed": count["completed"], "not ready: see `knarr why -A`": unready}
            text += f" ({', '.join(f'{number} {state}' for state, number in parts.items() if number > 0)})"
        found.append(text)
    return found
