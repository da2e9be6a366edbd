"""Reads a workload's sources (its ConfigMaps and Secrets) from the server.

The views hold only each source's revision, which shows when the source must be read again.
"""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Final, NamedTuple
from urllib.parse import quote

from knarr.client.errors import ApiError, NotFound
from knarr.client.resources import CONFIG_MAPS, SECRETS
from knarr.controllers.runtime.declare import ObjectRow, Question, Views
from knarr.conventions.config_sources import Source, Use, content_digest

_READS_MAX: Final = 16  # the most reads per reconcile, because each response may have a megabyte


class ConfigMap(ObjectRow): ...


class Secret(ObjectRow): ...


_KINDS: Final = {"ConfigMap": (CONFIG_MAPS, ConfigMap), "Secret": (SECRETS, Secret)}


class Reading(NamedTuple):
    revision: int  # 0 if the object does not exist
    digest: str


@dataclass(slots=True)
class Tracked:
    """What the controller remembers of one template. If this is lost, the sources are read again."""

    template: str  # the digest of the pod template
    uses: dict[Source, Use]
    readings: dict[Source, Reading] = field(default_factory=dict)
    # While a restart is due: the digests that were seen last, and the times of the first and the last change.
    pending: tuple[list[str], datetime, datetime] | None = None


def outdated_sources(views: Views, namespace: str, tracked: Tracked) -> list[Source]:
    """The sources that have been written since they were read."""
    outdated = []
    for source in tracked.uses:
        row = views[_KINDS[source.kind][1]].get(namespace, source.name)
        reading = tracked.readings.get(source)
        if reading is None or reading.revision != (row.revision if row else 0):
            outdated.append(source)
    return outdated


def read_sources(views: Views, namespace: str, tracked: Tracked) -> bool:
    """Read the outdated sources. Returns False if some are left for the next reconcile. Raises ApiError."""
    outdated = outdated_sources(views, namespace, tracked)
    batch = outdated[:_READS_MAX]
    # Skip invalid names: no such object can exist, and the request's path would lead elsewhere.
    asked = [source for source in batch if source.name.strip(".") and quote(source.name, safe="") == source.name]
    questions = [Question(_KINDS[source.kind][0].path(namespace, source.name)) for source in asked]
    responses = dict(zip(asked, views.ask(*questions), strict=True))
    for source in batch:
        response = responses.get(source)
        if response is None or isinstance(response, NotFound):
            tracked.readings[source] = Reading(0, content_digest(tracked.uses[source], None))
        elif isinstance(response, ApiError):
            raise response
        else:
            revision = int(response["metadata"]["resourceVersion"])
            tracked.readings[source] = Reading(revision, content_digest(tracked.uses[source], response))
    return len(batch) == len(outdated)
