"""Delivers one encoded batch to a receiver, and waits for the acknowledgement."""

import asyncio
import io
import time
from collections.abc import Callable, Mapping
from datetime import UTC
from email.utils import parsedate_to_datetime
from typing import Final, Protocol
from urllib.parse import urlsplit

lazy import aiohttp

from knarr._core import otlp_rejected_lines
from knarr.logs import credentials as log_credentials
from knarr.logs.http import describe_failure, open_session
from knarr.logs.settings import LogEndpoint

TIMEOUT_SECONDS = 30.0
FORWARD_PORT: Final = 24224
_RESPONSE_BYTES_MAX: Final = 4096
_OTLP_RESPONSE_BYTES_MAX: Final = 1 << 20
"""The limit is high, because a partial success has a message of any length and must be decoded whole."""
_BAD_CONTENT: Final = (400, 413, 422)
_RETRY_AFTER_SECONDS_MAX: Final = 300.0


class DeliveryError(Exception):
    """The batch may not have arrived. The text is shown in the Node's status, so it never quotes the receiver."""

    def __init__(self, message: str, retry_after_seconds: float = 0.0) -> None:
        super().__init__(message)
        self.retry_after_seconds = retry_after_seconds


class RejectedError(DeliveryError):
    """The receiver rejected the batch because of its content."""


class Transport(Protocol):
    async def send(self, body: bytes, batch_id: str) -> int:
        """Send a batch. Returns how many lines the receiver has discarded. Raises DeliveryError, CredentialsError."""

    async def close(self) -> None:
        """Close the connection. The next `send` reloads the credentials and reconnects."""


class OtlpTransport:
    """Sends batches over OTLP/HTTP with gzip. `query` returns the URL parameters for each request."""

    def __init__(self, endpoint: LogEndpoint, url: str, query: Callable[[], Mapping[str, str]] = dict) -> None:
        self._endpoint, self._url, self._query = endpoint, url, query
        self._session: aiohttp.ClientSession | None = None

    async def send(self, body: bytes, batch_id: str) -> int:
        self._session = self._session or open_session(self._endpoint, TIMEOUT_SECONDS)
        headers = {"content-type": "application/x-protobuf", "content-encoding": "gzip"}
        try:
            # Do not follow redirects, which would turn the request into a GET without the batch.
            async with self._session.post(
                self._url, params=self._query(), data=io.BytesIO(body), headers=headers, allow_redirects=False
            ) as response:
                content = b""
                while len(content) < _OTLP_RESPONSE_BYTES_MAX and (more := await response.content.readany()):
                    content += more
        except (OSError, aiohttp.ClientError) as error:
            raise DeliveryError(describe_failure(error)) from None
        if 200 <= response.status < 300:
            return otlp_rejected_lines(content)
        failure = RejectedError if response.status in _BAD_CONTENT else DeliveryError
        wait_seconds = retry_after_seconds(response.headers.get("retry-after", ""), time.time())
        raise failure(f"it responded with HTTP status {response.status}", wait_seconds)

    async def close(self) -> None:
        session, self._session = self._session, None
        if session is not None:
            await session.close()


def retry_after_seconds(header: str, now: float) -> float:
    """The wait that a Retry-After header asks for, in seconds or as a date. 0 if it is invalid."""
    try:
        if header.isdigit():
            seconds = float(header)
        else:
            date = parsedate_to_datetime(header)
            seconds = date.replace(tzinfo=date.tzinfo or UTC).timestamp() - now
    except ValueError, OverflowError:
        return 0.0
    return min(max(seconds, 0.0), _RETRY_AFTER_SECONDS_MAX)


class ForwardTransport:
    """Fluentd's Forward protocol, in which a receiver can only acknowledge a batch or close the connection."""

    def __init__(self, endpoint: LogEndpoint) -> None:
        self._endpoint = endpoint
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def send(self, body: bytes, batch_id: str) -> int:
        if self._streams is not None and (self._streams[0].at_eof() or self._streams[1].is_closing()):
            await self.close()  # receivers close idle connections
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                reader, writer = self._streams = self._streams or await self._connect()
                writer.write(body)
                await _read_acknowledgement(reader, batch_id)
        except OSError as error:
            raise DeliveryError(describe_failure(error)) from None
        return 0

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        url, context = urlsplit(self._endpoint.url), log_credentials.tls_context(self._endpoint)
        return await asyncio.open_connection(url.hostname, url.port or FORWARD_PORT, ssl=context)

    async def close(self) -> None:
        streams, self._streams = self._streams, None
        if streams is not None:
            streams[1].transport.abort()


async def _read_acknowledgement(reader: asyncio.StreamReader, batch_id: str) -> None:
    """Wait for the MessagePack map {"ack": ID}. Only the ID is compared, because receivers' encodings vary."""
    response = b""
    while not response.endswith(batch_id.encode()):
        more = await reader.read(_RESPONSE_BYTES_MAX)
        response += more
        if b"HELO" in response[:8]:  # Check only the start, because the ID could contain "HELO".
            raise DeliveryError("it asks for a shared key, which knarr does not support; use a client certificate")
        if not more:
            raise DeliveryError("it closed the connection without an acknowledgement")
        if len(response) > _RESPONSE_BYTES_MAX:
            raise DeliveryError("it does not speak the Forward protocol")
