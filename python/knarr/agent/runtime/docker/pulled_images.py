"""Remembers which images knarr has pulled into Docker, because Docker does not tell them from others.

pulled.json       their ids. Only these images are removed when the disk is full
pulled-tags.json  the digest that the registry gave for each tag, with the image's id
"""

import json
from pathlib import Path

from knarr.kits.system.paths import write_atomic

from ..disk import read_state


class PulledImages:
    """The records in a directory. Changing them may raise OSError."""

    def __init__(self, folder: Path) -> None:
        self._ids_file = folder / "pulled.json"
        self._tags_file = folder / "pulled-tags.json"

    def ids(self) -> set[str]:
        return set(read_state(self._ids_file) or ())

    def digest_of(self, tag: str) -> str:
        return self._tags().get(tag, ["", ""])[0]

    def add(self, image_id: str) -> None:
        _write(self._ids_file, sorted({*self.ids(), image_id}))

    def set_digest(self, tag: str, digest: str, image_id: str) -> None:
        if (tags := self._tags()).get(tag) != [digest, image_id]:
            _write(self._tags_file, tags | {tag: [digest, image_id]})

    def remove(self, image_id: str) -> None:
        _write(self._ids_file, sorted(self.ids() - {image_id}))
        _write(self._tags_file, {tag: each for tag, each in self._tags().items() if each[1] != image_id})

    def _tags(self) -> dict[str, list[str]]:
        return dict(read_state(self._tags_file) or {})


def _write(path: Path, state: object) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomic(path, json.dumps(state).encode())
