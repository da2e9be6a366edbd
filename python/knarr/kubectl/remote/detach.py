"""The keys that end `attach` and leave the container running. Their notation is Docker's."""

import string
from typing import Final

from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag

_DEFAULT: Final = "ctrl-p,ctrl-q"
DETACH_KEYS: Final = Flag("detach-keys", "The keys that end a session with a terminal.", _DEFAULT)
_CODES: Final = {f"ctrl-{key}": code for code, key in enumerate(f"@{string.ascii_lowercase}[\\]^_")} | {"DEL": 127}


class DetachFilter:
    """Finds the sequence of keys in what the user types. Raises CommandError for an unknown key."""

    def __init__(self, keys: str) -> None:
        self._sequence = bytes(map(_key_code, (keys or _DEFAULT).split(",")))
        self._pending = b""

    def feed(self, typed: bytes) -> tuple[bytes, bool]:
        """Return the bytes to forward, and whether to detach. A partial sequence is buffered until the next key."""
        data, found, _ = (self._pending + typed).partition(self._sequence)
        if found:
            return data, True
        begun = max(count for count in range(len(self._sequence)) if data.endswith(self._sequence[:count]))
        self._pending = self._sequence[:begun]
        return data.removesuffix(self._pending), False


def _key_code(key: str) -> int:
    if len(key.encode()) == 1:
        return ord(key)
    if key not in _CODES:
        raise CommandError(f"could not bind detach keys: Unknown character: '{key}'")
    return _CODES[key]
