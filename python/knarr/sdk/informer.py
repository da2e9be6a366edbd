"""`Informer`: a local cache of all objects of a kind, with indexes, which is updated in the background."""

import asyncio
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Set, ValuesView
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Any, Protocol, cast

from knarr._core import check
from knarr.client.errors import ApiError, BadRequest, Forbidden, Unauthorized
from knarr.client.http import HttpClient
from knarr.client.informer import Informer as BaseInformer
from knarr.client.informer import ObjectSink
from knarr.client.protocol import Resource
from knarr.sdk.arguments import ONE_NAMESPACE
from knarr.sdk.kinds import Kinds
from knarr.sdk.objects import InputError, Object
from knarr.sdk.signatures import Index


class _Client(Protocol):
    """What an informer needs of the SDK's client."""

    _kinds: Kinds

    @property
    def http(self) -> HttpClient: ...


class Informer[Item = Any]:
    """A local cache of all objects of a kind. Start it with `async with`, which waits for the first list.

    on_change(type, new, old) is called for each change. An exception in on_change or in an index function stops the
    informer. That exception is then raised by each read, and at the end of the block.
    """

    def __init__(
        self,
        client: _Client,
        kind: Any,
        namespace: str | None,
        labels: str,
        fields: str,
        index: Mapping[str, Index],
        on_change: Callable[[str, Any, Any], None] | None,
    ) -> None:
        self._client = client
        self._selection = (kind, namespace, labels, fields)
        self._keys = {name: _index_function(given) for name, given in index.items()}
        self._indexes: dict[str, dict[Any, dict[tuple[str, str], Any]]] = {name: {} for name in index}
        self._paths = [given for given in index.values() if isinstance(given, str)]
        self._is_started = False
        self._on_change = on_change
        self._sink = ObjectSink(self._handle_change, Object)
        self._namespace = ""
        self._task: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Informer[Item]:
        kind, namespace, labels, fields = self._selection
        resource = (await self._client._kinds.find(kind)).resource
        scope = self._client._kinds.search_namespace(resource, namespace)
        self._namespace = scope or (self._client._kinds.default_namespace if resource.namespaced else "")
        for path in self._paths:
            _check_path(resource, path)

        def give_up_if_denied() -> None:
            if isinstance(informer.error, Forbidden | Unauthorized) and not informer.synced.is_set():
                raise informer.error

        informer: BaseInformer = BaseInformer(
            self._client.http,
            resource,
            self._sink,
            namespace=scope,
            label_selector=labels,
            field_selector=fields,
            on_error_change=give_up_if_denied,
        )
        self._task, self._is_started = None, True
        try:
            await informer.list()
        except ApiError as error:
            if isinstance(error, BadRequest):  # A wrong selector. The task retries after other errors.
                raise
        self._task = asyncio.create_task(informer.run())
        synced = asyncio.create_task(informer.synced.wait())
        try:
            await asyncio.wait((self._task, synced), return_when=asyncio.FIRST_COMPLETED)
        finally:
            synced.cancel()
            if not informer.synced.is_set():
                self._task.cancel()
        self._check_running()
        return self

    async def __aexit__(self, *exc: object) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
            if not any(exc):
                self._check_running()

    def _check_running(self) -> None:
        """Raise if the informer has not started or has failed, so that its cache does not look empty or current."""
        if not self._is_started:
            raise InputError("the informer has not started: use it in `async with`")
        if self._task is not None and self._task.done() and not self._task.cancelled():
            self._task.result()

    def __len__(self) -> int:
        self._check_running()
        return len(self._sink.objects)

    def __iter__(self) -> Iterator[Item]:
        self._check_running()
        return iter(cast("list[Item]", list(self._sink.objects.values())))

    def __contains__(self, item: object) -> bool:
        if not isinstance(item, Mapping | None):
            raise InputError(f"an informer contains objects, not {item!r:.60}: look up a name with get()")
        return any(each == item for each in self)

    def get(self, name: str, namespace: str | None = None) -> Item | None:
        """Return one object, or None. `namespace` defaults to the informer's."""
        self._check_running()
        if not isinstance(name, str | None) or "/" in (name or ""):
            raise InputError(f"name must be an object's name, without kind or namespace, not {name!r:.60}")
        ONE_NAMESPACE("namespace", namespace)
        scope = (namespace or self._namespace) if self._namespace else ""
        return cast("Item | None", self._sink.objects.get((scope, name)))

    def by(self, index: str, key: Any) -> list[Item]:
        """The objects with this key."""
        self._check_running()
        if index not in self._indexes:
            raise InputError(f"there is no index {index!r}: it has {', '.join(self._indexes) or 'none'}")
        return list(self._indexes[index].get(key, {}).values())

    def _handle_change(self, kind: str, new: Any, old: Any) -> None:
        meta = new["metadata"]
        object_key = (meta.get("namespace", ""), meta["name"])
        for name, keys in self._keys.items():
            found = self._indexes[name]
            for key in keys(old) if old is not None else ():
                found.get(key, {}).pop(object_key, None)
                if not found.get(key, True):
                    del found[key]
            for key in keys(new) if kind != "DELETED" else ():
                found.setdefault(key, {})[object_key] = new
        if self._on_change is not None:
            self._on_change(kind, new, old)


def _check_path(resource: Resource, path: str) -> None:
    """Raise InputError if the kind is built in, and its objects can never have a value at `path`."""
    sample: Any = None
    for name in reversed(path.split(".")):
        sample = {name: sample}
    if problem := check(sample | {"apiVersion": resource.api_version, "kind": resource.kind}):
        raise InputError(f"index {path!r}: {problem} (a list, or a key with dots, needs a function)")


def _index_function(index: Index) -> Callable[[Any], Iterable[Any]]:
    def read(item: Any) -> Iterable[Any]:
        if callable(index):
            found = index(item)
        else:
            found = item
            for name in index.split("."):
                found = found.get(name) if isinstance(found, Mapping) else None
        if found is None:
            return ()
        return found if isinstance(found, list | tuple | Set | Iterator | ValuesView) else (found,)

    return read


class SyncInformer[Item = Any]:
    """An Informer whose event loop runs in its own thread. `make` is called in that thread."""

    def __init__(self, make: Callable[[], tuple[AbstractAsyncContextManager[object], Informer[Item]]]) -> None:
        self._make = make
        self._started: Future[Informer[Item]] = Future()
        self._request_stop: Callable[[], object] | None = None
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run()), name="knarr-informer", daemon=True)

    def __enter__(self) -> Informer[Item]:
        self._thread.start()
        return self._started.result()

    def __exit__(self, *exc: object) -> None:
        if self._request_stop is not None:
            self._request_stop()
        self._thread.join()
        if not any(exc):
            self._started.result()._check_running()

    async def _run(self) -> None:
        loop, stop = asyncio.get_running_loop(), asyncio.Event()
        try:
            client, informer = self._make()
            async with client, informer:
                self._request_stop = partial(loop.call_soon_threadsafe, stop.set)
                self._started.set_result(informer)
                await stop.wait()
        except BaseException as error:  # noqa: BLE001 - raised again by __enter__, in the caller's thread
            if not self._started.done():
                self._started.set_exception(error)
