"""`SyncClient`: the methods of `Client` without `await`, for scripts and notebooks. It needs no event loop."""

import builtins
import os
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager
from functools import wraps
from itertools import chain
from typing import Any, Concatenate, Literal, Unpack, overload

from knarr.client.http import HttpClient
from knarr.client.kubeconfig import Connection
from knarr.client.moments import Moment
from knarr.client.protocol import Params, PatchBody, PatchType
from knarr.client.wire import Blocking, Wire, finish, iterate_blocking
from knarr.sdk.arguments import check_arguments
from knarr.sdk.async_client import PAGE, AsyncClient, Event
from knarr.sdk.informer import SyncInformer
from knarr.sdk.selectors import Selector
from knarr.sdk.signatures import (
    ApplyOptions,
    AttachOptions,
    CreateOptions,
    ExecOptions,
    Index,
    InformerOptions,
    Items,
    K,
    ListOptions,
    LogsOptions,
    PatchOptions,
    RequestOptions,
    StreamOptions,
    Untyped,
    UpdateOptions,
    WaitOptions,
    WatchOptions,
)
from knarr.sdk.streams import Ended, Session
from knarr.sdk.wait import Condition
from knarr.sdk.writing import Manifest


class SyncContext[T]:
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

    def request(self, method: str, path: str, **options: Unpack[RequestOptions]) -> bytes:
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

    def stream(self, path: str, **options: Unpack[StreamOptions]) -> Iterator[bytes]:
        return iterate_blocking(self._http.stream(path, **options))


def _blocking[**P, T](
    method: Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[SyncClient, P], T]:
    """Wrap an async method of `Client` as a blocking method of `SyncClient`."""

    @wraps(method)
    def call(self: SyncClient, /, *arguments: P.args, **options: P.kwargs) -> T:
        return finish(method(self._client, *arguments, **options))

    return call


