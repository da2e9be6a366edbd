"""Watches that outlast one request: the changes of a collection, and the states of one object."""

import math
import time
from collections.abc import AsyncGenerator
from functools import partial

from knarr.client.errors import ApiError, ConnectionFailed, Expired, NotFound
from knarr.client.http import HttpClient
from knarr.client.outages import Outage, is_outage, retry_read
from knarr.client.protocol import Object, Resource, WatchEvent


async def watch_changes(
    http: HttpClient,
    resource: Resource,
    namespace: str,
    revision: str,
    *,
    labels: str = "",
    fields: str = "",
    deadline: float = math.inf,
) -> AsyncGenerator[WatchEvent]:
    """Yield every change after `revision`, until `deadline` on the monotonic clock.

    If `revision` is "", the existing objects come first. The watch is resumed after an outage.
    Raises ApiError; Expired if the server no longer has the changes.
    """
    outage = Outage(http.wire, deadline)
    while (left := deadline - time.monotonic()) > 0:
        try:
            async for event in http.watch(
                resource,
                namespace,
                resource_version=revision,
                label_selector=labels,
                field_selector=fields,
                timeout_seconds=None if math.isinf(left) else left,
                on_open=outage.note_open,
            ):
                outage.note_progress()
                revision = event.object["metadata"]["resourceVersion"]
                if event.type != "BOOKMARK":
                    yield event
        except Expired as error:
            message = f"changes of {resource.plural} since {revision} are no longer available"
            raise Expired(error.code, error.reason, message, error.details) from None
        except ApiError as error:
            if not is_outage(error):
                raise
            if time.monotonic() < deadline:
                await outage.pause(error)
            if time.monotonic() >= deadline and not isinstance(error, ConnectionFailed):
                raise  # The server's message says more than a timeout would.


async def watch_object(
    http: HttpClient, resource: Resource, namespace: str, name: str, seconds: float = math.inf
) -> AsyncGenerator[Object | None]:
    """Yield an object as it is now, and after each change; None while it does not exist. Raises ApiError."""
    deadline, fields = time.monotonic() + seconds, f"metadata.name={name}"
    current: Object | None
    try:
        current = await retry_read(http.wire, partial(http.get, resource, name, namespace), deadline)
        revision = current["metadata"]["resourceVersion"]
    except NotFound:
        current, revision = None, ""
    yield current
    while True:
        try:
            async for event in watch_changes(http, resource, namespace, revision, fields=fields, deadline=deadline):
                current = None if event.type == "DELETED" else event.object
                yield current
            return
        except Expired:  # The object's revision is too old to watch from, so list to get a recent one.
            listed = await retry_read(
                http.wire, partial(http.list, resource, namespace, field_selector=fields), deadline
            )
        revision, before = listed["metadata"]["resourceVersion"], current
        current = next(iter(listed.get("items") or ()), None)
        if current is not None:
            current.update(apiVersion=resource.api_version, kind=resource.kind)
        if before is not None and (current is None or current["metadata"].get("uid") != before["metadata"].get("uid")):
            yield None
        if current is not None and current != before:
            yield current
