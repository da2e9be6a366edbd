"""How a release fails."""

from collections.abc import Sequence
from typing import Any, Final, Literal

from knarr.kits.objects import Object
lazy from knarr.planning.report import Unknown

#: The exit code for the verdict "cannot tell", the same as in `knarr plan`.
CANNOT_TELL_CODE: Final = 3

State = Literal["unchanged", "taken-back", "left"]


class Fault(Exception):
    """Something does not work after the first write. A step raises this error, and the release is rolled back.

    message: a sentence that names the object.
    """

    def __init__(self, message: str, item: Object | None = None, hint: str = "") -> None:
        super().__init__(message)
        self.item = item
        self.hint = hint


class Superseded(Exception):
    """Another command has taken over the objects, so this command must write nothing more."""


class ReleaseFailed(Exception):
    """A release was refused, or did not work. `str()` gives the whole report.

    state: `unchanged` if nothing was written, `taken-back` if the earlier version works again, and otherwise `left`.
    entry: the release's id in the history, for `undo`; empty if it has none.
    details: what `knarr why` said before anything was taken back.
    """

    def __init__(
        self, message: str, hint: str = "", state: State = "unchanged", entry: str = "", details: Sequence[str] = ()
    ) -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint
        self.state = state
        self.entry = entry
        self.details = tuple(details)

    def __str__(self) -> str:
        return "\n\n".join([self.message + (f"\nhint: {self.hint}" if self.hint else ""), *self.details])


class ReleaseUnverified(Exception):
    """A release is in place and nothing has failed, but a part of the release could not be verified.

    unknowns: the parts that could not be verified. Each has a `message`, and a `type` that `accept` takes.
    entry: the release's id in the history, for `undo`; empty if it has changed nothing.
    objects: the release's objects, as they were written.
    """

    def __init__(self, unknowns: Sequence[Unknown], entry: str = "", objects: Sequence[Any] = ()) -> None:
        super().__init__(unknowns, entry)
        self.unknowns = tuple(unknowns)
        self.entry = entry
        self.objects = list(objects)

    def __str__(self) -> str:
        types = ",".join(sorted({each.type for each in self.unknowns}))
        lines = [f"cannot tell ({each.type}): {each.message}" for each in self.unknowns]
        back = f"; `knarr undo {self.entry}` takes it back" if self.entry else ""
        hint = f"hint: check it yourself{back}. With --accept {types}, this does not count"
        return "\n".join([*lines, "The release is in place, but it is not known to work.", hint])
