"""The HTTP server on loopback, and its checks.

Other users of the machine and other pages in the browser can reach loopback too. So a request must name this server in
`Host`, which prevents DNS rebinding, and must not come from another origin. Every request needs the token, except for
the page's own files. The token is sent in a header, not a cookie: a browser sends cookies to every port of a host.
"""

import hmac
import json
import re
import secrets
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from aiohttp import web

from knarr.client.errors import ApiError, InputError
from knarr.client.http import HttpClient
from knarr.dashboard.api import Api
from knarr.dashboard.logs import Batches
from knarr.dashboard.sources import as_api_error, error_json

ADDRESS: Final = "127.0.0.1"
# Any port is accepted, because an ssh tunnel may use a different one.
_HOST: Final = re.compile(r"(127\.0\.0\.1|localhost|\[::1\])(:\d{1,5})?")
_STATIC: Final = Path(__file__).with_name("static")
_FILES: Final = {
    "/": ("index.html", "text/html"),
    "/app.js": ("app.js", "text/javascript"),
    "/app.css": ("app.css", "text/css"),
    "/icon.svg": ("icon.svg", "image/svg+xml"),
    "/LICENSES.txt": ("LICENSES.txt", "text/plain"),
}
_HEADERS: Final = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'",
    "Cache-Control": "no-store",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


def _error_response(status: int, message: str, code: int | None = None) -> web.Response:
    """Build an error response. `code` is the API server's status code, or 0 if it did not respond."""
    body = {"code": status if code is None else code, "message": message}
    return web.json_response(body, status=status, headers=_HEADERS)


async def _handle_request(api: Api, token: str, request: web.BaseRequest) -> web.StreamResponse:
    host = request.headers.get("Host", "")
    if not _HOST.fullmatch(host):
        return _error_response(403, f"the host must be {ADDRESS} or localhost")
    if request.headers.get("Origin", f"http://{host}") != f"http://{host}":
        return _error_response(403, "requests from other origins are rejected")
    if request.method != "GET":
        return _error_response(405, "the dashboard is read-only")
    if request.path in _FILES:
        name, content_type = _FILES[request.path]
        body = (_STATIC / name).read_bytes()
        return web.Response(body=body, content_type=content_type, charset="utf-8", headers=_HEADERS)
    given = request.headers.get("Authorization", "").encode(errors="replace")
    if not hmac.compare_digest(given, f"Bearer {token}".encode()):
        return _error_response(401, "the token is missing or wrong")
    route = request.path.removeprefix("/data/")
    try:
        if route in api.documents:
            return web.json_response(await api.documents[route](request.query), headers=_HEADERS)
        if route in api.streams:
            return await _stream_batches(request, api.streams[route](request.query))
    except InputError as error:
        return _error_response(400, str(error))
    except ApiError as error:
        return _error_response(502, str(error), error.code)
    except BaseException as error:  # noqa: BLE001 - a panic in the core is no Exception
        return _error_response(500, as_api_error(error).message)
    return _error_response(404, "there is no such route")


async def _stream_batches(request: web.BaseRequest, batches: Batches) -> web.StreamResponse:
    """Stream the batches as JSON lines. An error becomes the last line."""
    response = web.StreamResponse(headers=_HEADERS | {"Content-Type": "application/x-ndjson"})

    async def send(records: list[dict[str, object]]) -> None:
        await response.write("".join(f"{json.dumps(each)}\n" for each in records).encode())

    with suppress(ConnectionError):  # the page has gone
        await response.prepare(request)
        try:
            async with aclosing(batches):
                async for batch in batches:
                    await send(batch)
        except InputError as error:
            await send([{"error": {"code": 400, "message": str(error)}}])
        except ConnectionError:
            raise
        except BaseException as error:  # noqa: BLE001 - a panic in the core is no Exception
            await send([{"error": error_json(as_api_error(error))}])
    return response


def _abort_connections(server: web.Server) -> None:
    """Abort all connections to cancel their handlers. Otherwise a shutdown would wait forever for a log stream."""
    for connection in server.connections:
        if connection.transport is not None:
            connection.transport.abort()


@asynccontextmanager
async def serve(http: HttpClient, port: int) -> AsyncIterator[str]:
    """Serves the dashboard, and yields its URL with a new token. port 0: any free one. Raises OSError."""
    api, token = Api(http), secrets.token_urlsafe(32)
    server = web.Server(partial(_handle_request, api, token), access_log=None, handler_cancellation=True)
    runner = web.ServerRunner(server)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(api.close)
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        stack.callback(_abort_connections, server)
        await web.TCPSite(runner, ADDRESS, port).start()
        # A browser does not send the fragment to the server, and the page removes it from the address bar.
        yield f"http://{ADDRESS}:{runner.addresses[0][1]}/#token={token}"
