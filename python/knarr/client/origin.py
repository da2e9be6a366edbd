"""Tells apart the people who share a kubeconfig. knarr's commands put a mark of their origin into the User-Agent.

The mark prevents mistakes, but proves nothing. It has checksums instead of names, because every server sees it.
"""

import os
import re
import sys
import zlib
from typing import Final, NamedTuple

_MARK: Final = re.compile(r" origin/([0-9a-f]{8})\.([0-9a-f]{8})$")


class Origin(NamedTuple):
    login: str  # The host and the user's account on it. Under sudo, the account is the one that ran sudo.
    terminal: str

    def __str__(self) -> str:
        return f"origin/{self.login}.{self.terminal}"


def own_origin() -> Origin:
    if sys.platform == "win32":
        return Origin(_checksum(os.environ.get("COMPUTERNAME", ""), os.environ.get("USERNAME", "")), _checksum())
    account = os.environ.get("SUDO_UID") or str(os.getuid())
    return Origin(_checksum(os.uname().nodename, account), _checksum(str(os.getsid(0))))


def origin_of(user_agent: str) -> Origin | None:
    match = _MARK.search(user_agent)
    return Origin(*match.groups()) if match else None


def _checksum(*texts: str) -> str:
    return f"{zlib.crc32(os.fsencode('/'.join(texts))):08x}"