def _blocking_iterator[**P, T](
    method: Callable[Concatenate[AsyncClient, P], AsyncGenerator[T]],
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

        def make(wire: Wire | None = None) -> AsyncClient:
            return AsyncClient(kubeconfig, context=context, namespace=namespace, field_manager=field_manager, wire=wire)

        self._make = make
        self._client = make(Blocking())
        self.http = SyncHttp(self._client.http)

    @property
    def namespace(self) -> str:
        return self._client.namespace

    @namespace.setter
    def namespace(self, namespace: str) -> None:
        self._client.namespace = namespace

    def __enter__(self) -> SyncClient:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        finish(self._client.close())

    @overload
    def get(self, kind: type[K], name: str, namespace: str | None = None, *, at: Moment | None = None) -> K: ...
    @overload
    def get(self, kind: K, name: str = "", namespace: str | None = None, *, at: Moment | None = None) -> K: ...
    @overload
    def get(self, kind: Untyped, name: str = "", namespace: str | None = None, *, at: Moment | None = None) -> Any: ...
    def get(self, kind: Any, name: str = "", namespace: str | None = None, *, at: Moment | None = None) -> Any:
        return finish(self._client.get(kind, name, namespace, at=at))

    @overload
    def watch(
        self, kind: type[K], namespace: str | None = None, **options: Unpack[WatchOptions]
    ) -> Iterator[Event[K]]: ...
    @overload
    def watch(
        self, kind: Untyped, namespace: str | None = None, **options: Unpack[WatchOptions]
    ) -> Iterator[Event[Any]]: ...
    def watch(self, kind: Any, namespace: str | None = None, **options: Unpack[WatchOptions]) -> Iterator[Event]:
        return iterate_blocking(self._client.watch(kind, namespace, **options))

    @overload
    def informer(
        self, kind: type[K], namespace: str | None = None, **options: Unpack[InformerOptions]
    ) -> SyncInformer[K]: ...
    @overload
    def informer(
        self, kind: Untyped, namespace: str | None = None, **options: Unpack[InformerOptions]
    ) -> SyncInformer[Any]: ...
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
        check_arguments(kind=kind, namespace=namespace, labels=labels, fields=fields, index=index, on_change=on_change)

        def make() -> tuple[AsyncClient, Any]:
            client = self._make()
            client.namespace = self.namespace
            informer = client.informer(kind, namespace, labels=labels, fields=fields, index=index, on_change=on_change)
            return client, informer

        return SyncInformer(make)

    @overload
    def logs(
        self, pod: Any, container: str = "", *, follow: Literal[True], **options: Unpack[LogsOptions]
    ) -> Iterator[str]: ...
    @overload
    def logs(
        self, pod: Any, container: str = "", *, follow: Literal[False] = False, **options: Unpack[LogsOptions]
    ) -> str: ...
    @overload
    def logs(
        self, pod: Any, container: str = "", *, follow: bool, **options: Unpack[LogsOptions]
    ) -> str | Iterator[str]: ...
    def logs(
        self, pod: Any, container: str = "", *, follow: bool = False, **options: Unpack[LogsOptions]
    ) -> str | Iterator[str]:
        """The text, or with `follow` the lines as they arrive. `iter_logs` always yields lines."""
        logs = self._client.logs(pod, container, follow=follow, **options)
        return iterate_blocking(aiter(logs)) if follow else finish(logs._all())

    def iter_logs(
        self, pod: Any, container: str = "", *, follow: bool = False, **options: Unpack[LogsOptions]
    ) -> Iterator[str]:
        """Like `logs`, but yields lines without their newlines, and never holds the whole text."""
        return iterate_blocking(aiter(self._client.logs(pod, container, follow=follow, **options)))

    @overload
    def wait(  # type: ignore[overload-overlap]
        self, target: type[K] | K, condition: Literal["delete"], **options: Unpack[WaitOptions]
    ) -> K | None: ...
    @overload
    def wait(
        self, target: type[K] | K, condition: str | Callable[[K], object] | None = None, **options: Unpack[WaitOptions]
    ) -> K: ...
    @overload
    def wait(self, target: Untyped, condition: Condition | None = None, **options: Unpack[WaitOptions]) -> Any: ...
    def wait(
        self,
        target: Any,
        condition: Condition | None = None,
        *,
        name: str = "",
        namespace: str | None = None,
        timeout: float | None = 60,
    ) -> Any:
        return finish(self._client.wait(target, condition, name=name, namespace=namespace, timeout=timeout))

    @overload
    def create(self, what: K, **options: Unpack[CreateOptions]) -> K: ...
    @overload
    def create(self, what: builtins.list[K], **options: Unpack[CreateOptions]) -> builtins.list[K]: ...
    @overload
    def create(self, what: Manifest, **options: Unpack[CreateOptions]) -> Any: ...
    def create(self, what: Manifest, *, namespace: str | None = None, dry_run: bool = False) -> Any:
        return finish(self._client.create(what, namespace=namespace, dry_run=dry_run))

    @overload
    def apply(self, what: K, **options: Unpack[ApplyOptions]) -> K: ...
    @overload
    def apply(self, what: builtins.list[K], **options: Unpack[ApplyOptions]) -> builtins.list[K]: ...
    @overload
    def apply(self, what: Manifest, **options: Unpack[ApplyOptions]) -> Any: ...
    def apply(
        self,
        what: Manifest,
        *,
        namespace: str | None = None,
        force: bool = True,
        dry_run: bool = False,
        atomic: bool = False,
        timeout: float | None = None,
        watch: float | None = None,
        accept: Iterable[str] | None = None,
        rollback: Literal["safe", "always", "never"] | None = None,
    ) -> Any:
        work = self._client.apply(
            what,
            namespace=namespace,
            force=force,
            dry_run=dry_run,
            atomic=atomic,
            timeout=timeout,
            watch=watch,
            accept=accept,
            rollback=rollback,
        )
        return finish(work)

    @overload
    def update(self, item: K, **options: Unpack[UpdateOptions]) -> K: ...
    @overload
    def update(self, item: Mapping[str, Any], **options: Unpack[UpdateOptions]) -> Any: ...
    def update(self, item: Mapping[str, Any], *, subresource: str = "", dry_run: bool = False) -> Any:
        return finish(self._client.update(item, subresource=subresource, dry_run=dry_run))

    @overload
    def patch(self, target: K, patch: PatchBody, **options: Unpack[PatchOptions]) -> K: ...
    @overload
    def patch(self, target: Untyped, patch: PatchBody, **options: Unpack[PatchOptions]) -> Any: ...
    def patch(
        self,
        target: Any,
        patch: PatchBody,
        *,
        namespace: str | None = None,
        type: PatchType = "merge",
        subresource: str = "",
        dry_run: bool = False,
    ) -> Any:
        return finish(
            self._client.patch(target, patch, namespace=namespace, type=type, subresource=subresource, dry_run=dry_run)
        )

    why = _blocking(AsyncClient.why)
    history = _blocking(AsyncClient.history)
    undo = _blocking(AsyncClient.undo)
    plan_apply = _blocking(AsyncClient.plan_apply)
    plan_delete = _blocking(AsyncClient.plan_delete)
    plan_drain = _blocking(AsyncClient.plan_drain)
    plan_lose = _blocking(AsyncClient.plan_lose)
    cordon = _blocking(AsyncClient.cordon)
    uncordon = _blocking(AsyncClient.uncordon)
    taint = _blocking(AsyncClient.taint)
    untaint = _blocking(AsyncClient.untaint)
    delete_collection = _blocking(AsyncClient.delete_collection)
    delete = _blocking(AsyncClient.delete)
    scale = _blocking(AsyncClient.scale)
    evict = _blocking(AsyncClient.evict)
    cp = _blocking(AsyncClient.cp)
    search_logs = _blocking_iterator(AsyncClient.search_logs)

    @overload
    def exec(
        self,
        pod: Any,
        command: str | Iterable[str],
        container: str = "",
        *,
        stdin: Literal[True],
        **options: Unpack[ExecOptions],
    ) -> SyncSession: ...
    @overload
    def exec(
        self,
        pod: Any,
        command: str | Iterable[str],
        container: str = "",
        *,
        stdin: str | bytes | Literal[False] | None = None,
        text: Literal[True] = True,
        **options: Unpack[ExecOptions],
    ) -> Ended[str]: ...
    @overload
    def exec(
        self,
        pod: Any,
        command: str | Iterable[str],
        container: str = "",
        *,
        stdin: str | bytes | Literal[False] | None = None,
        text: Literal[False],
        **options: Unpack[ExecOptions],
    ) -> Ended[bytes]: ...
    def exec(
        self,
        pod: Any,
        command: str | Iterable[str],
        container: str = "",
        *,
        stdin: str | bytes | bool | None = None,
        text: bool = True,
        **options: Unpack[ExecOptions],
    ) -> Ended[Any] | SyncSession:
        """(exit_code, stdout, stderr), or with stdin=True an interactive session."""
        pending = self._client.exec(pod, command, container, stdin=stdin, text=text, **options)
        return SyncSession(finish(pending.__aenter__())) if stdin is True else finish(pending._run())

    def attach(self, pod: Any, container: str = "", **options: Unpack[AttachOptions]) -> SyncSession:
        return SyncSession(finish(self._client.attach(pod, container, **options).__aenter__()))

    def port_forward(
        self, pod: Any, port: int, *, namespace: str | None = None, local_port: int = 0
    ) -> SyncContext[int]:
        return SyncContext(self._client.port_forward(pod, port, namespace=namespace, local_port=local_port))

    @overload
    def list(self, kind: type[K], namespace: str | None = None, **options: Unpack[ListOptions]) -> builtins.list[K]: ...
    @overload
    def list(
        self, kind: Untyped, namespace: str | None = None, **options: Unpack[ListOptions]
    ) -> builtins.list[Any]: ...
    def list(
        self,
        kind: Any,
        namespace: str | None = None,
        *,
        labels: Selector = None,
        fields: Selector = None,
        page: int = PAGE,
        at: Moment | None = None,
    ) -> Items:
        """The complete list. `iter_list` keeps only one page in memory."""
        return finish(self._client.list(kind, namespace, labels=labels, fields=fields, page=page, at=at)._all())

    @overload
    def iter_list(self, kind: type[K], namespace: str | None = None, **options: Unpack[ListOptions]) -> Iterator[K]: ...
    @overload
    def iter_list(
        self, kind: Untyped, namespace: str | None = None, **options: Unpack[ListOptions]
    ) -> Iterator[Any]: ...
    def iter_list(self, kind: Any, namespace: str | None = None, **options: Unpack[ListOptions]) -> Iterator[Any]:
        """Like `list`, but yields the objects, and reads the next page only when it is needed."""
        return chain.from_iterable(iterate_blocking(self._client.list(kind, namespace, **options)._pages()))


for _name, _member in vars(SyncClient).items():  # for help()
    if not _name.startswith("_") and not _member.__doc__:
        _member.__doc__ = getattr(AsyncClient, _name).__doc__
