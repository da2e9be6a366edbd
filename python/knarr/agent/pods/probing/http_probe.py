"""The HTTP request of a probe or hook: its URL, headers and redirects, and the verdict.

Source: Kubernetes, pkg/probe/http; Go 1.26, net/http (Client) and net/url.
"""

import re
import ssl
import string
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import cache
from typing import TYPE_CHECKING
from urllib.parse import SplitResult, quote, unquote_to_bytes, urljoin, urlsplit

from knarr.kits.crypto.tls import unverified_context

from . import http1, http2
from .connection import Connection, Response, ResponseError
from .probe_requests import BODY_BYTES_MAX, ProbeResult, connect, describe_os_error, join_host_port
from .timeouts import probe_timeout

if TYPE_CHECKING:
    from .. import v1

REDIRECTS_MAX = 10
REDIRECT_BODY_BYTES_MAX = 2 << 10
READS_PER_PROBE = 200
"""For the rate limit, this many lines, chunks or frames of a response count as one more probe."""
PLAIN_HTTP_ERROR = "http: server gave HTTP response to HTTPS client"
_DEFAULT_PORTS = {"http": 80, "https": 443}
_PATH_CHARACTERS = "$&+,/:;=@"
_ESCAPED_PATH = re.compile(r"[\w.~!$&'()*+,;=:@\[\]%/-]*", re.ASCII)
_CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")

Headers = Sequence[tuple[str, str]]


async def http_get(
    action: v1.HTTPGetAction,
    host: str,
    port: int,
    seconds: float,
    agent: str,
    charge: Callable[[int], None] = lambda _: None,
) -> ProbeResult:
    """Send a GET. It succeeds if the status is 200 to 399 and the beginning of the body arrives.

    Redirects to the same host are followed. Any other 3xx response gives a warning.
    charge: called with any extra cost for the probe rate limit, as a number of probes.
    """
    if not re.fullmatch(r"[\w.:-]+", host, re.ASCII):
        return ProbeResult(False, f"invalid host {host!r}")
    scheme = (action.get("scheme") or "HTTP").lower()
    url = f"{scheme}://{join_host_port(host, port)}{_first_target(action.get('path') or '')}"
    request = _Request(url, charge)
    try:
        async with probe_timeout(seconds):
            return await request.run(_request_headers(action, agent))
    except TimeoutError:
        stage = "or context cancellation while reading body" if request.has_head else "exceeded while awaiting headers"
        reason = f"context deadline exceeded (Client.Timeout {stage})"
    except ssl.SSLError as error:
        is_plain = error.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")
        reason = PLAIN_HTTP_ERROR if is_plain else f"tls: {error.reason or error}"
    except OSError as error:
        reason = describe_os_error(error)
    except (ResponseError, ValueError) as error:
        reason = str(error)
    if request.has_head:
        return ProbeResult(False, reason, answered=True, is_incomplete=True)
    return ProbeResult(False, f'Get "{request.url}": {reason}')


async def http_status(url: str, virtual_host: str, headers: Headers, seconds: float) -> tuple[int, str] | str:
    """Send one GET, and follow no redirect. Returns the status and the redirect's location. If there is no status,
    returns the reason instead. The reason never quotes the server."""
    try:
        async with probe_timeout(seconds), _Request(url, lambda _: None).send(virtual_host, headers) as response:
            return response.status, _location_of(response)
    except TimeoutError:
        return f"none within {seconds:g}s"
    except ssl.SSLError:
        return "TLS fails"
    except OSError as error:
        return describe_os_error(error)
    except ResponseError, ValueError:
        return "the server closes the connection, or does not speak HTTP"


