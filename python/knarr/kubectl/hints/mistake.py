"""A mistake in an object."""

from __future__ import annotations

from typing import NamedTuple

from knarr.files.documents import FieldPath


class Mistake(NamedTuple):
    path: FieldPath  # leads to the mistake, or to its nearest parent that is in the file
    cure: str
    field: str = ""  # the name to show, if it differs from the path
