"""`SyncClient`: the methods of `Client` without `await`, for scripts and notebooks. It needs no event loop."""

from __future__ import annotations

import os
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager
from functools import wraps
from typing import Any, Concatenate, Generic, Literal, ParamSpec, TypeVar, overload

from knarr.client.http import HttpClient
from knarr.client.kubeconfig import Connection
from knarr.client.protocol import Params
from knarr.client.wire import Blocking, Wire, finish, iterate_blocking
from knarr.sdk.client import PAGE, Client, Event, K, Selector
from knarr.sdk.informer import Index, SyncInformer
from knarr.sdk.streams import Ended, Session

P = ParamSpec("P")
T = TypeVar("T")
Items = list[Any]


class SyncContext(Generic[T]):
    """Converts an `async with` to a `with`."""

    def __init__(self, context: AbstractAsyncContextManager[T]) -> None:
        self._context = context

    def __enter__(self) -> T:
        return finish(self._context.__aenter__())

    def __exit__(self, *exc: Any) -> None:
        finish(self._context.__aexit__(*exc))


class SyncSession:
    """A `Session` without `await`."""

    def __init__(self, session: Session) -> None:
        self._session = session

    def write(self, data: str | bytes) -> None:
        finish(self._session.write(data))

    def close_stdin(self) -> None:
        finish(self._session.close_stdin())

    def resize(self, columns: int, rows: int) -> None:
        finish(self._session.resize(columns, rows))

    def read(self) -> tuple[int, bytes] | None:
        return finish(self._session.read())

    def __iter__(self) -> Iterator[tuple[int, bytes]]:
        yield from iter(self.read, None)

    def __enter__(self) -> SyncSession:
        return self

    def __exit__(self, *exc: object) -> None:
        finish(self._session.close())

    @property
    def exit_code(self) -> int | None:
        return self._session.exit_code


class SyncHttp:
    """Requests to any path, like `HttpClient` without `await`."""

    def __init__(self, http: HttpClient) -> None:
        self._http = http

    def request(self, method: str, path: str, **options: Any) -> bytes:
        return finish(self._http.request(method, path, **options))

    def call(
        self,
        method: str,
        path: str,
        params: Params | None = None,
        body: object = None,
        content_type: str = "application/json",
    ) -> Any:
        return finish(self._http.call(method, path, params, body, content_type))

    def stream(self, path: str, **options: Any) -> Iterator[bytes]:
        return iterate_blocking(self._http.stream(path, **options))


