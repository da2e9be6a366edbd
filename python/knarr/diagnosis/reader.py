"""Sends and caches all API requests of a diagnosis. A failed request is listed in the report as "not checked".

A method returns None for what cannot be read. Checks must not mistake None for a missing object. If an `optional` read
is forbidden, the report does not list it, because many users lack that permission. Other failures of an optional read
are listed as usual.
"""

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Hashable, Iterable, Iterator
from contextlib import aclosing, contextmanager
from copy import deepcopy
from http import HTTPStatus
from operator import attrgetter
from typing import Final, NamedTuple

from knarr.client.discovery import ServedResource, discover
from knarr.client.errors import ApiError, ConnectionFailed, Forbidden, InputError, NotFound, Unauthorized
from knarr.client.http import HttpClient
from knarr.client.log_search import LogLine, LogNotice, PartialResult, search
from knarr.client.moments import local_time
from knarr.client.pages import list_items
from knarr.client.past import time_of
from knarr.client.protocol import Object, Resource
from knarr.client.resources import CONFIG_MAPS, EVENTS, PODS, SECRETS
from knarr.codec import json_loads
from knarr.conventions.faults import ObjectRef
from knarr.diagnosis.budget import Budget
from knarr.diagnosis.failures import describe_or_raise
from knarr.diagnosis.labels import LabelIndex, selector_size
from knarr.diagnosis.object_refs import ref_to, uid_or_name
from knarr.diagnosis.pod_index import Pod, PodIndex, index_by_labels
from knarr.diagnosis.route_faults import DETAIL_ANNOTATION
from knarr.diagnosis.trimming import MESSAGE_MAX, drop_unused_fields
from knarr.kits.objects import at, name_of, namespace_of, resource_version_of
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.text.wording import format_names, shorten
from knarr.logs.query import LogQuery
from knarr.pods import selects
from knarr.values import selector_text

#: What `get` returns for an object that does not exist.
MISSING: Final[Object] = {}

_SINGLE_READS_MAX: Final = 20  # GETs per kind; beyond this, one list is cheaper
_DETAILS_MAX: Final = 30  # expensive requests of each type per diagnosis
_LOG_REQUESTS: Final = "logs were read"
_LOGS_PER_POD_MAX: Final = 5
_EVENTS_MAX: Final = 200  # the latest Events of an object
_PARAMETER_LENGTH_MAX: Final = 2048  # With a longer name or selector, a server may close the connection.
_LOG_LINES: Final = 8
_LOG_BYTES_MAX: Final = 1 << 20
_LOG_TIMEOUT_SECONDS: Final = 10.0
_JSON: Final = "application/json"
_METADATA: Final = "application/json;as=PartialObjectMetadata{};v=v1;g=meta.k8s.io,application/json"
_LOG_IS_GONE: Final = "unable to retrieve container logs for "  # a kubelet sends this as the log, with status 200

_Listed = dict[tuple[str, str], Object]  # by namespace and name


class Event(NamedTuple):
    """The summary of an Event."""

    time: float  # when the event last happened, in seconds since 1970
    warning: bool
    reason: str
    message: str
    container: str  # "" if the event is about the whole object
    detail: str = ""  # only in knarr's Events about routes


