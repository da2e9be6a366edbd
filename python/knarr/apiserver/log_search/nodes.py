"""Lists the nodes that store logs, and sends a request to one of them."""

import asyncio
import os
import ssl
import time
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack
from functools import lru_cache
from ipaddress import ip_address
from pathlib import Path
from typing import Final

import aiohttp
from yarl import URL

from knarr.apiserver.local import ANY_REVISION, Local
from knarr.apiserver.log_search.records import NodeError
from knarr.apiserver.usage import agent_address, agent_tls, is_hollow
from knarr.conventions.shared_settings import settings_of
from knarr.errors import StatusError
from knarr.kits.objects import name_of
from knarr.kits.patience import patient_timeout
from knarr.logs.query import LogQuery

Address = tuple[str, int]

SILENCE_SECONDS_MAX = 10.0
"""The timeout of a read, while this master is not overloaded. A node sends a keep-alive every two seconds."""
_AWAITED: Final = "a node's logs"
LIST_SECONDS = 2.0
_LIST_PAUSE_FACTOR: Final = 500
"""The pause between two lists of the nodes is at least this multiple of the CPU time that a list took."""
_ERROR_BYTES_MAX: Final = 300


class NodeList:
    """The nodes to search: all but hollow ones, or the node named `only`. Raises StatusError if that node is missing.

    without_store: the nodes whose host has not set `logs.store`.
    """

    def __init__(self, local: Local, only: str) -> None:
        self._local, self._only = local, only
        self.addresses: dict[str, Address] = {}
        self.without_store: list[str] = []
        self._due = 0.0
        self._read()

    def refresh(self) -> None:
        """List the nodes again if that is due. It is cheap enough to call often."""
        if time.monotonic() >= self._due:
            try:
                self._read()
            except StatusError:  # the named node was deleted: it stays in the list, and is reported as unavailable
                self._due = time.monotonic() + LIST_SECONDS

    def _read(self) -> None:
        began = time.thread_time()
        # Read this master's local state, so that logs can be searched while the cluster has no leader.
        verb = "get" if self._only else "list"
        found = self._local.request(verb, "", "v1", "nodes", name=self._only, query=ANY_REVISION)
        nodes = [node for node in ([found] if self._only else found["items"]) if not is_hollow(node)]
        self.addresses = {name_of(node): agent_address(node) for node in nodes}
        self.without_store = [name_of(node) for node in nodes if settings_of(node).get("logs-store") == "none"]
        self._due = time.monotonic() + max(LIST_SECONDS, (time.thread_time() - began) * _LIST_PAUSE_FACTOR)


async def stream_node_response(
    pki_dir: str | None, address: Address, query: LogQuery, connecting: asyncio.Semaphore
) -> AsyncGenerator[bytes]:
    """The body of a node's response. It is read only as fast as it is consumed. Raises NodeError."""
    try:
        url = URL.build(scheme="https", host=str(ip_address(address[0])), port=address[1], path="/logSearch")
    except ValueError:
        raise NodeError("it has no valid address and port") from None
    try:
        async with AsyncExitStack() as stack:
            session = aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=None), auto_decompress=False)
            await stack.enter_async_context(session)
            async with connecting, patient_timeout(SILENCE_SECONDS_MAX, _AWAITED):
                request = session.get(url, params=query.params(), ssl=_current_tls(pki_dir), allow_redirects=False)
                response = await stack.enter_async_context(request)
                await _check_status(response)
            while chunk := await _read_chunk(response):
                yield chunk
    except TimeoutError:
        raise NodeError(f"it did not respond for {SILENCE_SECONDS_MAX:g} s") from None
    except aiohttp.ClientConnectorCertificateError:
        raise NodeError("its certificate is not valid") from None
    except aiohttp.ClientPayloadError, aiohttp.ServerDisconnectedError:
        raise NodeError("its response was cut off") from None
    except (OSError, aiohttp.ClientError) as error:
        number = None if isinstance(error, ssl.SSLError) else getattr(error, "errno", None)
        raise NodeError(os.strerror(number).lower() if number else " ".join(str(error).split())) from None


def _current_tls(pki_dir: str | None) -> ssl.SSLContext:
    """The TLS context for nodes. It is cached until a certificate changes, because creating it blocks the loop."""
    certificates = [Path(pki_dir, name).read_bytes() for name in ("ca.crt", "kubelet-client.crt")] if pki_dir else []
    return _cached_tls(pki_dir, *certificates)


@lru_cache(maxsize=1)
def _cached_tls(pki_dir: str | None, *_certificates: bytes) -> ssl.SSLContext:
    return agent_tls(pki_dir)


async def _check_status(response: aiohttp.ClientResponse) -> None:
    if response.status == 404:
        raise NodeError("it stores no logs, because it runs a kubelet")
    if response.status != 200:
        text = (await response.content.read(_ERROR_BYTES_MAX)).decode(errors="replace")
        raise NodeError(f"it responded with {response.status}: {' '.join(text.split())}")


async def _read_chunk(response: aiohttp.ClientResponse) -> bytes:
    async with patient_timeout(SILENCE_SECONDS_MAX, _AWAITED):
        return await response.content.readany()
