"""The masters that a host knows, and the forwarder that connects to them.

The list is in a file of the data directory, so that after a reboot the host can find the cluster even if the master
that it joined through is gone. The agent's process keeps the list in sync with Service default/kubernetes, and runs
the forwarder.
"""

import dataclasses
import json
import logging
from collections.abc import Callable, Sequence
from typing import Any
lazy import asyncio

from knarr.client.resources import ENDPOINT_SLICES
from knarr.cluster.api import group_record
from knarr.cluster.config import Config, bracket_ipv6, write_private
from knarr.kits.system.presence import exists
from knarr.kits.ticks import until_tick
lazy from knarr import _core
lazy from knarr.client import Client, Informer
lazy from knarr.client.informer import ObjectSink

GROUP_POLL_SECONDS = 1.0
MEMBERS_ANNOTATION = "knarr.dev/masters"  # On the EndpointSlice, this annotation lists all members, even stopped ones.
ADDRESSES_MAX = 16  # maximum number of remembered masters; a cluster has 3 or 5
log = logging.getLogger(__name__)


def own_address(config: Config) -> str:
    """ADDRESS:PORT of this master's API."""
    return f"{bracket_ipv6(config.node_ip)}:{config.port}"


def api_address(member: str) -> str:
    """Convert a member's Raft address to its API address, whose port is lower by one."""
    host, _, port = member.rpartition(":")
    return f"{host}:{int(port) - 1}"


def raft_address(api: str) -> str:
    """Convert a member's API address to its Raft address, whose port is higher by one."""
    host, _, port = api.rpartition(":")
    return f"{host}:{int(port) + 1}"


def known_addresses(config: Config) -> list[str]:
    """ADDRESS:PORT of each known master."""
    try:
        listed = json.loads(config.paths.masters.read_bytes())
    except OSError, ValueError:
        listed = []
    found = [each for each in listed if isinstance(each, str)] if isinstance(listed, list) else []
    return found or [own_address(config) if config.master else config.join]


def save_addresses(config: Config, masters: Sequence[str], is_complete: bool = False) -> list[str]:
    """Save the masters' addresses, and return all known ones. An incomplete list is merged with the saved one, because
    a master that is down now may later be the only one left. Raises OSError."""
    before = known_addresses(config)
    found = list(dict.fromkeys([*masters, *([] if is_complete else before)]))[:ADDRESSES_MAX]
    if found != before or not exists(config.paths.masters):
        write_private(config.paths.masters, json.dumps(found).encode())
    return found


def start_forwarder(config: Config, user_agent: str) -> _core.Forwarder:
    """The agent's connections to two masters, and the forwarder. They last as long as the object. Raises OSError."""
    own = own_address(config) if config.master else ""
    authority = config.paths.pki / "ca.crt"
    credentials = config.paths.pki / "agent.crt", config.paths.pki / "agent.key"
    forwarder = _core.Forwarder(authority.read_bytes(), own, authority, credentials, user_agent)
    forwarder.set_masters(known_addresses(config))
    forwarder.set_serving([])  # A saved address may belong to a host that has left the cluster since.
    if (record := group_record.read(config)) is not None:
        forwarder.set_group(*dataclasses.astuple(record.latest))
    forwarder.serve(config.forwarder_host, config.forwarder_port)
    return forwarder


async def record_group_until_changed(config: Config, forwarder: _core.Forwarder) -> None:
    """Record the group that the forwarder uses. Returns when the group changes."""
    first = None
    while True:
        if (fields := forwarder.group()) is not None:
            group = group_record.Group(*fields)
            if group != first and not config.master:  # On a master, the server writes the record.
                record = group_record.read(config)
                if record is None or group.founded > record.group.founded:
                    group_record.write(config, group_record.GroupRecord(group))
            if first is not None and group.id != first.id:
                return
            first = group
        await asyncio.sleep(until_tick(GROUP_POLL_SECONDS))


async def watch_masters(
    config: Config, client: Client, on_change: Callable[[Sequence[str], Sequence[str]], None]
) -> None:
    """Call `on_change` with the known and the serving masters after each change, until cancelled."""

    def on_slice(event: str, item: dict[str, Any], _before: dict[str, Any] | None) -> None:
        masters = ready_addresses(item)
        if event == "DELETED" or not masters:
            return  # ignore an empty list: a cluster without masters could not have sent it
        members = (item["metadata"].get("annotations") or {}).get(MEMBERS_ANNOTATION, "").split()
        masters = with_member_ports(masters, members)
        try:
            on_change(save_addresses(config, [*masters, *members], is_complete=bool(members)), masters)
        except OSError as error:
            log.warning("the list of masters could not be saved", extra={"error": str(error)})
            on_change(masters, masters)

    selector = "metadata.name=kubernetes"  # A master resumes the watch of a name without decoding any change.
    await Informer(client, ENDPOINT_SLICES, ObjectSink(on_slice), namespace="default", field_selector=selector).run()


def with_member_ports(ready: Sequence[str], members: Sequence[str]) -> list[str]:
    """Give each ready address the port of the member on that host. The EndpointSlice has only the leader's port."""
    by_host = {each.rpartition(":")[0]: each for each in members}
    return [each if each in members else by_host.get(each.rpartition(":")[0], each) for each in ready]


def ready_addresses(item: dict[str, Any]) -> list[str]:
    """ADDRESS:PORT of the ready endpoints in an EndpointSlice."""
    port = next((each["port"] for each in item.get("ports") or []), None)
    ready = [each for each in item.get("endpoints") or [] if (each.get("conditions") or {}).get("ready") is not False]
    return [f"{bracket_ipv6(address)}:{port}" for each in ready for address in each["addresses"] if port]
