"""The names and paths under which programs keep what they can make again: caches, logs and the system's files."""

from __future__ import annotations

import re
from typing import Final

SYSTEM_DIRECTORY: Final = re.compile(
    r"/(etc|run|dev|bin|sbin|lib|lib64|usr/(s?bin|lib\w*|include|share/(doc|man|locale|zoneinfo)|local/(s?bin|lib))"
    r"|var/(run|lock|lib/(apt|dpkg|rpm|dnf|yum|apk|ucf|systemd|nginx|php|clamav|logrotate)))"
)
DISPOSABLE_NAME: Final = re.compile(
    r"(?i)\.?(te?mp|logs?|.*caches?_*|npm|pki|node_modules|site-packages|lost\+found|thumbs\.db)"
    r"|.*[._](log(\.\w+)*|pid|lock|tmp|pyc|history)|.*(health|heartbeat|alive|ready|geoip|geolite).*"
)
_SCRATCH_NAMES: Final = ("scratch", "sockets")


def is_scratch_path(path: str) -> bool:
    """Whether a path in a container is plainly not meant for data."""
    parts = path.split("/")
    if any(SYSTEM_DIRECTORY.fullmatch("/".join(parts[: length + 1])) for length in range(len(parts))):
        return True
    return any(each in _SCRATCH_NAMES or DISPOSABLE_NAME.fullmatch(each) for each in parts)
