"""For `knarr status`: the directories of local volumes that the cluster has forgotten in a restore."""

from __future__ import annotations

import json
from collections.abc import Iterator
from itertools import islice
from typing import TYPE_CHECKING, Final

from knarr.cluster.api.admin_client import get
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.status.conflicts import list_items
from knarr.conventions.volume_reports import UnconfirmedVolume, unconfirmed_volumes
from knarr.kits.objects import Object

if TYPE_CHECKING:
    from knarr.cluster.status.document import ForgottenVolume

VOLUMES_MAX: Final = 50  # Each takes two requests.
_SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"


def status(config: Config, is_ready: bool) -> list[ForgottenVolume]:
    if not (config.master and is_ready):
        return []
    nodes = (node["metadata"] for node in list_items(config, "/api/v1/nodes"))
    marks = (each for node in nodes for each in unconfirmed_volumes(node["name"], node.get("annotations")))
    volumes: list[ForgottenVolume] = []
    for each in islice(marks, VOLUMES_MAX):
        volume = _read(config, f"persistentvolumes/{each.name}")
        if not each.is_known(volume["spec"].get("claimRef", {}).get("uid", "") if volume else None):
            claim = _read(config, f"namespaces/{each.namespace}/persistentvolumeclaims/{each.claim}")
            volumes.append(
                {
                    "name": each.name,
                    "node": each.node,
                    "namespace": each.namespace,
                    "claim": each.claim,
                    "holdsClaim": _waits_for_volume(claim),
                }
            )
    return volumes


def _read(config: Config, path: str) -> Object:
    return dict(json.loads(get(config, f"/api/v1/{path}") or b"{}"))


def _waits_for_volume(claim: Object) -> bool:
    return _SELECTED_NODE in claim.get("metadata", {}).get("annotations", {}) and not claim["spec"].get("volumeName")


def lines(volumes: list[ForgottenVolume]) -> Iterator[str]:
    for each in volumes:
        claim = f"{each['namespace']}/{each['claim']}"
        yield f"forgotten   {each['name']} on {each['node']} has the data of an earlier claim {claim}"


def problem(volumes: list[ForgottenVolume]) -> Refusal | None:
    for each in volumes:
        if each["holdsClaim"]:
            volume = UnconfirmedVolume(each["name"], each["node"], each["namespace"], each["claim"], "")
            return Refusal(f"a claim gets no volume, because {volume.problem}", volume.cure)
    return None
