"""`HttpClient`: implements the protocol `Client` with the core's transport (HTTP/2 and HTTP/1.1, pooled, in Rust
threads).

rust/knarr-client decides what is retried and when: reads whose connection broke, writes that were never sent, and
requests that got 429 or 503 with Retry-After. A write that the server may have received is never repeated; the
caller must read the current state and decide again.
"""

import copy
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import closing
from functools import cached_property, partial
from typing import Any, Final, NamedTuple
from urllib.parse import quote, urlencode
from weakref import WeakSet

from knarr._core import Page, Transport
from knarr.client.command_headers import command_options
from knarr.client.errors import ApiError, ConnectionFailed, InputError, error_from_response, error_from_status
from knarr.client.kubeconfig import ConfigError, Connection
from knarr.client.outages import retry_read
from knarr.client.protocol import Object, Params, PatchBody, PatchType, Preconditions, Resource, WatchEvent
from knarr.client.wire import Blocking, Wire
lazy from knarr.client.looping import AsyncioWire

PATCH_TYPES: Final[dict[str, str]] = {
    "json": "application/json-patch+json",
    "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json",
    "apply": "application/apply-patch+yaml",
}
_READ_TIMEOUT: Final = 60.0  # timeout of one response, in seconds


def transport_error(code: int, body: bytes, retry_after: int | None) -> ApiError:
    """The exception that the core raises. code 0: there was no response, and the body has the reason."""
    if code == 0:
        return ConnectionFailed(body.decode(errors="replace"))
    return error_from_response(code, body, retry_after)


def transport(connection: Connection, user_agent: str, objects: type[dict[str, Any]] | None = None) -> Transport:
    """The core's client for a connection. Raises ConfigError for invalid settings."""
    login: dict[str, Any] = connection.exec or {
        "file": connection.token_file,
        "token": "" if connection.token_file else connection.token,
        "basic": connection.basic,
    }
    certificate, key = connection.certificate, connection.key
    if connection.files and not any(login.values()):
        login = dict(zip(("certificate", "key"), connection.files, strict=True))
        certificate = key = b""
    ca_file, ca = connection.ca_file or ("", b"")
    try:
        return Transport(
            list(connection.servers),
            fail=transport_error,
            object=objects,
            ca=connection.ca,
            ca_file=ca_file if ca == connection.ca else "",
            certificate=certificate,
            key=key,
            login=login,
            server_name=connection.server_name,
            insecure=connection.insecure,
            proxy=connection.proxy,
            user_agent=user_agent,
            headers=connection.headers,
        )
    except ValueError as error:
        raise ConfigError(str(error)) from None


Step = tuple[int, str, str, Any, str, str, str]
"""A request of a plan: group, method, path, body, content type, which error counts as success ("missing", "exists"),
and the uid that must not exist."""


class Written(NamedTuple):
    """Identifies a written object. The revision is 0 if the response has none, as for a Binding."""

    name: str = ""
    uid: str = ""
    revision: int = 0


Outcomes = list[Written | ApiError | None]


