"""The pages /statusz and /flagz: text for people, or an object of config.k8s.io for a client that asks for it."""

import time
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import NamedTuple

from knarr.kits.api_level import API_LEVEL, KUBERNETES
from knarr.kits.objects import Object
from knarr.kits.text.timestamps import format_time

_GROUP = "config.k8s.io"
_VERSIONS = ("v1beta1", "v1alpha1")
_WARNING = (
    "Warning: This endpoint is not meant to be machine parseable, has no formatting compatibility guarantees and is "
    "for debugging purposes only."
)


class Page(NamedTuple):
    kind: str
    fields: Object
    lines: Mapping[str, str]

    def render(self, component: str, accept: str) -> tuple[str, str | Object] | None:
        """Render the page in the first supported media type of an Accept header.

        Returns the media type and the body, as text or as an object. Returns None if no type is supported.
        """
        for clause in accept.split(","):
            media_type, *parameters = (part.strip() for part in clause.split(";"))
            given = dict(each.split("=", 1) for each in parameters if "=" in each)
            if media_type in ("text/plain", "text/*", "*/*", ""):
                body = "".join(f"{name}: {value}\n" for name, value in self.lines.items())
                return "text/plain; charset=utf-8", f"\n{component} {self.kind.lower()}\n{_WARNING}\n\n{body}"
            is_known = (given.get("g"), given.get("as")) == (_GROUP, self.kind) and given.get("v") in _VERSIONS
            if is_known and media_type in ("application/json", "application/yaml"):
                head = {"kind": self.kind, "apiVersion": f"{_GROUP}/{given['v']}", "metadata": {"name": component}}
                return media_type, head | self.fields
        return None


def statusz(started_at: float, paths: Iterable[str]) -> Page:
    """Build /statusz. `started_at` is in seconds since the epoch. `paths` are the component's other pages."""
    started, seconds = format_time(datetime.fromtimestamp(started_at, UTC)), max(0, int(time.time() - started_at))
    listed = sorted(paths)
    versions = {"goVersion": "", "binaryVersion": KUBERNETES, "emulationVersion": API_LEVEL}
    lines = {
        "Started": started,
        "Up": f"{seconds // 3600} hr {seconds // 60 % 60:02} min {seconds % 60:02} sec",
        "Binary version": KUBERNETES,
        "Emulation version": API_LEVEL,
        "Paths": " ".join(listed),
    }
    return Page("Statusz", {"startTime": started, "uptimeSeconds": seconds, **versions, "paths": listed}, lines)


def flagz(flags: Mapping[str, str]) -> Page:
    ordered = dict(sorted(flags.items()))
    return Page("Flagz", {"flags": ordered}, ordered)
