"""Conflicts between this node's built-in parts and add-ons that replace them. `knarr status` reads them in the Node."""

import json
from collections.abc import Callable, Mapping
from typing import Any, Final

KEY: Final = "knarr.dev/conflicts"
"""An annotation with a message for each part, as JSON. A label of this name lets a list select these Nodes."""


class Conflicts:
    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._messages: dict[str, str] = {}

    def report(self, part: str, message: str) -> None:
        """Record that something else replaces an enabled built-in part. An empty message clears the conflict."""
        if self._messages.get(part, "") != message:
            self._messages = {name: text for name, text in (self._messages | {part: message}).items() if text}
            self._on_change()

    def metadata_patch(self, metadata: Mapping[str, Any]) -> dict[str, Any]:
        """The changes that the Node's metadata needs."""
        text = json.dumps(self._messages, sort_keys=True) if self._messages else None
        wanted = {"annotations": text, "labels": text and "true"}
        return {field: {KEY: value} for field, value in wanted.items() if (metadata.get(field) or {}).get(KEY) != value}
