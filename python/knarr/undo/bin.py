"""Finds a deleted claim's data in the bins of the nodes, and has a master restore it."""

import json
import time
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from knarr.client.errors import ApiError, Forbidden, NotFound
from knarr.client.http import HttpClient
from knarr.client.protocol import Object
from knarr.client.resources import CONFIG_MAPS, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.kits.objects import annotations_of, at, is_ready, labels_of, namespace_of
from knarr.kits.polling import Polls
from knarr.undo.facts import BinSearch
from knarr.undo.objects import Key
from knarr.undo.plan import UndoFailed
from knarr.volumes.conventions import tasks as volume_tasks

_POLL_SECONDS: Final = 0.2
_NODE_SECONDS_MAX: Final = 60.0
_CLOCK_SKEW_SECONDS: Final = 300
_RESTORABLE_REASONS: Final = (
    "deleted",
    "replaced",
    "moved",
    "discarded",
)  # A bin entry can be restored if its `reason` is one of these.


def choose_entry(entries: Iterable[Object], claim: Key, volume: str, deleted: float) -> str:
    """The id of the bin entry that holds a volume's data, or "". deleted: when the volume's claim was deleted."""
    own = [each for each in entries if each["claim"] == claim.full_name and each["reason"] == "deleted"]
    own = [each for each in own if each["time"] > deleted - _CLOCK_SKEW_SECONDS]
    own.sort(key=lambda each: each["time"])
    if exact := [each for each in own if each.get("volume") == volume]:
        return str(exact[-1]["name"])
    # An entry does not name its volume if the disk was full, or if an earlier release has stored it.
    unnamed = [each for each in own if not each.get("volume")]
    return str(min(unnamed, key=lambda each: abs(each["time"] - deleted))["name"]) if unnamed else ""


async def running_restores(client: HttpClient) -> dict[str, Object]:
    """The ConfigMaps of the restores that have not ended, by claim. Raises ApiError."""
    tasks = await client.list(CONFIG_MAPS, volume_tasks.NAMESPACE, label_selector=f"{volume_tasks.LABEL}=restore")
    running = (
        each for each in tasks["items"] if _decode_task_field(each, "state").get("phase") not in ("done", "failed")
    )
    return {claim: task for task in running for claim in _decode_task_field(task, "request").get("claims", ())}


def requested_source(task: Object) -> str:
    return at(_decode_task_field(task, "request"), "options", "from") or "the newest data"


def restored_source(task: Object, volume: str, since: float) -> Object:
    """The source from which a task restored this volume. The added key `ended` says when the task ended.

    Empty unless the task is a restore into this volume that completed at or after `since`.
    """
    if labels_of(task).get(volume_tasks.LABEL) != "restore" or namespace_of(task) != volume_tasks.NAMESPACE:
        return {}
    state = _decode_task_field(task, "state")
    is_done = state.get("phase") == "done" and state.get("ended", since) >= since
    is_into_volume = at(state, "plan", "volume", "metadata", "name") == volume
    source = at(state, "plan", "source")
    return {**source, "ended": state.get("ended", since)} if source and is_done and is_into_volume else {}


class DeletedClaims(NamedTuple):
    times: dict[str, float]  # when a bin last got the data of each deleted claim, by the claim's full name
    # The claims whose volume went to a bin although the claim was not deleted. `knarr down --purge` can cause this.
    discarded: set[str]
    unread_nodes: list[str]  # the nodes that have entries in their bins, but have not listed them


