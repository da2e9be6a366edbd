"""Calls Docker Engine's HTTP API over its socket. Source: Docker Engine API 1.41 (Docker 20.10)."""

import asyncio
import json
import os
import re
import struct
import tomllib
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

lazy import aiohttp
lazy from yarl import URL

from knarr.kits.patience import patient_timeout

from .. import RuntimeCallError
from ..disk import flush_images

SOCKET = "unix:///var/run/docker.sock"
CONTAINERD_CONFIG = Path("/etc/containerd/config.toml")
API = (1, 41)
"""The API version of this client. Docker supports it since 20.10."""
CALL_SECONDS = 120.0
LINE_BYTES_MAX = 1 << 20
STDOUT, STDERR = 1, 2
_NO_COMMAND = ["knarr-has-no-command"]


class EngineTooOld(RuntimeCallError):
    """The Engine's API is older than the minimum version that knarr supports."""


class Engine:
    """A client of the Engine at `endpoint`, `unix:///path`. Any call may raise RuntimeCallError."""

    def __init__(self, endpoint: str = "") -> None:
        self.path = (endpoint or SOCKET).removeprefix("unix://")
        self._session: aiohttp.ClientSession | None = None
        self._version = ""
        self._configs: dict[str, dict[str, Any]] = {}  # by id, for the images that Docker describes as empty

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    async def call(
        self,
        method: str,
        path: str,
        query: Mapping[str, Any] | None = None,
        body: Any = None,
        timeout_seconds: float | None = CALL_SECONDS,
    ) -> Any:
        """Send a request and return the decoded JSON response, or None if it has no body."""
        try:
            async with patient_timeout(timeout_seconds, f"{method} {path}"):
                data = b"".join([piece async for piece in self.stream(method, path, query, body, {})])
        except TimeoutError:
            raise RuntimeCallError(f"Docker did not answer {method} {path} in time", timed_out=True) from None
        return json.loads(data) if data.strip() else None

    async def stream(
        self,
        method: str,
        path: str,
        query: Mapping[str, Any] | None = None,
        body: Any = None,
        headers: Mapping[str, str] | None = None,
        timeout_seconds: float | None = None,
        stall_seconds: float | None = None,
    ) -> AsyncIterator[bytes]:
        """Yield the response's body in chunks. `body` is a JSON value or an iterator of bytes. The call fails if the
        Engine sends nothing for `stall_seconds`."""
        if self._session is None:
            # Open a new connection for each call, because the Engine may close idle connections at any time.
            connector = aiohttp.UnixConnector(self.path, limit=0, force_close=True)
            self._session = aiohttp.ClientSession(connector=connector)
        payload: dict[str, Any] = {"data": body} if isinstance(body, AsyncIterator) else {"json": body}
        url = f"http://docker{await self._version_prefix(path)}{path}{_encode_query(query)}"
        limit = aiohttp.ClientTimeout(total=timeout_seconds, sock_read=stall_seconds)
        try:
            made = URL(url, encoded=True)
            async with self._session.request(method, made, headers=headers, timeout=limit, **payload) as response:
                if response.status >= 400:
                    raise error_from_response(response.status, await response.read())
                async for piece in response.content.iter_any():
                    yield piece
        except TimeoutError:
            raise RuntimeCallError(f"Docker did not answer {method} {path} in time", timed_out=True) from None
        except (aiohttp.ClientError, OSError) as error:
            cause = os.strerror(error.errno) if isinstance(error, OSError) and error.errno else str(error)
            raise RuntimeCallError(f"cannot reach Docker at {self.path}: {cause}", details=cause) from None

    async def lines(
        self,
        method: str,
        path: str,
        query: Mapping[str, Any] | None = None,
        body: Any = None,
        headers: Mapping[str, str] | None = None,
    ) -> AsyncIterator[Any]:
        """Yield each line of a streamed response as JSON. Events and pull progress use this format."""
        rest = b""
        async for piece in self.stream(method, path, query, body, headers):
            *lines, rest = (rest + piece).split(b"\n")
            for line in lines:
                if line.strip():
                    yield json.loads(line)
        if rest.strip():
            yield json.loads(rest)

    async def complete(
        self, path: str, query: Mapping[str, Any], body: Any = None, headers: Mapping[str, str] | None = None
    ) -> None:
        """Make a call that streams progress lines, such as an image load, and wait until it ends."""
        async for line in self.lines("POST", path, query, body, headers):
            raise_reported_error(line)

    async def flush_images(self) -> None:
        """Sync the Engine's unpacked images to disk, so that they survive a power cut."""
        await asyncio.to_thread(flush_images, await self.image_directory())

    async def image_directory(self) -> str:
        """The directory that holds images and the writable layers of containers."""
        return image_directory(await self.call("GET", "/info"))

    def forget_version(self) -> None:
        """Negotiate the API version again, because the Engine was replaced."""
        self._version = ""

    async def tag(self, name: str, new_name: str) -> None:
        """Give an image another name. `new_name` must include a tag."""
        repository, _, tag = new_name.rpartition(":")
        await self.call("POST", f"/images/{quote_image_name(name)}/tag", {"repo": repository, "tag": tag})

    async def describe_image(self, name: str) -> dict[str, Any]:
        """Inspect an image.

        Before 29.1.2, Docker with the containerd image store describes an image as empty if it had one of the layers in
        another compression. `Architecture` is then empty, and `Config` is taken from a container of the image.
        """
        found: dict[str, Any] = await self.call("GET", f"/images/{quote_image_name(name)}/json")
        if found.get("Architecture") != "":
            return found
        if found["Id"] not in self._configs:
            async with self.unstarted_container(found["Id"]) as container:
                config = (await self.call("GET", f"/containers/{container}/json"))["Config"]
            self._configs[found["Id"]] = config | ({"Cmd": None} if config.get("Cmd") == _NO_COMMAND else {})
        return found | {"Config": self._configs[found["Id"]]}

    @asynccontextmanager
    async def unstarted_container(self, image_id: str) -> AsyncIterator[str]:
        """Create a container that only serves to look at its image. Yields the container's id."""
        body = {"Image": image_id, "HostConfig": {"NetworkMode": "none"}}
        try:
            created = await self.call("POST", "/containers/create", body=body)
        except RuntimeCallError as error:
            if "no command specified" not in str(error).lower():
                raise
            created = await self.call("POST", "/containers/create", body=body | {"Cmd": _NO_COMMAND})
        try:
            yield created["Id"]
        finally:
            await self.call("DELETE", f"/containers/{created['Id']}", {"v": "1"})

    async def hijack(self, path: str, query: Mapping[str, Any] | None = None, body: Any = None) -> Connection:
        """Send a request, and upgrade its connection to the streams of a process."""
        data = b"" if body is None else json.dumps(body).encode()
        head = (
            f"POST {await self._version_prefix(path)}{path}{_encode_query(query)} HTTP/1.1\r\nHost: docker\r\n"
            "Connection: Upgrade\r\nUpgrade: tcp\r\nContent-Type: application/json\r\n"
            f"Content-Length: {len(data)}\r\n\r\n"
        )
        try:
            reader, writer = await asyncio.open_unix_connection(self.path, limit=LINE_BYTES_MAX)
        except OSError as error:
            raise RuntimeCallError(f"cannot reach Docker at {self.path}: {error}") from None
        try:
            writer.write(head.encode() + data)
            async with asyncio.timeout(CALL_SECONDS):
                response = (await reader.readuntil(b"\r\n\r\n")).decode(errors="replace")
            code = int(response.split()[1])
            if code >= 400:
                size = re.search(r"(?i)\r\ncontent-length: *(\d+)", response)
                raise error_from_response(code, await reader.readexactly(int(size[1]) if size else 0))
        except TimeoutError:
            writer.close()
            raise RuntimeCallError(f"Docker did not answer POST {path} in time", timed_out=True) from None
        except (asyncio.IncompleteReadError, OSError) as error:
            writer.close()
            raise RuntimeCallError(f"Docker closed the connection of {path}: {error}") from None
        except BaseException:
            writer.close()
            raise
        return Connection(reader, writer)

    async def _version_prefix(self, path: str) -> str:
        """Return the version prefix for a path. Raises EngineTooOld, with a clear message."""
        if path == "/version":
            return ""
        if not self._version:
            reported = await self.call("GET", "/version")
            if _parse_version(reported["ApiVersion"]) < API:
                raise EngineTooOld(f"Docker {reported['Version']} is too old: 20.10 or later is needed")
            oldest = _parse_version(reported.get("MinAPIVersion") or "1.12")
            self._version = "/v{}.{}".format(*max(API, oldest))
        # Call /info without a version, because only the newest API versions report containerd there.
        return "" if path == "/info" else self._version


