"""Joins what is on the nodes' disks with what the API says: volumes, the bin, and directories without a claim."""

import asyncio
import json
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from knarr.client.errors import ApiError, Forbidden
from knarr.client.protocol import Client, Object
from knarr.client.resources import NODES, PERSISTENT_VOLUMES
from knarr.cluster.refusal import Refusal
from knarr.conventions.volume_reports import LIST_ANNOTATION
from knarr.kits.objects import annotations_of, is_ready, name_of
from knarr.volumes.conventions.backups import is_local_path
from knarr.volumes.master import objects
lazy from knarr.volumes.node.jobs.messages import Directory, Disks

if TYPE_CHECKING:
    from knarr.volumes.master.documents import BinItem, Item

NODE_MARKS: Final = (LIST_ANNOTATION, "knarr.dev/bin-entries")
NODES_ALWAYS_ASKED_MAX: Final = 20  # In a larger cluster, only nodes with one of `NODE_MARKS` are asked.
PARALLEL_NODES: Final = 32
NODE_SECONDS_MAX: Final = 60.0


@dataclass(slots=True)
class Inventory:
    nodes: dict[str, Object]
    volumes: list[Object]  # the PersistentVolumes of the class local-path
    claimed: dict[str, Item] = field(default_factory=dict)  # by the volume's name
    unclaimed: list[Item] = field(default_factory=list)
    bin: list[BinItem] = field(default_factory=list)
    silent: dict[str, str] = field(default_factory=dict)  # why a node could not be asked


async def read_node(client: Client, node: str, with_sizes: bool) -> Disks:
    """The volumes and the bin of one node. Raises ApiError."""
    path = NODES.path("", node, "proxy/volumes")
    params = {"sizes": str(with_sizes).lower()}
    disks: Disks = json.loads(await client.request("GET", path, params=params, timeout_seconds=NODE_SECONDS_MAX))
    return disks


async def read_inventory(client: Client, with_sizes: bool = True, without_host: str = "") -> Inventory:
    """Read the inventory. without_host: a lost host to skip, because it may still count as ready. Raises ApiError."""
    listed = (await client.list(NODES))["items"]
    nodes = {name_of(node): node for node in listed if objects.host_name(node) != without_host}
    volumes = (await client.list(PERSISTENT_VOLUMES))["items"]
    inventory = Inventory(nodes, list(filter(is_local_path, volumes)))
    by_directory: dict[str, list[Object]] = {}
    for volume in volumes:
        if objects.claim_of(volume) or not is_local_path(volume):
            by_directory.setdefault(objects.directory_name(volume), []).append(volume)
    turns = asyncio.Semaphore(PARALLEL_NODES)

    async def ask(name: str) -> None:
        try:
            async with turns:
                disks = await read_node(client, name, with_sizes)
        except Forbidden:
            raise
        except ApiError as error:
            inventory.silent[name] = "its agent is too old" if error.code == 404 else error.message
            return
        inventory.bin += [{**entry, "node": name} for entry in disks["bin"]]
        host = objects.host_name(nodes[name])
        for directory in disks["volumes"]:
            item: Item = {**directory, "node": name}
            if any(objects.host_of(each) in (host, "") for each in by_directory.get(item["name"], ())):
                inventory.claimed[item["name"]] = item
            elif item["is_present"]:
                inventory.unclaimed.append(item)

    wanted = [name for name, node in nodes.items() if _may_have_volumes(node, len(nodes))]
    inventory.silent |= {name: "it is not ready" for name in wanted if not is_ready(nodes[name])}
    await asyncio.gather(*(ask(name) for name in wanted if name not in inventory.silent))
    inventory.bin.sort(key=lambda entry: (entry["time"], entry["name"]))
    inventory.unclaimed.sort(key=lambda item: (item["claim"], item["node"], item["name"]))
    return inventory


def require_no_twin(directories: Iterable[Directory], node: str, volume: Object) -> None:
    """Raises Refusal if the target node already has a directory of this volume. The copy would replace that directory,
    which would end up in the bin."""
    name, claim = name_of(volume), objects.claim_of(volume)
    if any(each["name"] == name and each["is_present"] for each in directories):
        hint = (
            f"to keep that data, run `knarr volume restore {claim} --from {name}@{node} --as {claim[:240]}-old`."
            f" If it is not needed, `knarr volume discard {name}@{node}` puts it into the bin. Then try again"
        )
        raise Refusal(f"node {node} has another directory of {claim}, which may have writes that the claim lacks", hint)


def _may_have_volumes(node: Object, node_count: int) -> bool:
    has_server = ((node["status"].get("daemonEndpoints") or {}).get("kubeletEndpoint") or {}).get("Port")
    annotations = annotations_of(node)
    is_marked = any(map(annotations.get, NODE_MARKS))
    return bool(
        has_server and "knarr.dev/volumes" in annotations and (is_marked or node_count <= NODES_ALWAYS_ASKED_MAX)
    )
