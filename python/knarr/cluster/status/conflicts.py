"""For `knarr status`: the built-in parts that are on, although a replacement does their work."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from knarr.cluster.config import Config

FINDERS: Final[dict[str, Callable[[Config], str]]] = {
    # Each describes the part's replacement, or returns "". It runs on masters, and only while the part is on.
}