class Reader:
    """Reads and caches objects. `scope` is the examined namespace, "" for the cluster, or None for one object."""

    def __init__(self, http: HttpClient, now: float, scope: str | None) -> None:
        self.scope = scope
        self.budget = Budget()
        self.malformed: dict[ObjectRef, str] = {}  # the listed objects that were left out, each with its error
        self.stale_apis: list[str] = []  # the group and version of each API that discovery lists as unavailable
        self.notes: dict[str, None] = {}  # limitations of this diagnosis; they do not affect the health status
        self._http = http
        self.now = now
        self._objects: dict[tuple[Resource, str, str, bool], Object | ApiError] = {}
        self._lists: dict[tuple[Resource, str, str, str, bool], _Listed | ApiError] = {}
        self._get_errors: defaultdict[tuple[Resource, str], list[ApiError]] = defaultdict(list)  # by namespace
        self._groups: dict[Hashable, dict[tuple[str, str], list[Object]]] = {}
        self._pods: dict[tuple[str, str, str], PodIndex | None] = {}
        self._pods_by_labels: dict[tuple[PodIndex, str], LabelIndex[Pod]] = {}
        self._events: dict[tuple[str, str], dict[str, list[Event]] | None] = {}
        self._reads: Counter[Hashable] = Counter()
        self._served: list[ServedResource] | None = None
        self._by_kind: dict[tuple[str, str], Resource] | None = None
        self._forbidden: defaultdict[tuple[str, str], dict[str, None]] = defaultdict(dict)
        self._unresponsive_nodes: set[str] = set()  # skipped to avoid further timeouts
        self._gaps: dict[str, None] = {}
        self._ignores_denials = False
        self._is_connected = False  # whether the last request got a response

    @property
    def unchecked(self) -> list[str]:
        """One sentence for each thing that could not be checked."""
        denied = [
            f"you may not {verb} {format_names(resources, 12)}{where}"
            for (verb, where), resources in self._forbidden.items()
        ]
        return [*denied, *self._gaps]

    def notes_on_the_past(self) -> list[str]:
        """The notes that tell the user that the diagnosis is of a past state. Empty for the present state."""
        time = time_of(self._http)
        return [f"this is the state of {local_time(time)}; logs and the nodes' reports were not read"] if time else []

    def record_unchecked(self, gap: str) -> None:
        self._gaps[gap] = None

    def withdraw_unchecked(self, gap: str) -> None:
        """Remove an entry from `unchecked`, because a finding explains it."""
        self._gaps.pop(gap, None)

    def record_note(self, limit: str) -> None:
        self.notes[limit] = None

    @contextmanager
    def ignoring_failures(self) -> Iterator[None]:
        """Do not report the requests that fail in this block. Use it for code that only adds detail to known faults."""
        before = deepcopy((self._forbidden, self._gaps))
        try:
            yield
        finally:
            self._forbidden, self._gaps = before

    @contextmanager
    def ignoring_denials(self) -> Iterator[None]:
        """Make all reads of a block optional."""
        before, self._ignores_denials = self._ignores_denials, True
        try:
            yield
        finally:
            self._ignores_denials = before

    def allow_costly_request(self, details: str) -> bool:
        """Count one costly request, and return whether it is within the limit. `details` describes its kind."""
        self._reads[details] += 1
        if self._reads[details] > _DETAILS_MAX:
            self.record_note(f"only the first {_DETAILS_MAX} {details}; name an object to see more")
        return self._reads[details] <= _DETAILS_MAX

    def covers(self, namespace: str) -> bool:
        """Whether the diagnosis examines this whole namespace."""
        return self.scope in ("", namespace)

    def _list_scope(self, resource: Resource, namespace: str) -> str:
        return "" if self.scope == "" or not resource.namespaced else namespace

    def _narrowing_selector(self, resource: Resource, namespace: str, labels: str) -> str:
        """The label selector for a list request, or "" to list all objects once instead.

        Only a limited number of requests get a selector, because each request could return the same objects again.
        """
        if not labels or self.covers(namespace) or len(labels) > _PARAMETER_LENGTH_MAX:
            return ""
        self._reads[resource, namespace, "selectors"] += 1
        return labels if self._reads[resource, namespace, "selectors"] <= _SINGLE_READS_MAX else ""

    def _record_malformed(self, resource: Resource, item: Object, error: BaseException) -> None:
        name, namespace = (str(at(item, "metadata", field) or "") for field in ("name", "namespace"))
        self.malformed[ref_to(resource, name, namespace)] = describe_or_raise(error)

    def _check_connection(self, error: ApiError, subject: str) -> None:
        """End the diagnosis if no request can succeed. A single lost connection fails only that one request."""
        if isinstance(error, Unauthorized):
            raise error
        if isinstance(error, ConnectionFailed) and not self._is_connected:
            raise ConnectionFailed(f"cannot read {subject}: {error.message}") from None
        self._is_connected = not isinstance(error, ConnectionFailed)

    def _record_failure(
        self, error: ApiError, verb: str, resource: str, namespace: str, *, optional: bool = False
    ) -> None:
        where = f" in namespace {namespace}" if namespace else ""
        if not isinstance(error, Forbidden):
            self.record_unchecked(f"cannot {verb} {resource}{where}: {error.message}")
        elif not optional and not self._ignores_denials:
            self._forbidden[verb, where][resource] = None

    # ---- objects ----

    async def fetch(self, resource: Resource, name: str, namespace: str, *, metadata: bool = False) -> Object:
        """Fetch one object without the cache. Raises ApiError."""
        accept = _METADATA.format("") if metadata else _JSON
        body = await self._http.request("GET", resource.path(namespace, name), accept=accept)
        self._is_connected = True
        return drop_unused_fields(resource, json_loads(body))

    async def get(
        self,
        resource: Resource,
        name: str,
        namespace: str = "",
        *,
        metadata: bool = False,
        optional: bool = False,
        likely: str = "",
    ) -> Object | None:
        """Return the object, MISSING, or None if it is unreadable.

        likely: a field selector that the object probably matches. It narrows the list that replaces many single reads.
        Without `likely`, Secrets and ConfigMaps are never listed with their data.
        """
        if not is_safe_name(name) or (resource.namespaced and not is_safe_name(namespace)):
            return MISSING
        namespace = namespace if resource.namespaced else ""
        if len(name) + len(namespace) > _PARAMETER_LENGTH_MAX:
            return MISSING
        key, found = (resource, namespace, name, metadata), None
        if key not in self._objects and (found := await self._find_listed(*key, likely)) is None:
            self._objects[key] = await self._fetch_or_fail(*key)
        if ref_to(resource, name, namespace) in self.malformed:
            return None
        result = self._objects.get(key, found)
        if isinstance(result, ApiError):
            self._record_failure(result, "get", resource.group_resource, namespace, optional=optional)
            return None
        return result

    async def _find_listed(
        self, resource: Resource, namespace: str, name: str, metadata: bool, likely: str
    ) -> Object | None:
        """Look an object up in a cached list. Returns the object, MISSING, or None if no list has the answer.

        After _SINGLE_READS_MAX single reads of a kind, this method lists the kind.
        """
        scope = self._list_scope(resource, namespace)
        self._reads[resource, scope] += 1
        may_list = metadata or likely or resource not in (SECRETS, CONFIG_MAPS)
        if may_list and self._reads[resource, scope] > _SINGLE_READS_MAX:
            await self._list(resource, scope, "", likely, metadata=metadata, optional=True)
        listed = self._lists.get((resource, scope, "", likely, metadata))
        return listed.get((namespace, name), None if likely else MISSING) if isinstance(listed, dict) else None

    async def _fetch_or_fail(self, resource: Resource, namespace: str, name: str, metadata: bool) -> Object | ApiError:
        errors = self._get_errors[resource, namespace]
        if len(errors) > _SINGLE_READS_MAX:
            return errors[-1]
        try:
            return await self.fetch(resource, name, namespace, metadata=metadata)
        except NotFound:
            return MISSING
        except ApiError as error:
            self._check_connection(error, resource.group_resource)
            errors.append(error)
            return error

    async def objects(self, resource: Resource, namespace: str = "", *, metadata: bool = False) -> list[Object] | None:
        """The objects of a namespace, or of all namespaces if it is ""."""
        scope = self._list_scope(resource, namespace)
        if namespace and resource.namespaced and not scope:
            return await self.grouped(resource, namespace, namespace_of, namespace)
        found = await self._list(resource, scope, "", metadata=metadata)
        return None if found is None else list(found.values())

    async def get_if_allowed(self, resource: Resource, name: str) -> Object | None:
        """Like `get` for a cluster-scoped object, but a denied request is not noted in the report."""
        with self.ignoring_denials():
            return await self.get(resource, name)

    async def objects_if_allowed(
        self, resource: Resource, namespace: str = "", labels: str = ""
    ) -> list[Object] | None:
        """Like `objects` with a selector, but a denied request is not noted in the report."""
        with self.ignoring_denials():
            found = await self._list(resource, namespace, labels)
        return None if found is None else list(found.values())

    def preload(self, resource: Resource, items: Iterable[Object], namespace: str = "", labels: str = "") -> None:
        """Use a list that the caller has read already."""
        trimmed = (drop_unused_fields(resource, each) for each in items)
        self._lists[resource, namespace, labels, "", False] = {
            (namespace_of(each), name_of(each)): each for each in trimmed
        }

    async def untrimmed(self, resource: Resource, namespace: str) -> list[Object]:
        """List a namespace's objects without trimming or caching them. This read is optional."""
        try:
            return [each async for each in list_items(self._http, resource.path(namespace), {})]
        except ApiError as error:
            self._check_connection(error, resource.group_resource)
            self._record_failure(error, "list", resource.group_resource, namespace, optional=True)
            return []

    async def ask_master(self, path: str, params: dict[str, str], subject: str) -> Object | None:
        """The response of one of knarr's own routes.

        None in a diagnosis of a past state, if the user lacks permission, or if the server has no such route.
        """
        try:
            return None if time_of(self._http) else json_loads(await self._http.request("GET", path, params=params))
        except ApiError as error:
            if not isinstance(error, NotFound):
                self._record_failure(error, "try", subject, "", optional=True)
            return None

    async def wait(self, seconds: float) -> None:
        await self._http.wire.sleep(seconds)

    async def list_afresh(self, resource: Resource, namespace: str) -> list[Object] | None:
        """The objects of exactly this namespace, without the cache."""
        self._lists.pop((resource, namespace, "", "", False), None)
        found = await self._list(resource, namespace, "")
        return None if found is None else list(found.values())

    async def grouped(
        self, resource: Resource, namespace: str, key: Callable[[Object], str], value: str, labels: str = ""
    ) -> list[Object] | None:
        """The objects of a namespace for which `key` returns `value`. The selector `labels` only narrows the list."""
        scope = self._list_scope(resource, namespace)
        labels = self._narrowing_selector(resource, namespace, labels)
        found = await self._list(resource, scope, labels)
        if found is None:
            return None
        if (groups := self._groups.get((resource, scope, labels, key))) is None:
            groups = self._groups[resource, scope, labels, key] = defaultdict(list)
            for item in found.values():
                groups[namespace_of(item), key(item)].append(item)
        return groups.get((namespace, value), [])

    async def _list(
        self,
        resource: Resource,
        scope: str,
        labels: str,
        fields: str = "",
        *,
        metadata: bool = False,
        optional: bool = False,
    ) -> _Listed | None:
        key = (resource, scope, labels, fields, metadata)
        if key not in self._lists:
            try:
                items = self._iterate_items(resource, scope, labels, fields, metadata=metadata)
                self._lists[key] = {(namespace_of(each), name_of(each)): each async for each in items}
            except ApiError as error:
                self._check_connection(error, resource.group_resource)
                self._lists[key] = error
        if isinstance(found := self._lists[key], ApiError):
            self._record_failure(found, "list", resource.group_resource, scope, optional=optional)
            return None
        return found

    async def _iterate_items(
        self, resource: Resource, scope: str, labels: str, fields: str, *, metadata: bool = False
    ) -> AsyncIterator[Object]:
        query = {"labelSelector": labels, "fieldSelector": fields}
        accept = _METADATA.format("List") if metadata else _JSON
        async for item in list_items(self._http, resource.path(scope), query, accept=accept):
            try:
                drop_unused_fields(resource, item)
            except BaseException as error:  # noqa: BLE001 - an error costs only this object
                self._record_malformed(resource, item, error)
            else:
                self.budget.record_input(namespace_of(item), 1)
                yield item
        self._is_connected = True

    async def served(self) -> list[ServedResource]:
        """The server's kinds, in their preferred versions."""
        if self._served is None:
            self._served = []
            try:
                found, stale = await discover(self._http)
            except ApiError as error:
                self._check_connection(error, "the kinds of the server")
                self._record_failure(error, "list", "the kinds of the server", "")
            else:
                self._served = [each for each in found if each.preferred]
                self._is_connected = True
                self.stale_apis = stale
        return self._served

    async def resource_of(self, group: str, kind: str) -> Resource | None:
        """The resource of a kind, if the server is known to have it."""
        if self._by_kind is None:
            resources = (each.resource for each in reversed(await self.served()))
            self._by_kind = {(each.group, each.kind): each for each in resources}
        return self._by_kind.get((group, kind))

    # ---- pods ----

    async def all_pods(self, namespace: str) -> PodIndex | None:
        """An index of the namespace's pods. It may include pods of other namespaces."""
        return await self._pod_index(self._list_scope(PODS, namespace))

    async def pods(self, namespace: str, selector: Object, owners: Collection[str] | None = None) -> list[Pod] | None:
        """The pods that match a LabelSelector. owners: if given, a pod's controller must have one of these uids.
        Raises TooMuchWork."""
        labels = "" if self.covers(namespace) else self._narrowing_selector(PODS, namespace, selector_text(selector))
        if (index := await self._pod_index(self._list_scope(PODS, namespace), labels)) is None:
            return None
        if owners is None:
            return self.pods_by_labels(index, namespace).selected(selector)
        owned = [pod for uid in owners for pod in index.by_owner.get(uid, ()) if pod.namespace == namespace]
        self.budget.spend(namespace, len(owned) * selector_size(selector))
        return sorted((pod for pod in owned if selects(selector, pod.labels)), key=attrgetter("name"))

    def pods_by_labels(self, index: PodIndex, namespace: str) -> LabelIndex[Pod]:
        if (index, namespace) not in self._pods_by_labels:
            pods = index.by_namespace.get(namespace, ())
            self._pods_by_labels[index, namespace] = index_by_labels(self.budget, namespace, pods)
        return self._pods_by_labels[index, namespace]

    async def pods_on(self, node: str) -> list[Pod] | None:
        index = await self._pod_index("", "", "" if self.scope == "" else f"spec.nodeName={node}")
        return None if index is None else index.by_node.get(node, [])

    async def _pod_index(self, scope: str, labels: str = "", fields: str = "") -> PodIndex | None:
        key = (scope, labels, fields)
        if key not in self._pods:
            index = PodIndex(self.now)
            try:
                async for item in self._iterate_items(PODS, scope, labels, fields):
                    self._add_pod(index, item)
                self._pods[key] = index
            except ApiError as error:
                self._check_connection(error, "pods")
                self._pods[key] = None
                self._record_failure(error, "list", "pods" if scope else "the pods of all namespaces", scope)
        return self._pods[key]

    def _add_pod(self, index: PodIndex, item: Object) -> None:
        try:
            pod = index.add(item)
        except BaseException as error:  # noqa: BLE001 - an error costs only this object
            self._record_malformed(PODS, item, error)
        else:
            self.budget.record_input(pod.namespace, pod.size)

    # ---- Events ----

    async def events(self, item: Object) -> list[Event]:
        """The latest Events about an object, the latest first."""
        namespace, kind = namespace_of(item), item["kind"]
        self._reads[EVENTS, kind] += 1
        if self._reads[EVENTS, kind] <= _SINGLE_READS_MAX:
            found = await self._event_index(namespace, f"involvedObject.uid={uid_or_name(item)}")
        else:
            # For pods, list one namespace at a time. That skips the many Events of namespaces whose pods are healthy.
            scope = namespace if kind == "Pod" else self._list_scope(EVENTS, namespace)
            found = await self._event_index(scope, f"involvedObject.kind={kind}")
        return (found or {}).get(uid_or_name(item), [])

    async def events_of_deleted_pod(self, namespace: str, name: str) -> list[Event]:
        found = await self._event_index(namespace, f"involvedObject.kind=Pod,involvedObject.name={name}")
        return max((found or {}).values(), default=[])

    async def _event_index(self, scope: str, fields: str) -> dict[str, list[Event]] | None:
        if (scope, fields) not in self._events:
            by_uid = defaultdict(list)
            try:
                async for item in self._iterate_items(EVENTS, scope, "", fields):
                    try:
                        by_uid[at(item, "involvedObject", "uid")].append(
                            (_summarize_event(item), resource_version_of(item))
                        )
                    except (AttributeError, TypeError, ValueError) as error:
                        self._record_malformed(EVENTS, item, error)
            except ApiError as error:
                self._check_connection(error, "events")
                self._events[scope, fields] = None
                self._record_failure(error, "list", "events", scope)
            else:
                self._events[scope, fields] = {uid: _latest_events(found) for uid, found in by_uid.items()}
        return self._events[scope, fields]

    # ---- logs ----

    async def log(self, pod: Object, container: str, *, previous: bool, is_for_fault: bool) -> list[str] | None:
        """The last lines of a container's log, or None if they cannot be read.

        is_for_fault: the lines are only evidence for a known fault. A failed read is then recorded as a note, so that
        it does not count as a second fault.
        """
        namespace, name, node = namespace_of(pod), name_of(pod), pod["spec"].get("nodeName")
        self._reads[_LOG_REQUESTS, uid_or_name(pod)] += 1
        if self._reads[_LOG_REQUESTS, uid_or_name(pod)] > _LOGS_PER_POD_MAX or time_of(self._http):
            return None
        if node in self._unresponsive_nodes or not self.allow_costly_request(_LOG_REQUESTS):
            return None
        params = {"container": container, "tailLines": str(_LOG_LINES), "limitBytes": str(_LOG_BYTES_MAX)}
        try:
            body = await self._http.request(
                "GET",
                PODS.path(namespace, name, "log"),
                params=params | {"previous": str(previous).lower()},
                accept="*/*",
                timeout_seconds=_LOG_TIMEOUT_SECONDS,
            )
        except Forbidden as error:
            self._record_failure(error, "get", "pods/log", namespace)
            return None
        except ApiError as error:
            if isinstance(error, ConnectionFailed) or error.code >= HTTPStatus.TOO_MANY_REQUESTS:
                self._unresponsive_nodes.add(node)
                record = self.record_note if is_for_fault else self.record_unchecked
                record(f"cannot read logs from node {node}: {error.message}")
                return None
            problem = error.message
        else:
            text = body.decode(errors="replace")
            if not text.startswith(_LOG_IS_GONE):
                return text.removesuffix("\n").split("\n")[-_LOG_LINES:] if text else []
            problem = text
        if stored := await self.stored_log(namespace, pod=name, container=container):
            return stored
        self.record_note(f"container {container} of pod {name} has no log to read: {problem}")
        return None

    async def stored_log(
        self, namespace: str, *, pod: str = "", container: str = "", workload: str = "", since: float = 0
    ) -> list[str]:
        """The last lines from knarr's log store, which outlive a pod. Other clusters have none."""
        query = LogQuery(
            namespace=namespace,
            pod=pod,
            container=container,
            workload=workload,
            since=int(since * 1e9) or None,
            tail=_LOG_LINES,
        )
        lines: list[LogLine] = []
        try:
            if not time_of(self._http) and self.allow_costly_request(_LOG_REQUESTS):
                async with aclosing(search(self._http, query)) as results:
                    async for result in results:
                        lines += [] if isinstance(result, LogNotice) else map(LogLine.decode, result)
        except ApiError, InputError, PartialResult:
            pass  # Stored logs are only evidence, so the fault is reported even without them.
        runs = [(line.uid, line.container, line.attempt) for line in lines]
        return [line.message for line, run in zip(lines, runs, strict=True) if run == runs[-1]]


def is_safe_name(text: str) -> bool:
    """Whether the text is safe to use as an object's name in a path."""
    return text not in ("", ".", "..") and "/" not in text and text.isprintable()


def _latest_events(found: list[tuple[Event, int]]) -> list[Event]:
    """The latest Events.

    found: each Event with its revision. The revision breaks ties, because timestamps have only whole seconds.
    """
    ordered = sorted(found, key=lambda each: (each[0].time, each[1]), reverse=True)
    return [event for event, _ in ordered[:_EVENTS_MAX]]


def _summarize_event(item: Object) -> Event:
    time = at(item, "series", "lastObservedTime") or item.get("lastTimestamp") or item.get("eventTime")
    container = (at(item, "involvedObject", "fieldPath") or "").partition("{")[2].removesuffix("}")
    message = (item.get("message") or "").removeprefix("(combined from similar events): ").strip()
    message = shorten(message, MESSAGE_MAX)
    detail = shorten(at(item, "metadata", "annotations", DETAIL_ANNOTATION) or "", MESSAGE_MAX)
    is_warning = item.get("type") == "Warning"
    return Event(seconds_or_zero(time), is_warning, item.get("reason") or "", message, container, detail)
