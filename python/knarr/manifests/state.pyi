"""The file in which follower.py tells `knarr status` its outcome, as types. Import it under TYPE_CHECKING."""

from typing import NotRequired, TypedDict

class ManifestError(TypedDict):
    line: int  # 0 stands for the whole file.
    message: str
    deleted: NotRequired[bool]  # Only `knarr status` finds these errors.

class FileState(TypedDict):
    stamp: str
    digest: str
    objects: int
    applied: NotRequired[dict[str, tuple[int, str]]]  # The line and the title, by path in the API.
    errors: list[ManifestError]