class HttpClient:
    """Implements `Client`."""

    def __init__(
        self,
        connection: Connection,
        *,
        user_agent: str = "knarr",  # names the component in the audit log
        field_manager: str = "",
        objects: type[dict[str, Any]] | None = None,  # the dict class of returned objects
        wire: Wire | None = None,  # how to wait; by default in the current event loop
    ) -> None:
        self.connection = connection
        self._connect = partial(transport, connection, user_agent, objects)
        self._token = ""
        self.transport = self._connect()
        _clients.add(self)
        if wire is None:
            wire = AsyncioWire()
        self.wire = wire
        self.timeout_seconds = _READ_TIMEOUT  # the timeout for one response of `call` and `request`
        self._retries_reads = False
        self._manager_params = {"fieldManager": field_manager} if field_manager else None

    @cached_property
    def transport(self) -> Transport:
        """The core's client. A forked child gets a new one at its first use."""
        created = self._connect()
        if self._token:
            created.set_token(self._token)
        return created

    async def __aenter__(self) -> HttpClient:
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.close()

    async def close(self) -> None:
        self.transport.close()

    def blocking(self) -> HttpClient:
        """A client with the same connections, for threads without an event loop."""
        other = copy.copy(self)
        other.wire = Blocking()
        return other

    def _patient(self) -> HttpClient:
        """A client that shares this client's connections, and retries reads during an outage. For calls that wait."""
        other = copy.copy(self)
        other._retries_reads = True
        return other

    def _send(self, method: str, path: str, body: object, **options: Any) -> Awaitable[Any]:
        send = partial(self.wire.do, self.transport.request, method, path, body, **options, **command_options(method))
        return retry_read(self.wire, send) if self._retries_reads and method == "GET" else send()

    def set_token(self, token: str) -> None:
        """Use another bearer token from the next request on."""
        self.transport.set_token(token)
        self._token = token

    async def get(self, resource: Resource, name: str, namespace: str = "", *, subresource: str = "") -> Object:
        return await self.call("GET", resource.path(namespace, name, subresource))

    async def list(
        self,
        resource: Resource,
        namespace: str = "",
        *,
        label_selector: str = "",
        field_selector: str = "",
        params: Params | None = None,
    ) -> Object:
        query = _merge_params(params, labelSelector=label_selector, fieldSelector=field_selector)
        return await self.call("GET", resource.path(namespace), query)

    async def _list_page(self, resource: Resource, namespace: str, params: Params) -> Page:
        """Like `list`, but each object is decoded only when the caller iterates to it."""
        path = _with_query(resource.path(namespace), params)
        page: Page = await self._send("GET", path, None, timeout=self.timeout_seconds, form="page")
        return page

    async def watch(
        self,
        resource: Resource,
        namespace: str = "",
        *,
        resource_version: str = "",
        label_selector: str = "",
        field_selector: str = "",
        timeout_seconds: float | None = None,
        bookmarks: bool = True,
        params: Params | None = None,
        on_open: Callable[[], object] = lambda: None,
    ) -> AsyncIterator[WatchEvent]:
        query = _merge_params(
            params,
            watch="true",
            resourceVersion=resource_version,
            labelSelector=label_selector,
            fieldSelector=field_selector,
            timeoutSeconds=str(max(1, int(timeout_seconds))) if timeout_seconds else "",
            allowWatchBookmarks="true" if bookmarks else "",
        )
        do = self.wire.do
        end = time.monotonic() + timeout_seconds if timeout_seconds else None
        events = await do(self.transport.stream, _with_query(resource.path(namespace), query), lines=True)
        with closing(events):
            on_open()
            while (
                batch := await do(events.next, None if end is None else max(0.0, end - time.monotonic()))
            ) is not None:
                if not batch:  # the timeout has passed, but the server has not ended the watch
                    return
                for event in batch:
                    if event["type"] == "ERROR":
                        raise error_from_status(event["object"])
                    yield WatchEvent(event["type"], event["object"])

    async def create(
        self, resource: Resource, body: Object, namespace: str = "", *, name: str = "", subresource: str = ""
    ) -> Object:
        return await self.call("POST", resource.path(namespace, name, subresource), self._manager_params, body)

    async def update(
        self, resource: Resource, name: str, body: Object, namespace: str = "", *, subresource: str = ""
    ) -> Object:
        return await self.call("PUT", resource.path(namespace, name, subresource), self._manager_params, body)

    async def patch(
        self,
        resource: Resource,
        name: str,
        patch: PatchBody,
        namespace: str = "",
        *,
        type: PatchType = "merge",
        subresource: str = "",
    ) -> Object:
        path = resource.path(namespace, name, subresource)
        return await self.call("PATCH", path, self._manager_params, patch, PATCH_TYPES[type])

    async def apply(
        self,
        resource: Resource,
        name: str,
        body: Object,
        namespace: str = "",
        *,
        field_manager: str,
        force: bool = False,
        subresource: str = "",
    ) -> Object:
        query = _merge_params(None, fieldManager=field_manager, force="true" if force else "")
        path = resource.path(namespace, name, subresource)
        return await self.call("PATCH", path, query, body, PATCH_TYPES["apply"])

    async def delete(
        self,
        resource: Resource,
        name: str,
        namespace: str = "",
        *,
        grace_period: int | None = None,
        propagation: str = "",
        preconditions: Preconditions | None = None,
    ) -> Object:
        if not name:
            raise InputError(f"name is {name!r}, which would delete all {resource.plural}")
        options = delete_options(grace_period, propagation, preconditions or Preconditions())
        return await self.call("DELETE", resource.path(namespace, name), None, options)

    async def write(
        self,
        method: str,
        path: str,
        body: object,
        content_type: str = "application/json",
    ) -> Written:
        """Send one request, and return only the name, uid and revision. The rest never reaches Python."""
        written: tuple[str, str, int] = await self.wire.do(
            self.transport.request,
            method,
            path,
            body,
            content_type=content_type,
            form="written",
            **command_options(method),
        )
        return Written(*written)

    async def execute(self, steps: Sequence[Step]) -> Outcomes:
        """Send groups of requests, one group after another, until a group has a failure. A group's requests are sent
        concurrently. Returns each request's result, which is None if it wrote nothing or no write was needed."""
        outcomes: Sequence[Any] = await self.wire.do(self.transport.execute, steps)
        return [Written(*each) if isinstance(each, tuple) else each for each in outcomes]

    async def request(
        self,
        method: str,
        path: str,
        *,
        params: Params | None = None,
        body: bytes | None = None,
        content_type: str = "application/json",
        accept: str = "application/json",
        timeout_seconds: float | None = None,
    ) -> bytes:
        response: bytes = await self._send(
            method,
            _with_query(path, params),
            body,
            content_type=content_type,
            accept=accept,
            timeout=timeout_seconds or self.timeout_seconds,
        )
        return response

    async def stream(
        self,
        path: str,
        *,
        params: Params | None = None,
        accept: str = "application/json",
        on_open: Callable[[], object] = lambda: None,
    ) -> AsyncIterator[bytes]:
        """Yield the response body in chunks. `on_open` is called when the server has accepted the request."""
        chunks = await self.wire.do(self.transport.stream, _with_query(path, params), accept=accept)
        with closing(chunks):
            on_open()
            while (chunk := await self.wire.do(chunks.next)) is not None:
                yield chunk

    async def call(
        self,
        method: str,
        path: str,
        params: Params | None = None,
        body: object = None,
        content_type: str = "application/json",
    ) -> Object:
        """Send one request, with JSON in both directions."""
        response: Object = await self._send(
            method,
            _with_query(path, params) if params else path,
            body,
            content_type=content_type,
            timeout=self.timeout_seconds,
            form="object",
        )
        return response


