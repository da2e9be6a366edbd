"""Watches kinds of the Gateway API that may be missing, as with older CRDs."""

import asyncio
import json
from typing import Final

from knarr.client.errors import NotFound
from knarr.client.informer import Informer
from knarr.client.protocol import Client, Resource
from knarr.ingress.settings import GATEWAYS

DISCOVERY_SECONDS: Final = 30.0  # between two checks for a missing CRD


async def is_served(client: Client, resource: Resource) -> bool:
    """Whether the server has this resource. Only Gateway API kinds are looked up. Raises ApiError."""
    if resource.group != GATEWAYS.group:
        return True
    try:
        listed = json.loads(await client.request("GET", f"/apis/{resource.api_version}"))
    except NotFound:
        return False
    return any(each["name"] == resource.plural for each in listed["resources"])


async def watch_once_served(client: Client, informer: Informer) -> None:
    """Wait until the informer's resource is served, then run the informer until cancelled. Raises ApiError."""
    while True:
        if await is_served(client, informer.resource):
            await informer.run()
        await asyncio.sleep(DISCOVERY_SECONDS)
