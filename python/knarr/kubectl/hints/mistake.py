"""A mistake in an object."""

from typing import NamedTuple

from knarr.files.documents import FieldPath


class Mistake(NamedTuple):
    path: FieldPath  # the path of the wrong field, or of its nearest ancestor if the field is not in the file
    cure: str
    field: str = ""  # the name to show, if it differs from the path
