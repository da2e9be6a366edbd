"""How a release fails."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

from knarr.kits.objects import Object

State = Literal["unchanged", "taken-back", "left"]


class Fault(Exception):
    """Something does not work after the first write. A step raises it, and the transaction goes back.

    message: a sentence that names the object.
    """

    def __init__(self, message: str, item: Object | None = None, hint: str = "") -> None:
        super().__init__(message)
        self.item = item
        self.hint = hint


class Superseded(Exception):
    """Another command has taken over the objects, so this one must write nothing more."""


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