_clients: WeakSet[HttpClient] = WeakSet()
_inherited: list[Transport | None] = []


def _detach_from_parent() -> None:
    """After a fork, the connections still belong to the parent, so the child must neither use nor close them."""
    _inherited.extend(vars(client).pop("transport", None) for client in _clients)


os.register_at_fork(after_in_child=_detach_from_parent)


def delete_options(grace_period: int | None, propagation: str, preconditions: Preconditions) -> Object:
    options: Object = {"apiVersion": "v1", "kind": "DeleteOptions"}
    if grace_period is not None:
        options["gracePeriodSeconds"] = grace_period
    if propagation:
        options["propagationPolicy"] = propagation
    checks = {"uid": preconditions.uid, "resourceVersion": preconditions.resource_version}
    if any(checks.values()):
        options["preconditions"] = {key: value for key, value in checks.items() if value}
    return options


def _merge_params(params: Params | None, **given: str) -> dict[str, str]:
    query = dict(params or {})
    for key, value in given.items():
        if key.endswith("Selector") and not isinstance(value, str | None):
            raise InputError(f"{key} must be a string such as 'a=b', not {value!r:.60}")
        if value:
            query[key] = value
    return query


def _with_query(path: str, params: Params | None) -> str:
    if not params:
        return path
    for key, value in dict(params).items():
        if value is None or isinstance(value, dict | list | tuple):
            raise InputError(f"params[{key!r}] must be a string, not {value!r:.60}; pass an object as body=")
    return f"{path}{'&' if '?' in path else '?'}{urlencode(params, quote_via=quote)}"
