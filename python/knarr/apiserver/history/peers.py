"""Asks other masters for pieces of their history, and to finish erasures."""

import json
from contextlib import closing
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

from knarr import _core
from knarr.apiserver.history.options import ERASURES_PATH, EXPORT_PATH
from knarr.kits import clock
from knarr.kits.objects import Object

SECONDS_MAX: Final = 120.0  # A piece has a few megabytes, and the link may be slow.
_ERROR_LENGTH_MAX: Final = 300
_CREDENTIALS: Final = ("ca.crt", "admin.crt", "admin.key")  # The same as for all requests between masters.


def fetch_piece(store: _core.Store, pki_dir: str, keep_seconds: int, address: str, missing: tuple[int, int]) -> bytes:
    """Fetch the oldest piece of a revision range from another master. Changes older than `keep_seconds` are omitted.

    Returns b"" if there is no such piece. Raises OSError, ValueError.
    """
    after, upto = missing
    since = max(0, int(clock.now().timestamp()) - keep_seconds)
    query = urlencode({"cluster": store.members()[0], "after": after, "upto": upto, "since": since})
    return _request(pki_dir, address, "GET", f"{EXPORT_PATH}?{query}")


def ask_to_finish_erasures(store: _core.Store, pki_dir: str, address: str) -> Object:
    """Wait until another master has carried out all erasures, and return its report. Raises OSError, ValueError."""
    query = urlencode({"cluster": store.members()[0]})
    return dict(json.loads(_request(pki_dir, address, "POST", f"{ERASURES_PATH}?{query}")))


def _request(pki_dir: str, address: str, method: str, path: str) -> bytes:
    ca, certificate, key = (Path(pki_dir, name).read_bytes() for name in _CREDENTIALS)
    transport = _core.Transport(
        [f"https://{address}"], fail=_failure, ca=ca, certificate=certificate, key=key, user_agent="knarr-history"
    )
    with closing(transport):
        body: bytes = transport.request(None, method, path, timeout=SECONDS_MAX, form="success")
    return body


def _failure(code: int, body: bytes, _retry_after: int | None) -> Exception:
    text = body[:_ERROR_LENGTH_MAX].decode(errors="replace").strip()
    return OSError(f"status {code}: {text}" if code else text)
