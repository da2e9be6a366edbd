"""Says which nodes have changed their zone, so that a large Service corrects only the endpoints on those nodes."""

from collections import deque
from itertools import islice
from typing import Annotated, Final

from knarr.controllers.runtime.cached import Tracker, core_lens
from knarr.controllers.runtime.declare import ObjectRow, Views

_CHANGES_MAX: Final = 10_000
"""A Service that has missed more changes is built again."""


class NodeZone(ObjectRow):
    zone: Annotated[str | None, "metadata.labels['topology.kubernetes.io/zone']"]


class ZoneChanges:
    """The latest nodes that got, changed or lost a zone. All Services share this log."""

    def __init__(self) -> None:
        self.count = 0  # All changes so far.
        self._latest: deque[str] = deque(maxlen=_CHANGES_MAX)
        self._names: dict[str, str] = {}  # The nodes with a zone, by uid.
        self._tracker = Tracker()

    def update(self, views: Views) -> None:
        changed, gone = self._tracker.changes(core_lens(views, NodeZone))
        names = [self._names.pop(uid) for uid in gone if uid in self._names]
        for node in changed:
            if self._names.pop(node.uid, None) or node.zone:
                names.append(node.name)
            if node.zone:
                self._names[node.uid] = node.name
        self._latest += names
        self.count += len(names)

    def since(self, count: int) -> set[str] | None:
        """The nodes that have changed after `count` changes; None if the log does not reach back that far."""
        missed = self.count - count
        return set(islice(reversed(self._latest), missed)) if missed <= len(self._latest) else None


def current_zone_changes(views: Views) -> ZoneChanges:
    changes: ZoneChanges = views.memory.pop("zones", None) or ZoneChanges()
    changes.update(views)
    views.memory["zones"] = changes
    return changes
