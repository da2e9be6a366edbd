"""Backs off repeated image pulls while a container with the pull policy `Always` cannot be created. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from .pull import BACKOFF_LAST, default_policy

DELAY_FIRST = 30.0


@dataclass(frozen=True)
class LastPull:
    """The last pull for a container that has not been created yet. Retries reuse the image for `delay` seconds."""

    image: str
    at: float
    delay: float

    def is_recent(self, container: Mapping[str, Any], now: float) -> bool:
        image = container.get("image", "")
        policy = container.get("imagePullPolicy") or default_policy(image)
        return policy == "Always" and image == self.image and now < self.at + self.delay


def after_pull(last: LastPull | None, container: Mapping[str, Any], now: float) -> LastPull:
    delay = DELAY_FIRST if last is None else min(2 * last.delay, BACKOFF_LAST)
    return LastPull(container.get("image", ""), now, delay)
