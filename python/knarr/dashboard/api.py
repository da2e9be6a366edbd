"""The routes that the page calls. They only read, and raise ApiError or InputError."""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final

from knarr.client.discovery import ServedResource
from knarr.client.errors import InputError
from knarr.client.history import Filters
from knarr.client.http import HttpClient
from knarr.client.log_search import to_unix_nanoseconds
from knarr.client.protocol import Object, Resource
from knarr.dashboard import logs, objects
from knarr.dashboard.background import compute_in_threads
from knarr.dashboard.backups import BACKED_UP_KINDS, BackupColumn, read_backup_cards, read_backup_column
from knarr.dashboard.health import findings_by_object
from knarr.dashboard.kinds import Kinds, validate_path_segment
from knarr.dashboard.node_summary import read_requests
from knarr.dashboard.overview import Overview
from knarr.dashboard.problems import DIAGNOSIS_SECONDS, FINDINGS_PAGE, Problems, report_json
from knarr.dashboard.sources import OnDemandSource, PollingSource, SourceCache
from knarr.dashboard.summary import summary_cards
from knarr.dashboard.tables import BACKUP, PROBLEM, ExtraColumns, FilterAndSort, Key, Table, read_row
from knarr.dashboard.timeline import read_timeline
from knarr.dashboard.usage import METRICS, usage_columns
from knarr.diagnosis import Finding, diagnose
from knarr.diagnosis.custom import is_custom
from knarr.diagnosis.run import has_check
from knarr.logs.query import LogQuery

ROWS_MAX: Final = 500  # the most rows in one response
_REVISION_DIGITS_MAX: Final = 18
# How long the overview keeps collecting plot data after the user has switched to another page.
_OVERVIEW_IDLE_SECONDS: Final = 900.0
_USAGE_SECONDS: Final = 10.0
_BACKUPS_SECONDS: Final = 10.0
_STATUS_TIMEOUT_SECONDS: Final = 15.0

Query = Mapping[str, str]


def _namespace_param(query: Query) -> str:
    """The requested namespace, or "" for all namespaces."""
    return validate_path_segment("namespace", query["namespace"]) if query.get("namespace") else ""


def _int_param(query: Query, name: str, default: int, digits_max: int = 9) -> int:
    text = query.get(name, str(default))
    if not (text.isascii() and text.isdecimal() and len(text) <= digits_max):
        raise InputError(f"{name} must be a number that is not negative, not {text!r}")
    return int(text)


def _bool_param(query: Query, name: str) -> bool:
    return query.get(name) == "true"


def _findings_count(query: Query) -> int | None:
    return None if _bool_param(query, "all") else FINDINGS_PAGE