def has_containerd_store(info: Mapping[str, Any]) -> bool:
    return ["driver-type", "io.containerd.snapshotter.v1"] in (info.get("DriverStatus") or ())


def image_directory(info: Mapping[str, Any]) -> str:
    """The directory of Docker's images.

    With the containerd image store, images are in containerd's root, whatever Docker's `data-root` is.
    """
    root: str = info["DockerRootDir"]
    if not has_containerd_store(info):
        return root
    # If Docker has started containerd itself, the configuration is beside the socket.
    socket = Path((info.get("Containerd") or {}).get("Address") or "/run/docker/containerd/containerd.sock")
    configured = None
    for path in (socket.with_name("containerd.toml"), CONTAINERD_CONFIG):
        with suppress(OSError, ValueError):
            configured = tomllib.loads(path.read_text()).get("root")
            break
    found = configured or "/var/lib/containerd"
    return found if os.path.isdir(found) else root


class Connection:
    """The streams of a process. Writes go to its stdin."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    async def write(self, data: bytes) -> None:
        """Write to the process's stdin. Raises OSError if it is closed."""
        self._writer.write(data)
        await self._writer.drain()

    def finish(self) -> None:
        """Close the process's stdin."""
        if self._writer.can_write_eof():
            self._writer.write_eof()

    async def output(self, terminal: bool) -> AsyncIterator[tuple[int, bytes]]:
        """Yield STDOUT or STDERR with each chunk, until the process exits. A terminal has only one stream."""
        while True:
            if terminal:
                if not (data := await self._reader.read(LINE_BYTES_MAX)):
                    return
                yield STDOUT, data
                continue
            try:
                kind, size = struct.unpack(">BxxxI", await self._reader.readexactly(8))
                yield kind, await self._reader.readexactly(size)
            except asyncio.IncompleteReadError:
                return

    def close(self) -> None:
        self._writer.close()


def raise_reported_error(line: Mapping[str, Any]) -> None:
    """Raise RuntimeCallError if a progress line reports a failure. Pulls and loads fail this way, after status 200."""
    if failure := (line.get("errorDetail") or {}).get("message") or line.get("error"):
        raise RuntimeCallError(failure)


def error_from_response(code: int, body: bytes) -> RuntimeCallError:
    try:
        message = str(json.loads(body)["message"])
    except ValueError, LookupError, TypeError:
        message = body.decode(errors="replace").strip() or f"status {code}"
    return RuntimeCallError(message, not_found=code == 404)


def quote_image_name(name: str) -> str:
    """Escape an image name for a URL path."""
    return quote(name, safe="/:@")


def _encode_query(query: Mapping[str, Any] | None) -> str:
    texts = {key: value if isinstance(value, str) else json.dumps(value) for key, value in (query or {}).items()}
    return f"?{urlencode(texts)}" if texts else ""


def _parse_version(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in version.split("."))
