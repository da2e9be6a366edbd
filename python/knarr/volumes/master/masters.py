"""Chooses the acting master, which runs the tasks.

Each master with `volume-backup-dir` lists itself in a ConfigMap. Of the listed masters that serve the API, the first by
name acts. If there is none, the leader acts. Even without backups, the leader can move volumes and restore from the
bin.

Two masters may both act for a moment. That is safe, because a task has one runner at a time.
"""

import json
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any, Final, Literal

from knarr.client.errors import AlreadyExists, NotFound
from knarr.client.protocol import Client, Object
from knarr.client.resources import CONFIG_MAPS, ENDPOINTS
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.host_config import DEFAULTS
from knarr.cluster.settings.volume_backup_settings import POLICY_FIELDS
from knarr.conventions.faults import Finding
from knarr.kits.objects import name_of
from knarr.kits.text.wording import command
from knarr.volumes.master import objects, tasks
from knarr.volumes.master.location import holder_of, same_host_findings
lazy from knarr.volumes.master.documents import MasterEntry

CONFIG_MAP: Final = "knarr-volume-backups"
# The leadership route responds at once if the client sends a term other than the server's. No server has this
# term, so the request never waits.
_UNKNOWN_TERM: Final = str(1 << 62)


async def register(client: Client, config: Config) -> tuple[dict[str, str], bool]:
    """Bring this master's entry up to date.

    Returns the addresses of all listed masters by name, and whether this master has just removed the last entry. Raises
    ApiError.
    """
    config_map = await objects.find(client, CONFIG_MAPS, CONFIG_MAP, tasks.NAMESPACE)
    listed = (config_map or {}).get("data") or {}
    # Drop any entry with this host's address. After a cluster restore, a former master's entry may have that address.
    wanted = {name: text for name, text in listed.items() if _field(text, "address") != config.node_ip}
    wanted.pop(config.node_name, None)
    if config.volume_backup_dir:
        wanted[config.node_name] = _entry_of(config)
    if config_map is None and wanted:
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": CONFIG_MAP}, "data": wanted}
        with suppress(AlreadyExists):  # The next round adds this master.
            await client.create(CONFIG_MAPS, body, tasks.NAMESPACE)
    elif wanted != listed:
        changes = {name: wanted.get(name) for name in (*listed, *wanted) if wanted.get(name) != listed.get(name)}
        await client.patch(CONFIG_MAPS, CONFIG_MAP, {"data": changes}, tasks.NAMESPACE)
    return {name: _field(text, "address") for name, text in wanted.items()}, bool(listed) and not wanted


async def read_entries(client: Client) -> dict[str, str]:
    """The entries of the masters that make backups, by name. Raises ApiError."""
    config_map = await objects.find(client, CONFIG_MAPS, CONFIG_MAP, tasks.NAMESPACE)
    return dict((config_map or {}).get("data") or {})


async def replace_entry(client: Client, lost: str, config: Config) -> None:
    """List this master in place of a lost master.

    That also makes this master's service reload its settings. Raises ApiError.
    """
    changes = {lost: None, config.node_name: _entry_of(config)}
    with suppress(NotFound):
        await client.patch(CONFIG_MAPS, CONFIG_MAP, {"data": changes}, tasks.NAMESPACE)
    await register(client, config)


def location_of(entry: str) -> str:
    return _field(entry, "location")


def same_host_warnings(entries: Mapping[str, str], nodes: Collection[Object], volumes: list[Object]) -> list[Finding]:
    """Warn about volumes that are on the same machine as their backups.

    The backups' location is taken from the first listed master that is still in the cluster.
    """
    entry = entries.get(min(entries.keys() & set(map(name_of, nodes)), default=""), "")
    return same_host_findings(_field(entry, "holder"), location_of(entry), nodes, volumes)


def policy_of(entry: str) -> dict[str, Any]:
    """The backup settings in a master's entry, such as schedule and retention, by field name.

    The master's successor takes them over. An entry of release 0.5 has none.
    """
    with suppress(ValueError, KeyError, TypeError, AttributeError):
        policy = json.loads(entry)["policy"].items()
        return {name: value for name, value in policy if name in POLICY_FIELDS and type(value) is type(DEFAULTS[name])}
    return {}


async def is_acting(client: Client, config: Config, listed: Mapping[str, str]) -> bool:
    """Whether this master is the one that runs the tasks. Raises ApiError."""
    if list(listed) == [config.node_name]:
        return True
    endpoints = await objects.find(client, ENDPOINTS, "kubernetes", "default") if listed else None
    subsets = (endpoints or {}).get("subsets") or ()
    serving = {address["ip"] for subset in subsets for address in subset.get("addresses") or ()}
    # Masters on loopback addresses have no endpoints. So if there are no endpoints, all listed masters count.
    if working := [name for name, address in listed.items() if address in serving or not serving]:
        return min(working) == config.node_name
    leadership = await client.request("GET", "/knarr/v1/leadership", params={"known": _UNKNOWN_TERM})
    return bool(json.loads(leadership)["term"])


async def unreachable_backups(client: Client, config: Config) -> Refusal | None:
    """The error for an acting master that has no `volume-backup-dir`, although other masters have one.

    Raises ApiError.
    """
    if config.volume_backup_dir:
        return None
    listed = await read_entries(client)
    if not (name := min(listed.keys() - {config.node_name}, default="")):
        return None
    takeover = command("`knarr host remove {} --restore --volume-backup-dir PLACE`", name)
    return Refusal(
        f"the backups are in {_field(listed[name], 'location')}, and the master {name}, which uses them, does not work",
        f"if it is only down, start it. Only if it is lost for good, run on another master: {takeover}",
    )


def _entry_of(config: Config) -> str:
    policy = {name: getattr(config, name) for name in POLICY_FIELDS}
    entry: MasterEntry = {"address": config.node_ip, "location": config.volume_backup_dir or "", "policy": policy}
    entry["holder"] = holder_of(config)
    return json.dumps(entry)


def _field(text: str, name: Literal["address", "location", "holder"]) -> str:
    try:
        entry: MasterEntry = json.loads(text)
        return str(entry[name])
    except ValueError, KeyError, TypeError:
        return ""
