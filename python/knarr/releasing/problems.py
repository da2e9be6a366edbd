"""What the checks of a release return, and the clock that they wait on."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from knarr.kits.objects import Object


class Problem(NamedTuple):
    """item: the object that has it. text: a clause that names what does not work."""

    item: Object
    text: str
    hint: str = ""


@dataclass(frozen=True, slots=True)
class Clock:
    now: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
