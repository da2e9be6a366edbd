"""Explains a log search that found nothing: what was searched, and whether a name in it is wrong."""

from dataclasses import replace
from datetime import UTC, datetime

from knarr.client import resources
from knarr.client.errors import ApiError, NotFound
from knarr.client.log_search import search
from knarr.client.protocol import Resource
from knarr.client.wire import finish, iterate_blocking
from knarr.kits.text.timestamps import format_time
from knarr.kubectl.session import Session
from knarr.kubectl.similar_objects import WORKLOADS, similar_object
from knarr.logs.query import LogQuery


def describe_search(query: LogQuery) -> str:
    """A phrase such as `pod web in namespace shop, matching "timeout"`."""
    since, until = (
        each and format_time(datetime.fromtimestamp(each // 10**9, UTC)) for each in (query.since, query.until)
    )
    if query.system:
        subject = f"knarr's {query.component or 'own logs'}"
    else:
        pods = f"pod {query.pod}" if query.pod else query.workload.lower() or "all pods"
        subject = f"{pods} in {f'namespace {query.namespace}' if query.namespace else 'all namespaces'}"
    filters = {
        "container": query.container,
        "labels": query.label_selector,
        "on node": query.node,
        "matching": query.grep and f'"{query.grep}"',
        "where": " and ".join(query.where),
        "since": since,
        "until": until,
    }
    return ", ".join([subject, *(f"{name} {value}" for name, value in filters.items() if value)])


def find_wrong_name(session: Session, query: LogQuery, resource: Resource | None) -> str:
    """Return a message if the query's namespace or object does not exist and has no stored logs. Otherwise ""."""
    namespace, name = query.namespace, query.pod or query.workload.partition("/")[2]
    whole = LogQuery(namespace=namespace, pod=query.pod, workload=query.workload, limit=1)
    if namespace and _is_missing(session, resources.NAMESPACES, "", namespace):
        problem = f"namespace {namespace} does not exist"
        near = similar_object(session.http, [resources.NAMESPACES], "", namespace).replace("namespace/", "-n ")
    elif resource and (not namespace or _is_missing(session, resource, namespace, name)):
        problem = f"there is no {resource.kind.lower()} {name}"
        near = similar_object(session.http, dict.fromkeys((resource, *WORKLOADS)), namespace, name)
        if not namespace and near in ("", f"{resource.kind.lower()}/{name}"):
            return ""
    else:
        return ""
    # Search again without the filters, because a deleted object may still have stored logs that the filters excluded.
    if replace(query, limit=1) != whole:
        results = list(iterate_blocking(search(session.http, whole)))
        if any(isinstance(each, list) for each in results):
            return ""
    return problem + (f"; did you mean {near}?" if near else "")


def _is_missing(session: Session, resource: Resource, namespace: str, name: str) -> bool:
    try:
        finish(session.http.request("GET", resource.path(namespace, name)))
    except ApiError as error:
        return isinstance(error, NotFound)
    return False
