"""Finds all masters of a cluster, so that hollow nodes spread over them and fail over, as agents do."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import Connection
from knarr.cluster.group import api_address
from knarr.cluster.masters import addresses
from knarr.load.host import is_here
from knarr.load.leader import members

_SLICE: Final = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes"
_PROBE_SECONDS: Final = 5.0


async def with_all_masters(client: HttpClient, connection: Connection, elsewhere: bool) -> Connection:
    """The connection with the endpoints of the Service `kubernetes` as its servers. It stays as it is unless several
    of them accept its credentials, which a load balancer may prevent. elsewhere: they may be on other machines."""
    try:
        listed = addresses(json.loads(await client.request("GET", _SLICE)))
    except ApiError:
        return connection
    # The endpoints all have the leader's port, but masters on one machine have different ones.
    own = [api_address(member["address"]) for member in await members(client) if member["address"]]
    ports = dict(address.rsplit(":", 1) for address in own)
    listed = [f"{host}:{ports.get(host, port)}" for host, port in (address.rsplit(":", 1) for address in listed)]
    each = [replace(connection, servers=(f"https://{address}",)) for address in listed if len(listed) > 1]
    allowed = [master for master in each if elsewhere or is_here(master)]
    working = await asyncio.gather(*map(_responds, allowed))
    servers = tuple(master.servers[0] for master, works in zip(allowed, working, strict=True) if works)
    return replace(connection, servers=servers) if len(servers) > 1 else connection


async def _responds(master: Connection) -> bool:
    async with HttpClient(master, user_agent="knarr-load") as client:
        client.timeout_seconds = _PROBE_SECONDS
        try:
            await client.request("GET", _SLICE)
        except ApiError:
            return False
    return True
