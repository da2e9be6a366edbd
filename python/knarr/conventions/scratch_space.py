"""The names and paths where programs keep files that they can recreate: caches, logs and system files."""

import re
from typing import Final

SYSTEM_DIRECTORY: Final = re.compile(
    r"/(etc|run|dev|bin|sbin|lib|lib64|usr/(s?bin|lib\w*|include|share/(doc|man|locale|zoneinfo)|local/(s?bin|lib))"
    r"|var/(run|lock|lib/(apt|dpkg|rpm|dnf|yum|apk|ucf|systemd|nginx|php|clamav|logrotate)))"
)
_DISPOSABLE: Final = (
    r"\.?(te?mp|logs?|.*caches?_*|npm|pki|node_modules|site-packages|lost\+found|thumbs\.db)"
    r"|.*[._](log(\.\w+)*|pid|lock|tmp|pyc|history)"
)
DISPOSABLE_NAME: Final = re.compile(rf"(?i){_DISPOSABLE}|.*(health|heartbeat|alive|ready|geoip|geolite).*")
_SCRATCH_DIRECTORY: Final = re.compile(rf"(?i){_DISPOSABLE}|scratch|sockets?")


def is_scratch_path(path: str) -> bool:
    """Whether a path in a container is clearly not meant for data."""
    parts = path.split("/")
    if any(SYSTEM_DIRECTORY.fullmatch("/".join(parts[: length + 1])) for length in range(len(parts))):
        return True
    return any(map(_SCRATCH_DIRECTORY.fullmatch, parts))
