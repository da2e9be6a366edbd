"""Brings a live object to a wanted configuration, for `apply` and `diff`.

Source: kubectl `pkg/cmd/apply/patcher.go`.
"""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

from knarr.client.errors import Conflict
from knarr.codec import JsonError, json_loads
from knarr.kubectl.apply.create_patch import (
    conflicting_fields,
    three_way_merge_patch,
    three_way_strategic_patch,
    two_way_merge_patch,
    two_way_strategic_patch,
)
from knarr.kubectl.apply.patch_schema import Schema, UnknownField, find_schema
from knarr.kubectl.errors import CommandError
from knarr.kubectl.resource.local_patch import patch_locally
from knarr.kubectl.resource.mutation import last_applied, without_last_applied
from knarr.kubectl.session import Object, Place, Session

_RETRIES: Final = 5


@dataclass
class Patcher:
    """Patches one object to match a configuration."""

    session: Session
    place: Place
    wanted: Object  # the object's new configuration
    query: Mapping[str, str]  # the parameters of the request
    patch: Object = field(default_factory=dict)  # what was sent last; empty if nothing had to change
    overwrite: bool = True  # whether to overwrite fields that others have changed

    def send(self, live: Object, *, locked: bool = False, locally: bool = False) -> Object:
        """Send the patch and return the updated object. Conflicts are retried. Raises ApiError, CommandError.

        locked: fail instead of retrying if the object has changed since `live` was read.
        locally: only compute the result, and send nothing.
        """
        for attempt in range(_RETRIES + 1):
            if attempt:
                time.sleep(0 if attempt == 1 else 1)
                live = self.session.get(self.place.path())
            how, self.patch = three_way_patch(self.place, self.wanted, live)
            if not self.patch:
                return live
            if not self.overwrite:
                _check_conflicts(self.place, self.patch, live)
            if locally:
                return patch_locally(live, self.patch, how)
            if locked or not self.overwrite:
                version = live["metadata"]["resourceVersion"]
                self.patch["metadata"] = (self.patch.get("metadata") or {}) | {"resourceVersion": version}
            try:
                return self.session.patch(self.place.path(), how, self.patch, self.query)
            except Conflict:
                if locked or attempt == _RETRIES:
                    raise
        raise AssertionError("the last attempt returns or raises")


def _check_conflicts(place: Place, patch: Object, live: Object) -> None:
    """Raises CommandError if the patch changes a field that somebody has changed since the last apply."""
    _, theirs = two_way_patch(place, json_loads(last_applied(live) or "{}"), without_last_applied(live))
    resource = place.served.resource
    if fields := ", ".join(conflicting_fields(find_schema(resource.api_version, resource.kind), patch, theirs)):
        raise CommandError(f"--overwrite is false, and the patch conflicts with changes since the last apply: {fields}")


def three_way_patch(place: Place, wanted: Object, live: Object) -> tuple[str, Object]:
    """The patch that applies a configuration, and its type. Raises CommandError."""
    try:
        applied: Object = json_loads(last_applied(live) or "{}")
    except JsonError:
        raise CommandError("invalid JSON document") from None
    return _strategic_or_merge_patch(
        place,
        lambda known: three_way_strategic_patch(known, applied, wanted, live),
        lambda: three_way_merge_patch(applied, wanted, live),
    )


def two_way_patch(place: Place, old: Object, new: Object) -> tuple[str, Object]:
    """The patch between two states, and its type. Raises CommandError."""
    return _strategic_or_merge_patch(
        place, lambda known: two_way_strategic_patch(known, old, new), lambda: two_way_merge_patch(old, new)
    )


def _strategic_or_merge_patch(
    place: Place, by_schema: Callable[[Schema], Object], without_schema: Callable[[], Object]
) -> tuple[str, Object]:
    """Prefer a strategic patch. Fall back to a merge patch for custom kinds, and for fields that the schema lacks."""
    resource = place.served.resource
    known = find_schema(resource.api_version, resource.kind)
    if known is not None:
        try:
            return "strategic", by_schema(known)
        except UnknownField:
            pass
    return "merge", without_schema()
