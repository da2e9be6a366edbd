"""`Informer`: a local cache of all objects of a kind, with indexes, which is updated in the background."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Any, Protocol

from knarr.client.http import HttpClient
from knarr.client.informer import Informer as BaseInformer
from knarr.client.informer import ObjectSink
from knarr.sdk.kinds import Kinds
from knarr.sdk.objects import InputError, Object

Index = str | Callable[[Any], Any]
"""`spec.nodeName`, or a function that returns an object's key, several of them, or None."""


class _Client(Protocol):
    """What an informer needs of the SDK's client."""

    _kinds: Kinds
    namespace: str

    @property
    def http(self) -> HttpClient: ...


class Informer:
    """Starts with `async with`, which waits for the first list. on_change(type, new, old) is called for each change."""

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
        self._on_change = on_change
        self._sink = ObjectSink(self._handle_change, Object)
        self._namespace = ""
        self._task: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Informer:
        kind, namespace, labels, fields = self._selection
        resource = (await self._client._kinds.find(kind)).resource
        scope = self._client._kinds.search_namespace(resource, namespace)
        self._namespace = scope or (self._client.namespace if resource.namespaced else "")
        informer = BaseInformer(
            self._client.http, resource, self._sink, namespace=scope, label_selector=labels, field_selector=fields
        )
        self._task = asyncio.create_task(informer.run())
        await informer.synced.wait()
        return self

    async def __aexit__(self, *exc: object) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    def __len__(self) -> int:
        return len(self._sink.objects)

    def __iter__(self) -> Iterator[Any]:
        return iter(list(self._sink.objects.values()))

    def get(self, name: str, namespace: str | None = None) -> Any:
        """Return one object, or None. `namespace` defaults to the informer's."""
        return self._sink.objects.get((self._namespace if namespace is None else namespace, name))

    def by(self, index: str, key: Any) -> list[Any]:
        """The objects with this key."""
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
        return found if isinstance(found, list | tuple | set | frozenset) else (found,)

    return read


class SyncInformer:
    """An Informer whose event loop runs in its own thread. `make` is called in that thread."""

    def __init__(self, make: Callable[[], tuple[AbstractAsyncContextManager[object], Informer]]) -> None:
        self._make = make
        self._started: Future[Informer] = Future()
        self._request_stop: Callable[[], object] | None = None
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run()), name="knarr-informer", daemon=True)

    def __enter__(self) -> Informer:
        self._thread.start()
        return self._started.result()

    def __exit__(self, *exc: object) -> None:
        if self._request_stop is not None:
            self._request_stop()
        self._thread.join()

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
