"""Which master runs the tasks. Each master with `volume-backup-dir` lists itself in a ConfigMap, and the first of them
that serves the API acts. If there is none, the leader does, and can move volumes and restore from the bin.

Two masters may both act for a moment. That is safe, because a task has one runner at a time.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Literal

from knarr.client.errors import AlreadyExists
from knarr.client.protocol import Client
from knarr.client.resources import CONFIG_MAPS, ENDPOINTS
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.volumes import objects, tasks

if TYPE_CHECKING:
    from knarr.cluster.volumes.documents import MasterEntry

CONFIG_MAP: Final = "knarr-volume-backups"
_UNKNOWN_TERM: Final = str(1 << 62)  # The server responds at once if its term differs from the one that is asked about.


async def register(client: Client, config: Config) -> tuple[dict[str, str], bool]:
    """Bring this master's entry up to date. Returns the addresses of all listed masters by name, and whether this one
    has just removed the last entry. Raises ApiError."""
    config_map = await objects.find(client, CONFIG_MAPS, CONFIG_MAP, tasks.NAMESPACE)
    listed = (config_map or {}).get("data") or {}
    # A restore leaves entries of the former masters, and this host may have the address of one.
    wanted = {name: text for name, text in listed.items() if _field(text, "address") != config.node_ip}
    wanted.pop(config.node_name, None)
    if config.volume_backup_dir:
        entry: MasterEntry = {"address": config.node_ip, "location": config.volume_backup_dir}
        wanted[config.node_name] = json.dumps(entry)
    if config_map is None and wanted:
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": CONFIG_MAP}, "data": wanted}
        with suppress(AlreadyExists):  # The next round adds this master.
            await client.create(CONFIG_MAPS, body, tasks.NAMESPACE)
    elif wanted != listed:
        changes = {name: wanted.get(name) for name in (*listed, *wanted) if wanted.get(name) != listed.get(name)}
        await client.patch(CONFIG_MAPS, CONFIG_MAP, {"data": changes}, tasks.NAMESPACE)
    return {name: _field(text, "address") for name, text in wanted.items()}, bool(listed) and not wanted


async def is_acting(client: Client, config: Config, listed: Mapping[str, str]) -> bool:
    """Raises ApiError."""
    if list(listed) == [config.node_name]:
        return True
    endpoints = await objects.find(client, ENDPOINTS, "kubernetes", "default") if listed else None
    subsets = (endpoints or {}).get("subsets") or ()
    serving = {address["ip"] for subset in subsets for address in subset.get("addresses") or ()}
    # Masters on loopback addresses have no endpoints.
    if working := [name for name, address in listed.items() if address in serving or not serving]:
        return min(working) == config.node_name
    leadership = await client.request("GET", "/knarr/v1/leadership", params={"known": _UNKNOWN_TERM})
    return bool(json.loads(leadership)["term"])


async def unreachable_backups(client: Client, config: Config) -> Refusal | None:
    """The error for an acting master that has no `volume-backup-dir`, although others do. Raises ApiError."""
    if config.volume_backup_dir:
        return None
    config_map = await objects.find(client, CONFIG_MAPS, CONFIG_MAP, tasks.NAMESPACE)
    listed = (config_map or {}).get("data") or {}
    if not (name := min(listed.keys() - {config.node_name}, default="")):
        return None
    return Refusal(
        f"the backups are in {_field(listed[name], 'location')}, and the master {name}, which uses them, does not work",
        "if it is only down, start it. If it is lost, make the backups available on another master, set"
        " volume-backup-dir in that master's config file, and restart it (docs/guides/volume-backups.md#restore)",
    )


def _field(text: str, name: Literal["address", "location"]) -> str:
    try:
        entry: MasterEntry = json.loads(text)
        return str(entry[name])
    except (ValueError, KeyError, TypeError):
        return ""
