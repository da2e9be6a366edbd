"""PEM files and the key ids of tokens, for processes that should not load OpenSSL."""

from __future__ import annotations

import base64
import hashlib
import json
import re
from contextlib import suppress

_BLOCK = re.compile(r"-----BEGIN [A-Z ]+-----.*?-----END [A-Z ]+-----", re.DOTALL)
# No match can extend over a second BEGIN line, so a search takes linear time.
_CERTIFICATE = re.compile(
    r"^-----BEGIN CERTIFICATE-----[ \t]*+\r?\n(?:[^\n:]*+:.*+\n)*+([A-Za-z0-9+/= \t\r\n]*+)"
    r"^-----END CERTIFICATE-----[ \t]*+\r?$",
    re.MULTILINE,
)


def pem_blocks(text: str) -> list[str]:
    """The certificates or keys in a text, each with its final newline."""
    return [f"{block}\n" for block in _BLOCK.findall(text)]


def normalized_certificates(text: str) -> list[bytes]:
    """The certificates in an untrusted text, without comments or headers, in lines of 64 characters."""
    found = []
    for body in _CERTIFICATE.findall(text):
        with suppress(ValueError):  # Validation treats a block with invalid base64 as a comment.
            compact = "".join(body.split())
            data = base64.b64encode(base64.b64decode(compact, validate=True))
            if len(data) == len(compact):  # Python accepts excess padding.
                lines = b"".join(data[start : start + 64] + b"\n" for start in range(0, len(data), 64))
                found.append(b"-----BEGIN CERTIFICATE-----\n" + lines + b"-----END CERTIFICATE-----\n")
    return found


def key_id(public_key: str) -> str:
    """The `kid` of the tokens that a public key (one PEM block) verifies. Raises ValueError."""
    der = base64.b64decode("".join(public_key.strip().splitlines()[1:-1]))
    return base64.urlsafe_b64encode(hashlib.sha256(der).digest()).decode().rstrip("=")


def key_id_of_token(token: str) -> str:
    """The `kid` in the header of a JSON Web Token; "" for anything else."""
    try:
        header = json.loads(base64.urlsafe_b64decode(token.partition(".")[0] + "=="))
    except (ValueError, RecursionError):
        return ""
    return str(header.get("kid", "")) if isinstance(header, dict) else ""


def key_id_of_secret(token: str | None) -> str:
    """The `kid` of a token in the `data` of a Secret."""
    return key_id_of_token(base64.b64decode(token or "").decode(errors="replace"))
