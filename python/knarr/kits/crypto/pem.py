"""PEM files and the key ids of tokens, for processes that should not load OpenSSL."""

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
_VERSION_TAG = 0xA0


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
            if len(data) == len(compact):  # Reject excess padding, which Python's decoder accepts.
                lines = b"".join(data[start : start + 64] + b"\n" for start in range(0, len(data), 64))
                found.append(b"-----BEGIN CERTIFICATE-----\n" + lines + b"-----END CERTIFICATE-----\n")
    return found


def key_id(public_key: str) -> str:
    """The `kid` of the tokens that a public key (one PEM block) verifies. Raises ValueError."""
    der = base64.b64decode("".join(public_key.strip().splitlines()[1:-1]))
    return base64.urlsafe_b64encode(hashlib.sha256(der).digest()).decode().rstrip("=")


def certificate_key_digest(bundle: str) -> str:
    """The SHA-256 of the first certificate's public key, in hexadecimal. Raises ValueError. Source: RFC 5280, 4.1."""
    try:
        der = base64.b64decode("".join(pem_blocks(bundle)[0].splitlines()[1:-1]))
        signed_part, _ = _der_content(der, 0)
        position, _ = _der_content(der, signed_part)
        # The version is optional. Then come the serial number, algorithm, issuer, validity and subject.
        for _ in range(6 if der[position] == _VERSION_TAG else 5):
            _, position = _der_content(der, position)
        _, end = _der_content(der, position)
    except IndexError:
        raise ValueError("not a certificate") from None
    return hashlib.sha256(der[position:end]).hexdigest()


def _der_content(der: bytes, position: int) -> tuple[int, int]:
    """Where the content of the element at `position` starts and ends. Raises IndexError."""
    start, length = position + 2, der[position + 1]
    if length > 0x80:  # The long form: this byte counts the bytes of the length.
        start += length - 0x80
        length = int.from_bytes(der[position + 2 : start])
    if start + length > len(der):
        raise IndexError(position)
    return start, start + length


def key_id_of_token(token: str) -> str:
    """The `kid` in the header of a JSON Web Token; "" for anything else."""
    try:
        header = json.loads(base64.urlsafe_b64decode(token.partition(".")[0] + "=="))
    except ValueError, RecursionError:
        return ""
    return str(header.get("kid", "")) if isinstance(header, dict) else ""


def key_id_of_secret(token: str | None) -> str:
    """The `kid` of a token in the `data` of a Secret."""
    return key_id_of_token(base64.b64decode(token or "").decode(errors="replace"))
