"""Before claims are deleted, asks their nodes whether the data would be kept in the node's recycle bin."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from knarr.client.errors import ApiError
from knarr.client.resources import NODES, PERSISTENT_VOLUMES
from knarr.conventions.volume_backups import host_of, is_local_path
from knarr.kits.objects import Object, annotations_of, at, is_ready, name_of, namespaced_name

if TYPE_CHECKING:
    from knarr.client.http import HttpClient

_NODE_SECONDS_MAX: Final = 10.0
_LOST: Final = "its data is deleted for good"
_UNSURE: Final = "its data goes to the bin unless"


class BinProblem(NamedTuple):
    """Why a volume's data would not stay in the bin. The cause is `unknown` if the volume's node cannot be asked."""

    cause: Literal["low-disk", "no-bin", "unknown"]
    host: str

    def __str__(self) -> str:
        return {
            "low-disk": f"{_LOST}, because the disk on {self.host} is too full for the bin",
            "no-bin": f"{_LOST}, because the bin of {self.host} is switched off",
            "unknown": f"{_UNSURE} the disk on {self.host} is nearly full, which is not known",
        }[self.cause]


async def bin_problems(client: HttpClient, volume_names: Iterable[str]) -> dict[str, BinProblem]:
    """Why each volume's data would not stay in the bin, by volume name.

    Volumes that are not meant for a bin, or cannot be read, are omitted.
    """
    inventories: dict[str, Object] = {}
    problems = {}
    for name in volume_names:
        try:
            volume = await client.get(PERSISTENT_VOLUMES, name)
        except ApiError:
            continue
        if not is_meant_for_bin(volume):
            continue
        host = host_of(volume)
        if host not in inventories:
            inventories[host] = await _read_inventory(client, host)
        if problem := problem_in_inventory(name, host, inventories[host]):
            problems[name] = problem
    return problems


def is_meant_for_bin(volume: Object) -> bool:
    is_deleted = at(volume, "spec", "persistentVolumeReclaimPolicy") == "Delete"
    return is_deleted and is_local_path(volume) and annotations_of(volume).get("knarr.dev/bin") != "false"


def problem_in_inventory(name: str, host: str, inventory: Object) -> BinProblem | None:
    if "has_bin" not in inventory:  # The node did not answer, or has release 0.5.
        return BinProblem("unknown", host)
    if not inventory["has_bin"]:
        return BinProblem("no-bin", host)
    is_low = any(each["name"] == name and each.get("is_disk_low") for each in inventory["volumes"])
    return BinProblem("low-disk", host) if is_low else None


def hollow_inventory(node: Object) -> Object | None:
    """The inventory of a hollow node, which has no disk and cannot be asked. None for a real node."""
    is_real = at(node, "status", "daemonEndpoints", "kubeletEndpoint", "Port")
    return None if is_real else {"has_bin": True, "volumes": []}


async def _read_inventory(client: HttpClient, host: str) -> Object:
    """A node's inventory of volumes; empty if the node does not answer."""
    try:
        nodes = await client.list(NODES, label_selector=f"kubernetes.io/hostname={host}")
        node = next(filter(is_ready, nodes["items"]), None)
        if node is None:
            return {}
        if inventory := hollow_inventory(node):
            return inventory
        path = NODES.path("", name_of(node), "proxy/volumes")
        answer = await client.request("GET", path, params={"sizes": "false"}, timeout_seconds=_NODE_SECONDS_MAX)
    except ApiError:
        return {}
    return dict(json.loads(answer))


async def warnings_of_loss(client: HttpClient, claims: Iterable[Object]) -> list[str]:
    """Warnings about claims that would lose their data at once, because their disk is too full for the bin."""
    by_volume = {name: each for each in claims if (name := at(each, "spec", "volumeName"))}
    problems = await bin_problems(client, by_volume)
    return [loss_warning(by_volume[name], problem) for name, problem in problems.items() if problem.cause == "low-disk"]


def loss_warning(claim: Object, problem: BinProblem) -> str:
    return f"claim {namespaced_name(claim)}: {problem}"


def is_loss_warning(text: str) -> bool:
    """Whether a server's warning is from `loss_warning`."""
    return text.startswith("claim ") and (_LOST in text or _UNSURE in text)
