"""The CPU and memory that pods and nodes use, in the units of `knarr top`."""

from fractions import Fraction
from typing import Final

from knarr.client.http import HttpClient
from knarr.client.protocol import Object, Resource
from knarr.client.resources import NODE_METRICS, POD_METRICS
from knarr.kits.text.quantity import milli_value, resource_amount, whole_value

METRICS: Final = {"pods": POD_METRICS, "nodes": NODE_METRICS}


def _format_usage(name: str, amount: Fraction) -> str:
    if name == "cpu":
        return f"{milli_value(amount)}m"
    return f"{whole_value(amount / 2**20)}Mi"


def usage_cells(metrics: Object) -> dict[str, str]:
    """The usage of a node, a container, or all containers of a pod, by column."""
    parts = [each.get("usage") for each in metrics.get("containers") or [metrics]]
    return {
        column: _format_usage(name, sum((resource_amount(each, name) for each in parts), Fraction()))
        for column, name in (("CPU", "cpu"), ("Memory", "memory"))
    }


async def usage_columns(
    http: HttpClient, metrics: Resource, namespace: str, labels: str
) -> dict[str, dict[tuple[str, str], str]]:
    """The cells of each column, by namespace and name."""
    columns: dict[str, dict[tuple[str, str], str]] = {"CPU": {}, "Memory": {}}
    for item in (await http.list(metrics, namespace, label_selector=labels))["items"]:
        key = item["metadata"].get("namespace", ""), item["metadata"]["name"]
        try:
            cells = usage_cells(item)
        except AttributeError, TypeError, ValueError:
            cells = dict.fromkeys(columns, "<invalid>")
        for column, text in cells.items():
            columns[column][key] = text
    return columns
