"""PEM files and the key ids of tokens, for processes that should not load OpenSSL."""

from __future__ import annotations

import base64
import hashlib
import json
import re

_BLOCK = re.compile(r"-----BEGIN [A-Z ]+-----.*?-----END [A-Z ]+-----", re.DOTALL)


def pem_blocks(text: str) -> list[str]:
    """The certificates or keys in a text, each with its final newline."""
    return [f"{block}\n" for block in _BLOCK.findall(text)]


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
