"""Before claims are deleted, asks their nodes whether their recycle bin is switched on."""

import json
from collections.abc import Iterable
from typing import Final, Literal, NamedTuple

from knarr.client.errors import ApiError
from knarr.client.resources import NODES, PERSISTENT_VOLUMES
from knarr.kits.objects import Object, annotations_of, at, is_ready, name_of
from knarr.volumes.conventions.backups import host_of, is_local_path
lazy from knarr.client.http import HttpClient

_NODE_SECONDS_MAX: Final = 10.0


class BinProblem(NamedTuple):
    """Why a volume's data would not stay in the bin. The cause is `unknown` if the volume's node cannot be asked."""

    cause: Literal["no-bin", "unknown"]
    host: str

    def __str__(self) -> str:
        if self.cause == "no-bin":
            return f"its data is deleted for good, because the bin of {self.host} is switched off"
        return f"its data goes to the bin unless that is switched off on {self.host}, which is not known"


async def bin_problems(client: HttpClient, volume_names: Iterable[str]) -> dict[str, BinProblem]:
    """Why each volume's data would not stay in the bin, by volume name.

    Volumes that are not meant for a bin, or cannot be read, are omitted.
    """
    has_bin: dict[str, bool | None] = {}  # by host
    problems = {}
    for name in volume_names:
        try:
            volume = await client.get(PERSISTENT_VOLUMES, name)
        except ApiError:
            continue
        if not _is_meant_for_bin(volume):
            continue
        host = host_of(volume)
        if host not in has_bin:
            has_bin[host] = await _has_bin(client, host)
        if not has_bin[host]:
            problems[name] = BinProblem("unknown" if has_bin[host] is None else "no-bin", host)
    return problems


def _is_meant_for_bin(volume: Object) -> bool:
    is_deleted = at(volume, "spec", "persistentVolumeReclaimPolicy") == "Delete"
    return is_deleted and is_local_path(volume) and annotations_of(volume).get("knarr.dev/bin") != "false"


async def _has_bin(client: HttpClient, host: str) -> bool | None:
    """Whether a node's bin is switched on. None if the node does not answer."""
    try:
        nodes = await client.list(NODES, label_selector=f"kubernetes.io/hostname={host}")
        node = next(filter(is_ready, nodes["items"]), None)
        if node is None:
            return None
        if not at(node, "status", "daemonEndpoints", "kubeletEndpoint", "Port"):  # A hollow node cannot be asked.
            return True
        path = NODES.path("", name_of(node), "proxy/volumes")
        answer = await client.request("GET", path, params={"sizes": "false"}, timeout_seconds=_NODE_SECONDS_MAX)
    except ApiError:
        return None
    return bool(json.loads(answer)["has_bin"])
