"""The connection and the reading methods of `Client`. `Client` inherits this class, and `SyncClient` wraps it."""

import math
import os
import time
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator, Mapping
from typing import Any, Final, Literal, NamedTuple, Self, Unpack, overload

from knarr.client.errors import ConnectionFailed, Expired, NotFound
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import Connection, connect
from knarr.client.moments import Moment
from knarr.client.pages import Query, follow_tokens_async
from knarr.client.protocol import Resource
from knarr.client.resources import PODS
from knarr.client.watch import watch_changes, watch_object
from knarr.client.wire import Wire
from knarr.sdk.arguments import (
    ONE_NAMESPACE,
    check_arguments,
    checked,
    optional_reference,
    reference,
    resource_version,
)
from knarr.sdk.containers import Containers
from knarr.sdk.history import HistoryReading
from knarr.sdk.kinds import Kinds
from knarr.sdk.log_search import LogSearch
from knarr.sdk.objects import InputError, Object
from knarr.sdk.planning import Planning
from knarr.sdk.selectors import Selector, field_selector, label_selector
from knarr.sdk.signatures import (
    Index,
    InformerOptions,
    K,
    ListOptions,
    Untyped,
    WaitOptions,
    WatchOptions,
)
from knarr.sdk.streams import Listing
from knarr.sdk.undo import Undoing
from knarr.sdk.wait import (
    Condition,
    WaitTimeout,
    check_reachable,
    default_condition,
    describe_unmet_condition,
    has_rollouts,
    parse,
)
lazy from knarr.diagnosis import Diagnosis, diagnose, diagnose_all
lazy from knarr.sdk.informer import Informer

PAGE: Final = 500
_NOT_CREATED: Final = "does not exist; if something is about to create it, wait for 'create' first"


class Event[Item = Any](NamedTuple):
    """A change from a watch. type: ADDED, MODIFIED or DELETED."""

    type: str
    object: Item


