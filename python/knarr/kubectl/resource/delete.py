"""Deletes objects, and waits until they are gone.

Source: kubectl `pkg/cmd/delete/delete.go` and `pkg/cmd/wait/delete.go`.
"""

import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final

from knarr.client.errors import ApiError, Forbidden
from knarr.kits.text.printing import escape_line
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.printers.output import DRY_RUN_SUFFIXES, dry_run_mode
from knarr.kubectl.resource.builder import Item, fetch_items, find_targets
from knarr.kubectl.resource.data_at_stake import confirm_loss_of_data
from knarr.kubectl.resource.mutation import require_name, with_source
from knarr.kubectl.resource.watch import FOREVER_SECONDS, seconds_left, wait_until_gone
from knarr.kubectl.session import Object, Place, Session

CASCADE: Final = Flag(
    "cascade",
    "What happens to dependent objects: background (deleted later), foreground (deleted first), orphan (kept).",
    "background",
    bare="background",
)
DELETE_FLAGS: Final = (
    CASCADE,
    Flag("grace-period", "How many seconds a pod has to stop. Negative: as the pod says.", -1),
    Flag("timeout", "How long to wait until the objects are gone. 0: as long as it takes.", 0.0),
)

_POLICIES: Final = {"background": "Background", "foreground": "Foreground", "orphan": "Orphan"}


@dataclass(frozen=True, slots=True)
class DeleteOptions:
    propagation: str = "Background"
    grace: int = -1  # seconds; negative: the object's default
    dry: str = "none"  # none, client or server
    short: bool = False  # print only names

    @classmethod
    def of(cls, session: Session, flags: Flags, grace: int | None = None) -> DeleteOptions:
        dry = dry_run_mode(flags)
        short = flags.output == "name"
        return cls(parse_cascade(session, flags.cascade), flags.grace_period if grace is None else grace, dry, short)

    def body(self) -> Object:
        options: Object = {"propagationPolicy": self.propagation}
        options |= {"gracePeriodSeconds": self.grace} if self.grace >= 0 else {}
        return options | ({"dryRun": ["All"]} if self.dry == "server" else {})


def parse_cascade(session: Session, text: str) -> str:
    """The policy for a value of --cascade. Raises CommandError."""
    if text in ("true", "false"):
        instead = "background" if text == "true" else "orphan"
        hint = f"is deprecated (boolean value) and can be replaced with --cascade={instead}."
        session.warn(f"warning: --cascade={text} {hint}")
        return _POLICIES[instead]
    if text not in _POLICIES:
        raise CommandError(f'invalid cascade value ({text}). Must be "background", "foreground", or "orphan"')
    return _POLICIES[text]


def deletion_targets(session: Session, line: Line, errors: list[Exception]) -> Iterator[tuple[Place, str]]:
    """Yield the place and source file of each object to delete. Objects that are named directly are not fetched."""
    for target in find_targets(session, line, errors=errors):
        if isinstance(target, Item):
            yield target.place, target.source
        elif target.name:
            yield target, ""
        else:
            try:
                yield from ((item.place, "") for item in fetch_items(session, target, line.flags))
            except ApiError as error:
                errors.append(error)


def delete_objects(
    session: Session, places: Iterable[tuple[Place, str]], how: DeleteOptions, errors: list[Exception]
) -> list[tuple[Place, str]]:
    """Delete objects and report each deletion. Failures are appended to `errors`. Returns each object's place and uid,
    which is "" if unknown."""
    found = []
    places = list(places)
    confirm_deletion(session, [place for place, _ in places], how)
    for place, source in places:
        uid = ""
        try:
            if how.dry != "client":
                uid = delete_object(session, place, how)
            session.say(escape_line(deleted_message(place, how)))
        except (ApiError, CommandError) as error:
            errors.append(with_source(error, "deleting", source))
        found.append((place, uid))
    return found


def confirm_deletion(session: Session, places: Iterable[Place], how: DeleteOptions) -> None:
    """Ask the user to confirm if data would be lost for good. Raises CommandError if the user declines."""
    if how.dry == "none":
        confirm_loss_of_data(session, places)


def delete_object(session: Session, place: Place, how: DeleteOptions) -> str:
    """Delete one object. Returns its uid, or "". Raises ApiError, CommandError."""
    require_name(place)
    response = session.ask("DELETE", place.path(), body=how.body())
    identity = response.get("details" if response.get("kind") == "Status" else "metadata") or {}
    uid: str = identity.get("uid", "")
    return uid


def deleted_message(place: Place, how: DeleteOptions) -> str:
    if how.short:
        return str(place)
    operation = "force deleted" if how.grace == 0 else "deleted"
    if place.served.resource.namespaced:
        operation += f" from {place.namespace} namespace"
    operation += DRY_RUN_SUFFIXES[how.dry]
    return f'{str(place).partition("/")[0]} "{place.name}" {operation}'


def wait_for_deletions(session: Session, deleted: Iterable[tuple[Place, str]], seconds: float) -> None:
    """Wait until the objects are gone. A timeout of 0 means no limit. Raises CommandError, ApiError."""
    end = time.monotonic() + (seconds or FOREVER_SECONDS)
    try:
        for place, uid in deleted:
            if not wait_until_gone(session, place, uid, seconds_left(end)):
                what = f"{place.served.resource.plural}/{place.name}"
                raise CommandError(f"timed out waiting for the condition on {what}")
    except Forbidden:  # a user may be allowed to delete, but not to read
        return
    except ApiError as error:
        if error.code != HTTPStatus.METHOD_NOT_ALLOWED:
            raise
