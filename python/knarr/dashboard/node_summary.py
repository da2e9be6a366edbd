"""The card of a node's resources: what the pods request and use, and what the node offers."""

import asyncio
from fractions import Fraction
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.pages import list_items
from knarr.client.protocol import Object
from knarr.client.resources import PODS
from knarr.conventions.pod_amounts import pod_requests, sum_amounts
from knarr.dashboard.cards import grid, value
from knarr.kits.objects import at
from knarr.kits.text.byte_sizes import format_bytes
from knarr.kits.text.quantity import milli_value, resource_amount, whole_value
from knarr.kits.text.wording import format_quantity

_PODS_TIMEOUT_SECONDS: Final = 5.0
_FIRST: Final = ("cpu", "memory", "pods")


async def read_requests(http: HttpClient, node: str) -> Object:
    """Sum the resource requests of the node's unfinished pods. The result has either `requests` or `requestsError`."""
    selector = {"fieldSelector": f"spec.nodeName={node},status.phase!=Succeeded,status.phase!=Failed"}
    try:
        async with asyncio.timeout(_PODS_TIMEOUT_SECONDS):
            requests = [pod_requests(pod) async for pod in list_items(http, PODS.path(), selector)]
    except ApiError as error:
        return {"requestsError": error.message}
    except TimeoutError:
        return {"requestsError": "the server did not list the pods in time"}
    totals = {name: str(amount) for name, amount in sum_amounts(requests).items()}
    return {"requests": totals | {"pods": str(len(requests))}}


def resources_card(node: Object, related: Object) -> Object:
    """Build the card of a node's resources. related: the node's metrics, and the result of `read_requests`."""
    capacity, requests = at(node, "status", "capacity") or {}, related.get("requests")

    def row(name: str) -> tuple[object, ...]:
        allocatable = resource_amount(at(node, "status", "allocatable"), name)
        requested = value("unknown", tone="warning")
        if requests is not None:
            requested = _amount_with_percent(name, resource_amount(requests, name), allocatable)
        used = None
        if at(related, "usage", name):
            used = _amount_with_percent(name, resource_amount(related["usage"], name), allocatable)
        return name, requested, used, _format(name, allocatable), _format(name, resource_amount(capacity, name))

    names = {name for amounts in (capacity, requests or {}) for name in amounts if resource_amount(amounts, name)}
    rows = map(row, [*(name for name in _FIRST if name in names), *sorted(names.difference(_FIRST))])
    card = grid("Resources", ("Resource", "Requested", "Used", "Allocatable", "Capacity"), rows)
    if error := related.get("requestsError"):
        card["note"] = f"The pods' requests could not be read: {error}"
    return card


def _amount_with_percent(name: str, amount: Fraction, allocatable: Fraction) -> Object:
    if not allocatable:
        return value(_format(name, amount))
    percent = round(100 * amount / allocatable)
    return value(f"{_format(name, amount)} ({percent}%)", percent=percent)


def _format(name: str, amount: Fraction) -> str:
    if name in ("memory", "ephemeral-storage") or name.startswith("hugepages-"):
        return format_bytes(whole_value(amount))
    return format_quantity(name, milli_value(amount) if name == "cpu" else whole_value(amount))