def _blocking(
    method: Callable[Concatenate[Client, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[SyncClient, P], T]:
    """Wrap an async method of `Client` as a blocking method of `SyncClient`."""

    @wraps(method)
    def call(self: SyncClient, /, *arguments: P.args, **options: P.kwargs) -> T:
        return finish(method(self._client, *arguments, **options))

    return call


def _blocking_iterator(
    method: Callable[Concatenate[Client, P], AsyncGenerator[T, None]],
) -> Callable[Concatenate[SyncClient, P], Iterator[T]]:
    """Wrap an async generator method of `Client` as a blocking method of `SyncClient`."""

    @wraps(method)
    def iterate(self: SyncClient, /, *arguments: P.args, **options: P.kwargs) -> Iterator[T]:
        return iterate_blocking(method(self._client, *arguments, **options))

    return iterate


class SyncClient:
    """See `Client`, which documents each method."""

    def __init__(
        self,
        kubeconfig: str | os.PathLike[str] | Connection | None = None,
        *,
        context: str = "",
        namespace: str = "",
        field_manager: str = "knarr-client",
    ) -> None:

        def make(wire: Wire | None = None) -> Client:
            return Client(kubeconfig, context=context, namespace=namespace, field_manager=field_manager, wire=wire)

        self._make = make
        self._client = make(Blocking())
        self.namespace = self._client.namespace
        self.http = SyncHttp(self._client.http)

    def __enter__(self) -> SyncClient:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        finish(self._client.close())

    @overload
    def get(self, kind: type[K], name: str, namespace: str | None = None) -> K: ...
    @overload
    def get(self, kind: Any, name: str = "", namespace: str | None = None) -> Any: ...
    def get(self, kind: Any, name: str = "", namespace: str | None = None) -> Any:
        return finish(self._client.get(kind, name, namespace))

    def watch(self, kind: Any, namespace: str | None = None, **options: Any) -> Iterator[Event]:
        return iterate_blocking(self._client.watch(kind, namespace, **options))

    def informer(
        self,
        kind: Any,
        namespace: str | None = None,
        *,
        labels: Selector = None,
        fields: Selector = None,
        index: Mapping[str, Index] | None = None,
        on_change: Callable[[str, Any, Any], None] | None = None,
    ) -> SyncInformer:
        """Like `Client.informer`. on_change is called in the informer's own thread."""

        def make() -> tuple[Client, Any]:
            client = self._make()
            informer = client.informer(kind, namespace, labels=labels, fields=fields, index=index, on_change=on_change)
            return client, informer

        return SyncInformer(make)

    @overload
    def logs(self, pod: Any, container: str = "", *, follow: Literal[True], **options: Any) -> Iterator[str]: ...
    @overload
    def logs(self, pod: Any, container: str = "", *, follow: Literal[False] = False, **options: Any) -> str: ...
    def logs(self, pod: Any, container: str = "", *, follow: bool = False, **options: Any) -> str | Iterator[str]:
        """The text, or with `follow` the lines as they arrive."""
        logs = self._client.logs(pod, container, follow=follow, **options)
        return iterate_blocking(aiter(logs)) if follow else finish(logs._all())

    wait = _blocking(Client.wait)
    why = _blocking(Client.why)
    create = _blocking(Client.create)
    apply = _blocking(Client.apply)
    update = _blocking(Client.update)
    patch = _blocking(Client.patch)
    delete = _blocking(Client.delete)
    scale = _blocking(Client.scale)
    evict = _blocking(Client.evict)
    cp = _blocking(Client.cp)
    search_logs = _blocking_iterator(Client.search_logs)

    @overload
    def exec(
        self, pod: Any, command: str | Iterable[str], container: str = "", *, stdin: Literal[True], **options: Any
    ) -> SyncSession: ...
    @overload
    def exec(
        self,
        pod: Any,
        command: str | Iterable[str],
        container: str = "",
        *,
        stdin: str | bytes | None = None,
        **options: Any,
    ) -> Ended: ...
    def exec(
        self,
        pod: Any,
        command: str | Iterable[str],
        container: str = "",
        *,
        stdin: str | bytes | bool | None = None,
        **options: Any,
    ) -> Ended | SyncSession:
        """(exit_code, stdout, stderr), or with stdin=True an interactive session."""
        pending = self._client.exec(pod, command, container, stdin=stdin, **options)
        return SyncSession(finish(pending.__aenter__())) if stdin is True else finish(pending._run())

    def attach(self, pod: Any, container: str = "", **options: Any) -> SyncSession:
        return SyncSession(finish(self._client.attach(pod, container, **options).__aenter__()))

    def port_forward(
        self, pod: Any, port: int, *, namespace: str | None = None, local_port: int = 0
    ) -> SyncContext[int]:
        return SyncContext(self._client.port_forward(pod, port, namespace=namespace, local_port=local_port))

    # Defined last, because it would shadow the built-in `list` in the other methods' annotations.
    def list(
        self,
        kind: Any,
        namespace: str | None = None,
        *,
        labels: Selector = None,
        fields: Selector = None,
        page: int = PAGE,
    ) -> Items:
        return finish(self._client.list(kind, namespace, labels=labels, fields=fields, page=page)._all())


Within = SyncContext  # The name in releases 0.2 and 0.3.
