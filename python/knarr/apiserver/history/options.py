"""The settings of a master's history, and the paths of its routes."""

from dataclasses import dataclass
from typing import Final

PATH: Final = "/knarr/v1/history"
EXPORT_PATH: Final = f"{PATH}/pieces"
ERASURES_PATH: Final = f"{PATH}/erasures"
DETAILS_SECONDS: Final = 2 * 86400


@dataclass(frozen=True, slots=True)
class HistoryOptions:
    """Where a server records the changes of objects, and how many it keeps."""

    directory: str
    bytes_max: int = 1 << 30
    keep_seconds: int = 90 * 86400  # For edits and deletions. Other changes are kept for two days at most.