class AsyncClient(Planning, Containers, HistoryReading, Undoing, LogSearch):
    def __init__(
        self,
        kubeconfig: str | os.PathLike[str] | Connection | None = None,
        *,
        context: str = "",
        namespace: str = "",
        field_manager: str = "knarr-client",
        wire: Wire | None = None,
    ) -> None:
        check_arguments(kubeconfig=kubeconfig, context=context, field_manager=field_manager)
        ONE_NAMESPACE("namespace", namespace)
        connection = kubeconfig if isinstance(kubeconfig, Connection) else connect(kubeconfig, context)
        self._manager = field_manager
        self._http = HttpClient(
            connection, user_agent=field_manager, field_manager=field_manager, objects=Object, wire=wire
        )
        self._kinds = Kinds(self._http, namespace or connection.namespace)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections."""
        await self._http.close()

    @property
    def namespace(self) -> str:
        """The default namespace, for calls that do not name a namespace. You can set this property."""
        return self._kinds.default_namespace

    @namespace.setter
    def namespace(self, namespace: str) -> None:
        ONE_NAMESPACE("namespace", namespace)
        self._kinds.default_namespace = namespace or self._http.connection.namespace

    @property
    def http(self) -> HttpClient:
        """The underlying client, for requests to any path with bytes in both directions. Operators also run with it."""
        return self._http

    @overload
    async def get(self, kind: type[K], name: str, namespace: str | None = None, *, at: Moment | None = None) -> K: ...
    @overload
    async def get(self, kind: K, name: str = "", namespace: str | None = None, *, at: Moment | None = None) -> K: ...
    @overload
    async def get(
        self, kind: Untyped, name: str = "", namespace: str | None = None, *, at: Moment | None = None
    ) -> Any: ...
    @checked(kind=reference)
    async def get(self, kind: Any, name: str = "", namespace: str | None = None, *, at: Moment | None = None) -> Any:
        """Get one object. at: as it was at a time, such as "2h" (ago), on a knarr cluster. Raises NotFound."""
        target = await self._kinds.target(kind, name, namespace)
        async with self._reading(at, target.namespace) as http:
            return await http.get(target.resource, target.name, target.namespace)

    @overload
    def list(self, kind: type[K], namespace: str | None = None, **options: Unpack[ListOptions]) -> Listing[K]: ...
    @overload
    def list(self, kind: Untyped, namespace: str | None = None, **options: Unpack[ListOptions]) -> Listing[Any]: ...
    @checked()
    def list(
        self,
        kind: Any,
        namespace: str | None = None,
        *,
        labels: Selector = None,
        fields: Selector = None,
        page: int = PAGE,
        at: Moment | None = None,
    ) -> Listing[Any]:
        """`await` returns the complete list; `async for` keeps only one page in memory. at: as for `get`."""

        async def pages() -> AsyncGenerator[Iterable[Any]]:
            async for items, _ in self._pages(kind, namespace, labels, fields, page, at):
                yield items

        return Listing(pages)

    async def _pages(
        self,
        kind: Any,
        namespace: str | None,
        labels: Selector,
        fields: Selector,
        page: int,
        at: Moment | None = None,
        *,
        patient: bool = False,
    ) -> AsyncGenerator[tuple[Iterable[Any], str]]:
        """Yield each page's objects, with the resourceVersion of the list. patient: retry during an outage."""
        resource = (await self._kinds.find(kind)).resource
        scope = self._kinds.search_namespace(resource, namespace)
        first = {
            "limit": str(page or 0),
            "labelSelector": label_selector(labels),
            "fieldSelector": field_selector(fields),
        }

        async def read(params: Query) -> tuple[tuple[Iterable[Any], str], str]:
            async with self._reading(at, scope) as http:  # A list of a past state has only one page.
                found = await (http._patient() if patient else http)._list_page(resource, scope, params)
            return (_with_kind(found, resource), found.resource_version), found.continue_token

        async for each in follow_tokens_async(read, first):
            yield each

    @overload
    def watch(
        self, kind: type[K], namespace: str | None = None, **options: Unpack[WatchOptions]
    ) -> AsyncGenerator[Event[K]]: ...
    @overload
    def watch(
        self, kind: Untyped, namespace: str | None = None, **options: Unpack[WatchOptions]
    ) -> AsyncGenerator[Event[Any]]: ...
    @checked(since=resource_version)
    async def watch(
        self,
        kind: Any,
        namespace: str | None = None,
        *,
        labels: Selector = None,
        fields: Selector = None,
        since: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - the server gets this timeout too
    ) -> AsyncGenerator[Event]:
        """Yields the existing objects as ADDED, then every change, for `timeout` seconds or forever. since: a
        resourceVersion; yields only later changes. If the server goes away, the watch reconnects for up to half a
        minute, and misses nothing. Raises Expired if the server no longer has the changes since then."""
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        resource = (await self._kinds.find(kind)).resource
        scope = self._kinds.search_namespace(resource, namespace)
        revision = str(since)
        if not since:
            async for items, listed in self._pages(kind, namespace, labels, fields, PAGE, patient=True):
                revision = listed
                for item in items:
                    yield Event("ADDED", item)
        labels, fields = label_selector(labels), field_selector(fields)
        events = watch_changes(self._http, resource, scope, revision, labels=labels, fields=fields, deadline=deadline)
        try:
            async for event in events:
                yield Event(*event)
        except Expired as error:
            message = f"{error.message}: start a new watch, or use informer()"
            raise Expired(error.code, error.reason, message, error.details) from None

    @overload
    async def wait(  # type: ignore[overload-overlap]
        self, target: type[K] | K, condition: Literal["delete"], **options: Unpack[WaitOptions]
    ) -> K | None: ...
    @overload
    async def wait(
        self, target: type[K] | K, condition: str | Callable[[K], object] | None = None, **options: Unpack[WaitOptions]
    ) -> K: ...
    @overload
    async def wait(
        self, target: Untyped, condition: Condition | None = None, **options: Unpack[WaitOptions]
    ) -> Any: ...
    @checked()
    async def wait(
        self,
        target: Any,
        condition: Condition | None = None,
        *,
        name: str = "",
        namespace: str | None = None,
        timeout: float | None = 60,  # noqa: ASYNC109 - SyncClient cannot use asyncio.timeout
    ) -> Any:
        """Wait for a condition and return the object.

        target: an object, `deployment/web`, or a kind together with `name`.
        condition: `rollout`, `condition=Ready`, `jsonpath={.status.phase}=Running`, `create`, `delete` (returns the
        last known state, or None), or a function of the object. The default is `rollout` for a Deployment, StatefulSet
        or DaemonSet, `condition=Complete` for a Job, `condition=Established` for a CRD, and otherwise
        `condition=Ready`.
        timeout: in seconds; None for no limit.
        Raises WaitTimeout after the timeout, or at once if a Job or Pod has ended and can never meet the condition.
        Raises JobFailed and RolloutFailed. Raises NotFound if the object does not exist, unless the condition is
        `create` or `delete`.
        """
        timeout = math.inf if timeout is None else timeout
        if isinstance(target, type) and not name:
            raise InputError(f"the name is missing: write wait({target.__name__}, CONDITION, name=NAME)")
        found = await self._kinds.target(target, name, namespace)
        if condition is None:
            condition = default_condition(found.resource)
        elif condition == "rollout" and not has_rollouts(found.resource):
            raise InputError(f"{found} has no rollout: only Deployments, StatefulSets and DaemonSets do")
        must_exist = condition != "delete"
        test = parse(condition) if condition not in ("create", "delete") else lambda _: must_exist
        last = None
        async for state in watch_object(self._http, found.resource, found.namespace, found.name, timeout):
            if state is not None:
                last = state
                if test(state):
                    return state
                check_reachable(found.resource, state, condition, str(found))
            elif condition == "delete":
                return last
            elif condition != "create":
                why = _NOT_CREATED if last is None else "was deleted while waiting for it"
                raise NotFound(404, "NotFound", f"{found} {why}", {"kind": found.resource.plural, "name": found.name})
        wanted = condition if isinstance(condition, str) else getattr(condition, "__name__", "the condition")
        raise WaitTimeout(
            f"{found}: no {wanted} within {timeout:g} s: {describe_unmet_condition(last, condition)}", last
        )

    @overload
    def informer(
        self, kind: type[K], namespace: str | None = None, **options: Unpack[InformerOptions]
    ) -> Informer[K]: ...
    @overload
    def informer(
        self, kind: Untyped, namespace: str | None = None, **options: Unpack[InformerOptions]
    ) -> Informer[Any]: ...
    @checked()
    def informer(
        self,
        kind: Any,
        namespace: str | None = None,
        *,
        labels: Selector = None,
        fields: Selector = None,
        index: Mapping[str, Index] | None = None,
        on_change: Callable[[str, Any, Any], None] | None = None,
    ) -> Informer:
        """A local cache of all objects, kept up to date: `async with client.informer("pods", index={"node":
        "spec.nodeName"}) as pods: pods.by("node", "node-1")`."""
        return Informer(self, kind, namespace, label_selector(labels), field_selector(fields), index or {}, on_change)

    @checked(target=optional_reference)
    async def why(
        self, target: Any = None, name: str = "", namespace: str | None = None, *, connect: bool = False
    ) -> Diagnosis:
        """Diagnose an object, down to the root cause. Without a target, diagnose everything in the namespace. `print`
        the result for the text of `knarr why`. `connect` also tries the ports of Services. Raises NotFound."""
        if target is None:
            if name:
                raise InputError(f"the kind of {name!r} is missing")
            return await diagnose_all(self._http, self._kinds.search_namespace(PODS, namespace), connect=connect)
        found = await self._kinds.target(target, name, namespace)
        return await diagnose(self._http, found.resource, found.name, found.namespace, connect=connect)


def _with_kind(items: Iterable[Any], resource: Resource) -> Iterator[Any]:
    """Add `apiVersion` and `kind` to each item, because a list states them only once."""
    api_version = resource.api_version
    try:
        for item in items:
            item.setdefault("apiVersion", api_version)
            item.setdefault("kind", resource.kind)
            yield item
    except ValueError as error:
        raise ConnectionFailed(f"the server's response: {error}") from None
