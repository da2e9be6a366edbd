"""Runs Docker's pulls, and follows their progress."""

import base64
import json
import re
from collections.abc import Mapping

from .. import RuntimeCallError
from ..pull_watch import Progress, watch_pull
from .engine import Engine, raise_reported_error

HINTS = {
    r"failed to fetch \w+ token.*unknown authority": "add the registry's CA to the host's trust store",
    "HTTP response to HTTPS client": "add the registry to insecure-registries in /etc/docker/daemon.json",
}
DOWNLOADING = ("Pulling fs layer", "Waiting", "Downloading", "Retrying")
"""The prefixes of a layer's status until it is downloaded."""


class Pulls:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._change_count = 0  # counts the changes of all pulls

    async def run(self, reference: str, auth: Mapping[str, str] | None) -> str:
        """Pull an image, and return the digest that the registry has sent for it."""
        login = base64.urlsafe_b64encode(json.dumps(dict(auth or {})).encode()).decode()
        query, headers = {"fromImage": reference}, {"X-Registry-Auth": login}
        layers: dict[str, tuple[str, object]] = {}  # the status and the byte count by id
        change_count, digest = 0, ""

        async def pull() -> None:
            nonlocal change_count, digest
            async for line in self._engine.lines("POST", "/images/create", query, None, headers):
                raise_reported_error(line)
                state = line.get("status") or "", (line.get("progressDetail") or {}).get("current")
                if state[0].startswith("Digest: "):
                    digest = state[0].removeprefix("Digest: ")
                # With the containerd image store, Docker repeats a line while nothing happens.
                if "progressDetail" in line and layers.get(line.get("id")) != state:
                    layers[line.get("id")] = state
                    change_count += 1
                    self._change_count += 1

        async def read_progress() -> Progress:
            statuses = [status for status, _ in layers.values()]
            is_downloaded = bool(statuses) and not any(status.startswith(DOWNLOADING) for status in statuses)
            return Progress(change_count, self._change_count - change_count, is_downloaded or "Extracting" in statuses)

        try:
            await watch_pull(pull(), read_progress, self._engine.path)
        except RuntimeCallError as error:
            for pattern, hint in HINTS.items():
                if re.search(pattern, str(error)):
                    raise RuntimeCallError(f"{error} (hint: {hint}, and restart Docker)") from None
            raise
        return digest
