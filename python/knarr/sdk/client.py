"""`Client`: kubectl's commands as methods.

    async with Client() as client:
        await client.apply(Path("app.yaml"))
        pod = await client.wait("pod/web-0", "condition=Ready", timeout=30)
        print(pod.spec.nodeName)

You can refer to an object by the object itself, by `"pod/web-0"`, or by kind and name. A kind is a word as in
kubectl, or a class of `knarr.types`, whose fields editors know. namespace None means the client's default (from the
kubeconfig), "*" all namespaces.
"""

from __future__ import annotations

import math
import os
import time
from collections.abc import AsyncGenerator, Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, TypeVar, overload

from knarr._core import check
from knarr.client import drain, workloads
from knarr.client.containers.remote import Session, open_session
from knarr.client.errors import ApiError, Expired, Forbidden, NotFound
from knarr.client.http import PATCH_TYPES, HttpClient
from knarr.client.kubeconfig import Connection, connect
from knarr.client.protocol import PatchBody, PatchType
from knarr.client.resources import PODS
from knarr.client.watch import watch_changes, watch_object
from knarr.client.wire import Wire
from knarr.sdk.kinds import Kinds, Target, format_selector
from knarr.sdk.log_search import LogSearch
from knarr.sdk.objects import InputError, Object, read_objects, wrap_dicts
from knarr.sdk.streams import Command, Listing, Logs
from knarr.sdk.wait import Condition, WaitTimeout, describe_unmet_condition, parse

if TYPE_CHECKING:
    from knarr.diagnosis import Diagnosis
    from knarr.sdk.forward import Forward
    from knarr.sdk.informer import Index, Informer
    from knarr.sdk.sync import SyncClient

K = TypeVar("K", bound=Object)
Selector = str | Mapping[str, Any] | None
Items = list[Any]
Manifest = Any
"""A dict, a list of them, a YAML text, or the Path of a file or directory."""

PAGE: Final = 500
_PREREQUISITE_SECONDS: Final = 60.0  # the wait for a new CRD's kind, a ServiceAccount or a workload's pod


class Event(NamedTuple):
    """A change from a watch. type: ADDED, MODIFIED or DELETED."""

    type: str
    object: Any