class Api:
    def __init__(self, http: HttpClient) -> None:
        self._http = http
        self._kinds = Kinds(http)
        self._sources = SourceCache()
        self._problems = Problems(http, self._sources)
        self.documents: dict[str, Callable[[Query], Awaitable[object]]] = {
            "cluster": self._cluster_info,
            "kinds": self._list_kinds,
            "overview": self._overview,
            "problems": self._list_problems,
            "table": self._table,
            "object": self._object,
            "why": self._diagnose_object,
            "timeline": self._timeline,
        }
        self.streams: dict[str, Callable[[Query], logs.Batches]] = {"logs": self._logs, "search": self._search}

    async def close(self) -> None:
        await self._sources.close()

    async def _cluster_info(self, query: Query) -> Object:
        """Check that the server responds, and return its address. The page shows a banner while this fails."""
        await self._http.request("GET", "/version", timeout_seconds=_STATUS_TIMEOUT_SECONDS)
        return {"server": self._http.connection.servers[0], "namespace": self._http.connection.namespace}

    async def _list_kinds(self, query: Query) -> list[Object]:
        return [
            {
                "id": each.resource.group_resource,
                "group": each.resource.group,
                "kind": each.resource.kind,
                "plural": each.resource.plural,
                "namespaced": each.resource.namespaced,
                "shortNames": each.short_names,
            }
            for each in await self._kinds.all()
        ]

    async def _overview(self, query: Query) -> Object:
        return (await self._sources.get("overview", lambda: Overview(self._http), _OVERVIEW_IDLE_SECONDS)).to_json()

    async def _list_problems(self, query: Query) -> Object:
        return await self._problems.to_json(_namespace_param(query), _findings_count(query))

    async def _diagnose_object(self, query: Query) -> Object:
        kind, namespace, name = await self._requested_object(query)
        fetch = partial(compute_in_threads, self._http, lambda http: diagnose(http, kind.resource, name, namespace))
        key = "why", kind.resource, namespace, name
        source = await self._sources.get(key, lambda: OnDemandSource(fetch, DIAGNOSIS_SECONDS), idle_seconds=10)
        source.demand()
        return source.to_json() | {"value": source.value and report_json(source.value, _findings_count(query))}

    async def _table(self, query: Query) -> Object:
        offset, count = _int_param(query, "offset", 0), min(_int_param(query, "count", ROWS_MAX), ROWS_MAX)
        ordering = FilterAndSort(
            tuple(query.get("filter", "").split()), query.get("sort", ""), _bool_param(query, "descending")
        )
        kind = await self._kinds.find(query.get("resource", ""))
        namespace = _namespace_param(query) if kind.resource.namespaced else ""
        selection = namespace, query.get("labels", ""), query.get("fields", "")
        table = await self._sources.get((kind.resource, *selection), lambda: Table(self._http, kind, *selection))
        metrics = METRICS.get(kind.resource.group_resource)
        usage = self._usage(metrics, namespace, query.get("labels", "")) if metrics else {}
        findings, gap = self._findings(kind.resource, namespace)
        reasons = {key: each.reason for key, each in findings.items()}
        backups = self._backups(kind.resource)
        extra = {name: cells for name, cells in ((BACKUP, backups.cells), (PROBLEM, reasons)) if cells}
        window = table.window(ordering, offset, count, {**extra, **usage})
        for row in window["rows"]:
            if (row["namespace"], row["name"]) in backups.faulty:
                row["tones"][BACKUP] = "bad"
            if finding := findings.get((row["namespace"], row["name"])):
                row["tones"][PROBLEM] = "bad" if finding.severity == "error" else "warning"
                row["problem"] = finding.message
        return window | {"unchecked": gap}

    def _usage(self, metrics: Resource, namespace: str, labels: str) -> ExtraColumns:
        fetch = partial(usage_columns, self._http, metrics, namespace, labels)
        source = self._sources.start(
            ("usage", metrics, namespace, labels), lambda: PollingSource(fetch, _USAGE_SECONDS)
        )
        return source.value or {}

    def _backups(self, resource: Resource) -> BackupColumn:
        column = None
        if resource.group_resource in BACKED_UP_KINDS:
            fetch = partial(read_backup_column, self._http, resource)
            column = self._sources.start(("backups", resource), lambda: PollingSource(fetch, _BACKUPS_SECONDS)).value
        return column or BackupColumn({}, set())

    def _findings(self, resource: Resource, namespace: str) -> tuple[dict[Key, Finding], str]:
        """The worst finding of each object, and a message if some findings may be missing."""
        # Skip namespaces, because every page lists them and that must not start a diagnosis. Skip pods, because their
        # cells already show their health.
        if resource.group_resource in ("namespaces", "pods") or not (has_check(resource) or is_custom(resource.group)):
            return {}, ""
        source = self._problems.diagnosis(namespace)
        if source.value is None:
            return {}, source.error.message if source.error else ""
        return findings_by_object(source.value, resource), next(iter(source.value.unchecked), "")

    async def _requested_object(self, query: Query) -> tuple[ServedResource, str, str]:
        kind = await self._kinds.find(query.get("resource", ""))
        namespace = validate_path_segment("namespace", query.get("namespace", "")) if kind.resource.namespaced else ""
        return kind, namespace, validate_path_segment("name", query.get("name", ""))

    async def _object(self, query: Query) -> Object:
        kind, namespace, name = await self._requested_object(query)
        item = await self._http.get(kind.resource, name, namespace)
        owners = await objects.list_owners(self._http, self._kinds, item)
        row = await read_row(self._http, kind.resource, namespace, name)
        related = await objects.read_related(self._http, kind.resource, namespace, name)
        if kind.resource.group_resource == "nodes":
            related = related | await read_requests(self._http, name)
        details = objects.object_details(kind.resource, item, _bool_param(query, "reveal"))
        cards = summary_cards(kind.resource, item, row, related)
        cards[1:1] = await read_backup_cards(self._http, kind.resource, item)  # after the details
        return details | {"owners": owners, "cards": cards}

    async def _timeline(self, query: Query) -> Object:
        """The timeline of one object if `resource` is given, and otherwise of one namespace or all namespaces."""
        filters: Filters = {
            "namespace": _namespace_param(query) or None,
            "include": "all" if _bool_param(query, "all") else "edits",
            "before": _int_param(query, "before", 0, _REVISION_DIGITS_MAX),
        }
        if query.get("resource"):
            kind, namespace, name = await self._requested_object(query)
            filters |= {"group": kind.resource.group, "resource": kind.resource.plural}
            filters |= {"namespace": namespace, "name": name}
        return await compute_in_threads(self._http, lambda http: read_timeline(http, filters))

    def _logs(self, query: Query) -> logs.Batches:
        return logs.container_logs(
            self._http,
            validate_path_segment("namespace", query.get("namespace", "")),
            validate_path_segment("name", query.get("name", "")),
            query.get("container", ""),
            previous=_bool_param(query, "previous"),
            follow=_bool_param(query, "follow"),
        )

    def _search(self, query: Query) -> logs.Batches:
        search = LogQuery(
            namespace=_namespace_param(query),
            label_selector=query.get("labels", ""),
            pod=query.get("pod", ""),
            container=query.get("container", ""),
            workload=query.get("workload", ""),
            node=query.get("node", ""),
            system=_bool_param(query, "system"),
            grep=query.get("grep", ""),
            since=to_unix_nanoseconds("since", query.get("since") or None),
            tail=logs.TAIL_LINES,
            follow=_bool_param(query, "follow"),
        )
        return logs.search_logs(self._http, search)
