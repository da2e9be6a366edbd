"""Finds all masters of a cluster, so that hollow nodes spread over them and fail over, as agents do."""

import asyncio
import json
from dataclasses import replace
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import Connection
from knarr.cluster.api.masters import api_address, ready_addresses
from knarr.load.leader import list_members

_SLICE: Final = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes"
_PROBE_SECONDS: Final = 5.0


async def with_all_masters(client: HttpClient, connection: Connection) -> Connection:
    """Return a connection that goes directly to all masters that accept the credentials of `connection`.

    If fewer than two masters qualify, return `connection` unchanged. That can happen if the masters are behind a load
    balancer.
    """
    listed = await _list_masters(client)
    each = [replace(connection, servers=(f"https://{address}",)) for address in listed if len(listed) > 1]
    working = await asyncio.gather(*map(_responds, each))
    servers = tuple(master.servers[0] for master, works in zip(each, working, strict=True) if works)
    return replace(connection, servers=servers) if len(servers) > 1 else connection


async def _list_masters(client: HttpClient) -> list[str]:
    """The addresses of knarr's members, or else the endpoints of the Service `kubernetes`.

    The endpoints are only a fallback, because they omit masters on loopback and give every master the leader's port.
    """
    own = [api_address(member["address"]) for member in await list_members(client) if member["address"]]
    if len(own) > 1:
        return own
    try:
        return ready_addresses(json.loads(await client.request("GET", _SLICE)))
    except ApiError:
        return []


async def _responds(master: Connection) -> bool:
    async with HttpClient(master, user_agent="knarr-load") as client:
        client.timeout_seconds = _PROBE_SECONDS
        try:
            await client.request("GET", "/api/v1/namespaces/default")
        except ApiError:
            return False
    return True