class Bins:
    """Reads the nodes' bins. `search` caches each node's answer."""

    def __init__(self, client: HttpClient) -> None:
        self._client = client
        self._nodes: list[Object] | None = None
        self._entries: dict[str, list[Object] | str] = {}  # the entries of each bin, or why they are unknown

    async def search(self, claim: Key, name: str, volume: Object | None, deleted: float) -> BinSearch:
        """Search the bins for a claim's data.

        volume: the last state of the PersistentVolume `name`, if it is known. Raises ApiError.
        """
        if self._nodes is None:
            self._nodes = (await self._client.list(NODES))["items"]
        problem = ""
        newer: list[tuple[float, str]] = []
        for node in (each for each in self._nodes if _may_hold_data(each, volume)):
            node_name = node["metadata"]["name"]
            if node_name not in self._entries:
                self._entries[node_name] = await self._read(node)
            entries = self._entries[node_name]
            if isinstance(entries, str):
                problem = f"the bin of node {node_name} cannot be read, because {entries}"
            elif entry := choose_entry(entries, claim, name, deleted):
                return BinSearch(f"{entry}@{node_name}")
            else:
                own = (each for each in entries if each["claim"] == claim.full_name and each["time"] >= deleted)
                newer += [
                    (each["time"], f"{each['name']}@{node_name}")
                    for each in own
                    if each["reason"] in _RESTORABLE_REASONS
                ]
        return BinSearch(problem=problem, newer=max(newer)[1] if newer else "")

    async def deleted_claims(self, seconds: float) -> DeletedClaims:
        """Ask the nodes which claims have data in their bins, for at most `seconds` in total. Raises ApiError."""
        nodes = (await self._client.list(NODES))["items"]
        deadline = time.monotonic() + seconds
        found = DeletedClaims({}, set(), [])
        for node in (each for each in nodes if _may_hold_data(each, None)):
            seconds_left = deadline - time.monotonic()
            entries = await self._read(node, seconds_left) if seconds_left > 0 else "the time is over"
            if isinstance(entries, str):
                found.unread_nodes.append(node["metadata"]["name"])
            else:
                for entry in (each for each in entries if each["reason"] == "deleted"):
                    found.times[entry["claim"]] = max(entry["time"], found.times.get(entry["claim"], 0))
                found.discarded.update(each["claim"] for each in entries if each["reason"] == "discarded")
        return found

    async def _read(self, node: Object, seconds: float = _NODE_SECONDS_MAX) -> list[Object] | str:
        if not is_ready(node):
            return "it is not ready"
        path = NODES.path("", node["metadata"]["name"], "proxy/volumes")
        try:
            disks = await self._client.request("GET", path, params={"sizes": "false"}, timeout_seconds=seconds)
        except Forbidden:
            raise
        except ApiError as error:
            return error.message
        entries: list[Object] = json.loads(disks)["bin"]
        return entries


def _may_hold_data(node: Object, volume: Object | None) -> bool:
    if not at(node, "status", "daemonEndpoints", "kubeletEndpoint", "Port"):
        return False  # a hollow node
    match at(volume, "spec", "nodeAffinity", "required", "nodeSelectorTerms"):
        case [{"matchExpressions": [{"values": [str(host)]}]}]:
            return bool(labels_of(node).get("kubernetes.io/hostname", node["metadata"]["name"]) == host)
    return bool(annotations_of(node).get("knarr.dev/bin-entries"))


async def restore(client: HttpClient, claim: Key, entry: str, seconds: float, say: Callable[[str], object]) -> None:
    """Restore a bin entry into a claim whose volume is missing. If a restore is already running, wait for it instead.
    Raises UndoFailed, ApiError."""
    task = (await running_restores(client)).get(claim.full_name)
    if task is None:
        if await _has_volume(client, claim):
            return
        options = {"of": claim.full_name, "from": entry, "node": "", "stop_pods": False}
        request = {"operation": "restore", "claims": [claim.full_name], "options": options}
        task = await client.create(CONFIG_MAPS, volume_tasks.new_task(request), volume_tasks.NAMESPACE)
    say(f"restoring the data of {claim}")
    async for _ in Polls(seconds, _POLL_SECONDS, client.wire.sleep):
        task = await client._patient().get(CONFIG_MAPS, task["metadata"]["name"], volume_tasks.NAMESPACE)
        if (state := _decode_task_field(task, "state")).get("phase") in ("done", "failed"):
            break
    else:
        raise UndoFailed(f"the restore of {claim} has not ended", "see `knarr volume list`, and run the undo again")
    if state["phase"] == "failed":
        hint = "; then ".join(filter(None, (state.get("hint"), "run the undo again")))
        raise UndoFailed(f"the data of {claim} cannot be restored: {state.get('error')}", hint)


async def _has_volume(client: HttpClient, claim: Key) -> bool:
    name = at(await client.get(PERSISTENT_VOLUME_CLAIMS, claim.name, claim.namespace), "spec", "volumeName")
    try:
        return bool(name and await client.get(PERSISTENT_VOLUMES, name))
    except NotFound:
        return False


def _decode_task_field(task: Object, name: str) -> Object:
    try:
        return dict(json.loads(at(task, "data", name) or "{}"))
    except ValueError, TypeError:
        return {}
