"""The API requests of `knarr status`. A failed request raises ApiError or Refusal, so that it is never mistaken for an
empty result."""

from knarr.client.errors import NotFound
from knarr.client.http import HttpClient
from knarr.client.pages import list_items
from knarr.cluster.api.admin_client import SECONDS_MAX, call, send_to_master
from knarr.cluster.config import Config
from knarr.kits.objects import Object


def read(config: Config, path: str) -> Object:
    return call(config, "GET", path, seconds=SECONDS_MAX)


def find(config: Config, path: str) -> Object:
    """Like `read`, but empty if the object does not exist."""
    try:
        return read(config, path)
    except NotFound:
        return {}


def list_all(config: Config, path: str, **query: str) -> list[Object]:
    async def collect(http: HttpClient) -> list[Object]:
        return [each async for each in list_items(http, path, query)]

    return send_to_master(config, collect, seconds=SECONDS_MAX)