class Client(LogSearch):
    """A client for any Kubernetes cluster. `kubeconfig` defaults to kubectl's, or in a pod to the ServiceAccount.
    Raises ConfigError for invalid settings. Methods return `Object`s and raise the errors of knarr.client.errors."""

    def __init__(
        self,
        kubeconfig: str | os.PathLike[str] | Connection | None = None,
        *,
        context: str = "",
        namespace: str = "",
        field_manager: str = "knarr-client",
        wire: Wire | None = None,
    ) -> None:
        connection = kubeconfig if isinstance(kubeconfig, Connection) else connect(kubeconfig, context)
        self.namespace = namespace or connection.namespace
        self._manager = field_manager
        self._http = HttpClient(
            connection, user_agent=field_manager, field_manager=field_manager, objects=Object, wire=wire
        )
        self._kinds = Kinds(self._http, self.namespace)

    @staticmethod
    def sync(
        kubeconfig: str | os.PathLike[str] | Connection | None = None,
        *,
        context: str = "",
        namespace: str = "",
        field_manager: str = "knarr-client",
    ) -> SyncClient:
        """The same methods without `await`."""
        from knarr.sdk.sync import SyncClient

        return SyncClient(kubeconfig, context=context, namespace=namespace, field_manager=field_manager)

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.close()

    async def close(self) -> None:
        await self._http.close()

    @property
    def http(self) -> HttpClient:
        """The underlying client, for requests to any path with bytes in both directions. Operators also run with it."""
        return self._http

    # ---- reading ----

    @overload
    async def get(self, kind: type[K], name: str, namespace: str | None = None) -> K: ...
    @overload
    async def get(self, kind: Any, name: str = "", namespace: str | None = None) -> Any: ...
    async def get(self, kind: Any, name: str = "", namespace: str | None = None) -> Any:
        """Get one object. Raises NotFound."""
        target = await self._kinds.target(kind, name, namespace)
        return await self._http.get(target.resource, target.name, target.namespace)

    @overload
    def list(
        self,
        kind: type[K],
        namespace: str | None = None,
        *,
        labels: Selector = None,
        fields: Selector = None,
        page: int = PAGE,
    ) -> Listing[K]: ...
    @overload
    def list(
        self,
        kind: Any,
        namespace: str | None = None,
        *,
        labels: Selector = None,
        fields: Selector = None,
        page: int = PAGE,
    ) -> Listing[Any]: ...
    def list(
        self,
        kind: Any,
        namespace: str | None = None,
        *,
        labels: Selector = None,
        fields: Selector = None,
        page: int = PAGE,
    ) -> Listing[Any]:
        """`await` returns the complete list; `async for` keeps only one page in memory."""

        async def pages() -> AsyncGenerator[Items, None]:
            async for items, _ in self._pages(kind, namespace, labels, fields, page):
                yield items

        return Listing(pages)

    async def _pages(
        self, kind: Any, namespace: str | None, labels: Selector, fields: Selector, page: int
    ) -> AsyncGenerator[tuple[Items, str], None]:
        """Yield each page's objects, with the resourceVersion of the list."""
        resource = (await self._kinds.find(kind)).resource
        scope = self._kinds.search_namespace(resource, namespace)
        labels, fields = format_selector(labels), format_selector(fields)
        params = {"limit": str(page)}
        while True:
            response = await self._http.list(
                resource, scope, label_selector=labels, field_selector=fields, params=params
            )
            items = response.get("items") or []
            for item in items:  # a list states the type of its items only once
                item.setdefault("apiVersion", resource.api_version)
                item.setdefault("kind", resource.kind)
            meta = response["metadata"]
            yield items, meta.get("resourceVersion") or ""
            if not meta.get("continue"):
                return
            params["continue"] = meta["continue"]

    async def watch(
        self,
        kind: Any,
        namespace: str | None = None,
        *,
        labels: Selector = None,
        fields: Selector = None,
        since: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - the server gets this timeout too
    ) -> AsyncGenerator[Event, None]:
        """Yields the existing objects as ADDED, then every change, for `timeout` seconds or forever. since: a
        resourceVersion; yields only later changes. If the server goes away, the watch reconnects for up to half a
        minute, and misses nothing. Raises Expired if the server no longer has the changes since then."""
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        resource = (await self._kinds.find(kind)).resource
        scope = self._kinds.search_namespace(resource, namespace)
        revision = since
        if not since:
            async for items, listed in self._pages(kind, namespace, labels, fields, PAGE):
                revision = listed
                for item in items:
                    yield Event("ADDED", item)
        labels, fields = format_selector(labels), format_selector(fields)
        events = watch_changes(self._http, resource, scope, revision, labels=labels, fields=fields, deadline=deadline)
        try:
            async for event in events:
                yield Event(*event)
        except Expired as error:
            message = f"{error.message}: start a new watch, or use informer()"
            raise Expired(error.code, error.reason, message, error.details) from None

    async def wait(
        self,
        target: Any,
        condition: Condition = "condition=Ready",
        *,
        namespace: str | None = None,
        timeout: float | None = 60,  # noqa: ASYNC109 - SyncClient cannot use asyncio.timeout
    ) -> Any:
        """Wait for a condition and return the object: `condition=Ready`, `jsonpath={.status.phase}=Running`, `create`,
        `delete` (returns the last known state, or None), or a function of the object. timeout None: no limit. Raises
        WaitTimeout, NotFound."""
        timeout = math.inf if timeout is None else timeout
        must_exist = condition != "delete"
        test = parse(condition) if condition not in ("create", "delete") else lambda _: must_exist
        found = await self._kinds.target(target, "", namespace)
        last = None
        async for state in watch_object(self._http, found.resource, found.namespace, found.name, timeout):
            if state is not None:
                last = state
                if test(state):
                    return state
            elif condition == "delete":
                return last
            elif condition != "create":
                why = "does not exist" if last is None else "was deleted while waiting for it"
                raise NotFound(404, "NotFound", f"{found} {why}", {"kind": found.resource.plural, "name": found.name})
        wanted = condition if isinstance(condition, str) else getattr(condition, "__name__", "the condition")
        raise WaitTimeout(f"{found}: no {wanted} within {timeout:g} s: {describe_unmet_condition(last)}", last)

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
        from knarr.sdk.informer import Informer

        return Informer(self, kind, namespace, format_selector(labels), format_selector(fields), index or {}, on_change)

    async def why(
        self, target: Any = None, name: str = "", namespace: str | None = None, *, connect: bool = False
    ) -> Diagnosis:
        """What is wrong with an object, down to the cause; without one, with anything in the namespace. `print` the
        result for the text of `knarr why`. `connect` also tries the ports of Services. Raises NotFound."""
        from knarr.diagnosis import diagnose, diagnose_all

        if target is None:
            if name:
                raise InputError(f"the kind of {name!r} is missing")
            return await diagnose_all(self._http, self._kinds.search_namespace(PODS, namespace), connect=connect)
        found = await self._kinds.target(target, name, namespace)
        return await diagnose(self._http, found.resource, found.name, found.namespace, connect=connect)

    # ---- writing ----

    async def create(self, what: Manifest, *, namespace: str | None = None, dry_run: bool = False) -> Any:
        """Create objects; returns one object, or a list for several. Raises AlreadyExists, Invalid."""
        return await self._write_all(what, namespace, dry_run, lambda item, target: self._create(item, target, dry_run))

    async def _create(self, item: Object, target: Target, dry_run: bool) -> Any:
        path = target.resource.path(target.namespace)
        return await self._http.call("POST", path, self._write_params(dry_run), item)

    async def apply(
        self, what: Manifest, *, namespace: str | None = None, force: bool = True, dry_run: bool = False
    ) -> Any:
        """Create or update objects with server-side apply; returns one object, or a list for several. Fields that only
        others set are not changed. If others set the same fields, force=False raises Conflict."""

        async def apply_object(item: Object, target: Target) -> Any:
            params = self._write_params(dry_run) | {"force": "true" if force else "false"}
            path = target.resource.path(target.namespace, target.name)
            meta = {name: value for name, value in item["metadata"].items() if name != "managedFields"}
            return await self._http.call("PATCH", path, params, item | {"metadata": meta}, PATCH_TYPES["apply"])

        return await self._write_all(what, namespace, dry_run, apply_object)

    async def update(self, item: Mapping[str, Any], *, subresource: str = "", dry_run: bool = False) -> Any:
        """Replace an object that you have read and changed. Raises Conflict if somebody else changed it meanwhile."""
        found = self._validate(item)
        target = await self._kinds.target(found)
        path = target.resource.path(target.namespace, target.name, subresource)
        return await self._http.call("PUT", path, self._write_params(dry_run), found)

    async def patch(
        self,
        target: Any,
        patch: PatchBody,
        *,
        namespace: str | None = None,
        type: PatchType = "merge",
        subresource: str = "",
        dry_run: bool = False,
    ) -> Any:
        """Change some fields: `{"spec": {"replicas": 3}}`. type: merge, strategic, or json for a list of operations."""
        if isinstance(patch, list) != (type == "json"):
            raise InputError("type='json' needs a list of operations; all other types need an object")
        found = await self._kinds.target(target, "", namespace)
        path = found.resource.path(found.namespace, found.name, subresource)
        return await self._http.call("PATCH", path, self._write_params(dry_run), patch, PATCH_TYPES[type])

    async def delete(
        self,
        target: Any,
        name: str = "",
        namespace: str | None = None,
        *,
        grace_period: int | None = None,
        propagation: Literal["", "Background", "Foreground", "Orphan"] = "",
        missing_ok: bool = False,
    ) -> None:
        """Delete one object, or those in a Path; `wait(target, "delete")` waits until one is gone. Raises NotFound,
        unless missing_ok."""
        items = sorted(read_objects(target), key=_is_prerequisite) if isinstance(target, Path) else [target]
        for found in [await self._kinds.target(item, name, namespace) for item in items]:
            try:
                await self._http.delete(
                    found.resource, found.name, found.namespace, grace_period=grace_period, propagation=propagation
                )
            except NotFound:
                if not missing_ok:
                    raise

    async def scale(self, target: Any, replicas: int, *, namespace: str | None = None) -> None:
        """Set the number of replicas, for any kind with a scale subresource."""
        if not isinstance(replicas, int) or isinstance(replicas, bool) or replicas < 0:
            raise InputError(f"replicas must be a number, at least 0, not {replicas!r}")
        found = await self._kinds.target(target, "", namespace)
        if "scale" not in (await self._kinds.find(found.resource)).subresources:
            raise InputError(f"a {found.resource.kind} cannot be scaled")
        await self.patch(found, {"spec": {"replicas": replicas}}, subresource="scale")

    async def evict(self, pod: Any, *, namespace: str | None = None, grace_period: int | None = None) -> None:
        """Evict a pod, like draining a node does. Raises TooManyRequests if a disruption budget forbids it now."""
        found = await self._kinds.target(pod, "", namespace, "pod")
        await drain.evict(self._http, found.namespace, found.name, drain.DrainOptions(grace_period=grace_period))

    def _write_params(self, dry_run: bool) -> dict[str, str]:
        params = {"fieldManager": self._manager, "fieldValidation": "Strict"}
        return params | {"dryRun": "All"} if dry_run else params

    def _validate(self, item: Mapping[str, Any]) -> Object:
        if not isinstance(item, Mapping):
            raise InputError(f"an object is a dict, not {type(item).__name__}")
        found: Object = wrap_dicts(dict(item))
        problem = check(found)
        if problem is not None:
            raise InputError(problem)
        return found

    async def _write_all(
        self, what: Manifest, namespace: str | None, dry_run: bool, write: Callable[[Object, Target], Any]
    ) -> Any:
        """Validate all objects, then write them one by one, namespaces and CRDs first."""
        items = [self._validate(item) for item in read_objects(what)]
        if not items and isinstance(what, Path):
            raise InputError(f"{what} contains no objects")
        results: dict[int, Any] = {}
        prerequisites: Items = []
        for index, item in sorted(enumerate(items), key=lambda pair: not _is_prerequisite(pair[1])):
            await self._wait_for_kind(item, prerequisites)
            resource = (await self._kinds.find(item)).resource
            meta = item.get("metadata") or {}
            if namespace and meta.get("namespace") not in (None, "", namespace):
                raise InputError(
                    f"{item.kind} {meta.get('name')} says namespace {meta['namespace']!r}, not {namespace!r}"
                )
            if not meta.get("name") and not meta.get("generateName"):
                raise InputError(f"this {item.kind} has no metadata.name")
            scope = self._kinds.namespace(resource, namespace or meta.get("namespace"))
            if resource == PODS and any(each.metadata.name == scope for each in prerequisites):
                await self._wait_for_service_account(item, scope)
            results[index] = await write(item, Target(resource, scope, meta.get("name") or ""))
            if _is_prerequisite(item) and not dry_run:
                prerequisites.append(results[index])
        done = [results[index] for index in range(len(items))]
        return done if len(done) != 1 or isinstance(what, list) else done[0]

    async def _wait_for_kind(self, item: Object, prerequisites: Items) -> None:
        """If one of these CRDs defines the object's kind, wait until the server serves it."""
        for crd in prerequisites:
            if crd.kind == "Namespace" or crd.spec.names.kind != item.kind:
                continue
            if any(f"{crd.spec.group}/{each.name}" == item.apiVersion and each.served for each in crd.spec.versions):
                await self._kinds.wait_for(item, _PREREQUISITE_SECONDS)

    async def _wait_for_service_account(self, pod: Object, namespace: str) -> None:
        """Wait for a new namespace's default ServiceAccount, without which the pod would be rejected."""
        if (pod.get("spec") or {}).get("serviceAccountName") in (None, "", "default"):
            with suppress(WaitTimeout, Forbidden):  # try the pod anyway, and let the server decide
                await self.wait("serviceaccount/default", "create", namespace=namespace, timeout=_PREREQUISITE_SECONDS)

    # ---- pods ----

    async def _resolve_pod(
        self, target: Any, namespace: str | None, order: workloads.PodSortKey = workloads.exec_sort_key
    ) -> tuple[Target, Any, Any]:
        """Resolve a target to a pod. For a workload or Service, also returns that object and the chosen pod."""
        found = await self._kinds.target(target, "", namespace, "pod")
        if found.resource == PODS:
            return found, None, None
        owner = await self._http.get(found.resource, found.name, found.namespace)
        labels = workloads.selector_of(owner)
        pods = await workloads.selected_pods(self._http, found.namespace, labels, order, _PREREQUISITE_SECONDS)
        if not pods:
            raise WaitTimeout(f"{found}: no pod within {_PREREQUISITE_SECONDS:g} s", owner)
        return Target(PODS, found.namespace, pods[0]["metadata"]["name"]), owner, pods[0]

    def logs(
        self,
        pod: Any,
        container: str = "",
        *,
        namespace: str | None = None,
        follow: bool = False,
        tail: int | None = None,
        since: float | None = None,
        previous: bool = False,
        timestamps: bool = False,
    ) -> Logs:
        """The output of a container: `await` returns the text, `async for` yields lines. `tail` limits it to the last
        lines, and `since` to the last seconds. `previous` reads the log from before the last restart."""
        given = {
            "container": container,
            "follow": "true" if follow else "",
            "tailLines": "" if tail is None else str(tail),
            "sinceSeconds": "" if since is None else str(max(1, int(since))),
            "previous": "true" if previous else "",
            "timestamps": "true" if timestamps else "",
        }

        async def chunks() -> AsyncGenerator[bytes, None]:
            found, _, chosen = await self._resolve_pod(pod, namespace, workloads.logs_sort_key)
            path = found.resource.path(found.namespace, found.name, "log")
            params = {key: value for key, value in given.items() if value}
            if chosen is not None:
                params.setdefault("container", workloads.default_container(chosen, None))
            async for chunk in self._http.stream(path, params=params, accept="*/*"):
                yield chunk

        return Logs(chunks)

    def exec(
        self,
        pod: Any,
        command: str | Iterable[str],
        container: str = "",
        *,
        namespace: str | None = None,
        stdin: str | bytes | bool | None = None,
        tty: bool = False,
    ) -> Command:
        """Run a command in a container. `await` returns (exit_code, stdout, stderr); `async with` opens an interactive
        Session. A str runs in `sh -c`. stdin: the input, or True for a Session that writes."""
        words = ["sh", "-c", command] if isinstance(command, str) else [str(word) for word in command]
        return self._command(pod, "exec", words, container, namespace, stdin, tty)

    def attach(
        self,
        pod: Any,
        container: str = "",
        *,
        namespace: str | None = None,
        stdin: str | bytes | bool | None = None,
        tty: bool = False,
    ) -> Command:
        """Like `exec`, but connects to the container's running process."""
        return self._command(pod, "attach", [], container, namespace, stdin, tty)

    def _command(
        self,
        pod: Any,
        subresource: str,
        words: Iterable[str],
        container: str,
        namespace: str | None,
        stdin: str | bytes | bool | None,
        tty: bool,
    ) -> Command:
        async def start_session() -> Session:
            found, name = await self._pod_and_container(container, namespace, pod)
            path = found.resource.path(found.namespace, found.name, subresource)
            interactive = stdin not in (None, False)
            return await open_session(self._http, path, name, words, stdin=interactive, tty=tty)

        return Command(start_session, stdin if isinstance(stdin, str | bytes) else None)

    def port_forward(self, pod: Any, port: int, *, namespace: str | None = None, local_port: int = 0) -> Forward:
        """Forward a local port to a pod: `async with client.port_forward("web-0", 80) as local:` returns the port on
        127.0.0.1."""
        from knarr.sdk.forward import Forward

        async def resolve() -> Target:
            found, owner, chosen = await self._resolve_pod(pod, namespace)
            if owner is not None and owner.kind == "Service":
                forward.remote_port = workloads.target_port(owner, port, chosen)
            return found

        forward = Forward(self._http, resolve, port, local_port)
        return forward

    async def cp(
        self,
        source: str | os.PathLike[str],
        to: str | os.PathLike[str],
        container: str = "",
        *,
        namespace: str | None = None,
    ) -> None:
        """Copy a file or folder between this machine and a container, which must have tar. One side is `pod:/path`."""
        from knarr.sdk.copy import copy

        await copy(self._http, partial(self._pod_and_container, container, namespace), source, to)

    async def _pod_and_container(self, container: str, namespace: str | None, pod: Any) -> tuple[Target, str]:
        found, _, chosen = await self._resolve_pod(pod, namespace)
        return found, container or (workloads.default_container(chosen, None) if chosen is not None else "")


def _is_prerequisite(item: Object) -> bool:
    """Whether other objects may need this one to exist."""
    group = item.apiVersion.rpartition("/")[0]
    return (group, item.kind) in (("", "Namespace"), ("apiextensions.k8s.io", "CustomResourceDefinition"))


__all__ = ["ApiError", "Client", "Event", "InputError", "WaitTimeout"]