class _Request:
    """A request and its redirects. `url` and `has_head` record the request's progress."""

    def __init__(self, url: str, charge: Callable[[int], None]) -> None:
        self.url = url
        self.has_head = False  # whether the head of the last response has arrived
        self._charge = charge

    async def run(self, given: Headers) -> ProbeResult:
        first_host = _host_of(urlsplit(self.url))
        virtual_host = next((value for name, value in given if name == "Host"), "")
        headers = own_headers = [(name, value) for name, value in given if name != "Host"]
        for _ in range(REDIRECTS_MAX):
            async with self.send(virtual_host, headers) as response:
                location = _location_of(response)
                is_absolute = bool(_parse_url(location).scheme)
                following = urlsplit(urljoin(self.url, location))
                if not location or _host_of(following) != first_host:
                    self.has_head = True
                    return _judge(response.status, await response.read_body(BODY_BYTES_MAX))
                if (response.length or 0) <= REDIRECT_BODY_BYTES_MAX:
                    with suppress(ResponseError, OSError):
                        await response.read_body(REDIRECT_BODY_BYTES_MAX)
            if is_absolute:
                virtual_host = ""
            is_downgrade = self.url.startswith("https:") and following.scheme == "http"
            if not is_downgrade and "Referer" not in dict(own_headers):
                headers = [*own_headers, ("Referer", self.url)]
            else:
                headers = own_headers
            self.url = f"{following.scheme}://{following.netloc.rpartition('@')[2]}{_target_of(following)}"
        raise ResponseError(f"stopped after {REDIRECTS_MAX} redirects")

    @asynccontextmanager
    async def send(self, virtual_host: str, headers: Headers) -> AsyncIterator[Response]:
        url = urlsplit(self.url)
        if url.scheme not in _DEFAULT_PORTS:
            raise ValueError(f'unsupported protocol scheme "{url.scheme}"')
        tls = _tls_context() if url.scheme == "https" else None
        transport, connection = await connect(Connection, _host_of(url), url.port or _DEFAULT_PORTS[url.scheme], tls)
        try:
            is_http2 = tls is not None and transport.get_extra_info("ssl_object").selected_alpn_protocol() == "h2"
            get = http2.get if is_http2 else http1.get
            target = self.url.removeprefix(f"{url.scheme}://{url.netloc}") or "/"
            yield await get(connection, virtual_host or url.netloc, target, headers)
        finally:
            if not transport.is_closing():  # After a second close, asyncio's TLS transport fails in abort().
                transport.close()  # This sends TLS's close_notify, without which some servers log an error.
            transport.abort()
            self._charge(connection.read_count // READS_PER_PROBE)


def _judge(status: int, body: bytes) -> ProbeResult:
    if 200 <= status < 300:
        return ProbeResult(True)
    if 300 <= status < 400:
        return ProbeResult(True, f"Probe terminated redirects, Response body: {body.decode(errors='replace')}", True)
    return ProbeResult(False, f"HTTP probe failed with statuscode: {status}", answered=True)


def _request_headers(action: v1.HTTPGetAction, agent: str) -> Headers:
    """Return the default headers and the action's, keeping repeats. An empty Accept or User-Agent is omitted.
    Raises ValueError."""
    given = [(_canonical(each["name"]), each.get("value") or "") for each in action.get("httpHeaders") or ()]
    for name, value in given:
        if _CONTROL_CHARACTER.search(name + value):
            raise ValueError(f'net/http: invalid header field value for "{name}"')
    defaults = [(name, value) for name, value in (("User-Agent", agent), ("Accept", "*/*")) if name not in dict(given)]
    return defaults + [
        (name, value.strip(" \t"))
        for name, value in given
        if name not in ("Content-Length", "Transfer-Encoding", "Trailer")
        and (value or name not in ("Accept", "User-Agent"))
    ]


def _canonical(name: str) -> str:
    return "-".join(part.capitalize() for part in name.split("-"))


def _first_target(path: str) -> str:
    """Return the path and query for an action's `path`. If `path` is not a valid URL, no query is split off."""
    try:
        target = _target_of(_parse_url(path))
    except ValueError:
        target = quote(path, safe=_PATH_CHARACTERS)
    return target if target.startswith("/") else f"/{target}"


def _location_of(response: Response) -> str:
    is_redirect = response.status in (301, 302, 303, 307, 308)
    return response.location.decode(errors="surrogateescape") if is_redirect else ""


def _parse_url(text: str) -> SplitResult:
    """Parse a URL. Raises ValueError if Go would reject it."""
    url = urlsplit(text)
    has_bad_escape = re.search("%(?![0-9a-fA-F]{2})", f"{url.path}#{url.fragment}")
    has_bad_host = re.search(r" |:[^:\]@]*[^\d:\]@][^:\]@]*$", url.netloc)
    if has_bad_escape or has_bad_host or re.search(r"[\x00-\x1f\x7f]", text):
        raise ValueError(f"failed to parse URL {text[:200]!r}")
    return url


def _target_of(url: SplitResult) -> str:
    path = url.path
    if not _ESCAPED_PATH.fullmatch(path):
        path = quote(unquote_to_bytes(path.encode(errors="surrogateescape")), safe=_PATH_CHARACTERS)
    query = quote(url.query, safe=string.punctuation, errors="surrogateescape")
    return f"{path or '/'}?{query}" if query else path


def _host_of(url: SplitResult) -> str:
    """A URL's host.

    Unlike `url.hostname`, this keeps the case, because a kubelet treats another spelling as another host.
    """
    address = url.netloc.rpartition("@")[2]
    return address[1:].partition("]")[0] if address.startswith("[") else address.partition(":")[0]


@cache
def _tls_context() -> ssl.SSLContext:
    context = unverified_context()
    # Go accepts older ciphers and servers than Python does by default.
    context.set_ciphers("HIGH:!aNULL:@SECLEVEL=1")
    context.options |= ssl.OP_LEGACY_SERVER_CONNECT
    context.set_alpn_protocols(["h2", "http/1.1"])
    return context
