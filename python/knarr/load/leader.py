"""Finds the process that a `kill` step refers to."""

import asyncio
import json
from typing import Any, Final

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import did_you_mean
from knarr.cluster.refusal import Refusal
from knarr.load.processes import KNOWN_ROLES, RoleProcess, find_control_plane, listener_pid, resolve_url, role_of

LEADER: Final = "leader"
_LOCAL_HINT: Final = "run this on the servers' machine, as their user"
_MEMBERS: Final = "/knarr/v1/members"


async def list_members(client: HttpClient) -> list[dict[str, Any]]:
    """The masters of a knarr cluster; empty if the cluster does not run knarr."""
    try:
        found: list[dict[str, Any]] = json.loads(await client.request("GET", _MEMBERS, timeout_seconds=5))["members"]
    except ApiError, ValueError, KeyError:
        return []
    return found


async def control_plane_addresses(client: HttpClient) -> list[tuple[str, int]]:
    """The addresses of the API servers, and the addresses that the masters use for replication."""
    found = [resolve_url(server) for server in client.connection.servers]
    for member in await list_members(client):
        host, _, port = member["address"].rpartition(":")
        if host:
            found.append((host.strip("[]"), int(port)))
    return found


async def find_process(client: HttpClient, word: str) -> RoleProcess:
    """Find the process with the role `word`. For `leader`, find the leading master's API server. Raises Refusal."""
    members = await list_members(client)
    leading = next((each["address"] for each in members if each["leads"]), "")
    if word == LEADER:
        host, _, port = leading.rpartition(":")
        place = (
            (host.strip("[]"), int(port)) if host and len(members) > 1 else resolve_url(client.connection.servers[0])
        )
        pid = await asyncio.to_thread(listener_pid, *place)
        role = role_of(pid) if pid else ""
        if pid is None or role not in KNOWN_ROLES:
            what = f"process {pid} is not a cluster's server" if pid else "it is not on this machine"
            raise Refusal(f"the leader cannot be killed: {what}", _LOCAL_HINT)
        return RoleProcess(role, pid)
    found = await asyncio.to_thread(find_control_plane, await control_plane_addresses(client))
    named = [each for each in found if each.role == word and each.role in KNOWN_ROLES]
    if not named:
        roles = sorted({each.role for each in found if each.role in KNOWN_ROLES})
        hint = f"the processes are {', '.join([LEADER, *roles])}" if roles else _LOCAL_HINT
        raise Refusal(f"no process {word!r} of this cluster is running here{did_you_mean(word, roles)}", hint)
    return named[0]
