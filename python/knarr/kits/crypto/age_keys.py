"""The text form of age's X25519 keys: Bech32 (BIP 173). Settings are validated without loading OpenSSL."""

from typing import Final

KEY_BYTES: Final = 32
_RECIPIENT: Final = "age"
_IDENTITY: Final = "age-secret-key-"
_ALPHABET: Final = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
_GENERATOR: Final = (0x3B6A57B2, 0x26508E6D, 0x1EA119FA, 0x3D4233DD, 0x2A1462B3)
_DIGITS: Final = 52  # A key has this many digits of five bits each; the last four bits are zero.


def format_recipient(key: bytes) -> str:
    return _encode_bech32(_RECIPIENT, key)


def format_identity(key: bytes) -> str:
    return _encode_bech32(_IDENTITY, key).upper()


def parse_recipient(text: str) -> bytes:
    """Parse a public key, `age1...`. Raises ValueError."""
    key = _decode_bech32(_RECIPIENT, text)
    if not any(key):
        raise ValueError("the key is zero")
    return key


def parse_identities(text: str) -> list[bytes]:
    """The private keys in a file from `age-keygen`. Raises ValueError with a line number, never the line's content."""
    keys = []
    for number, line in enumerate(map(str.strip, text.splitlines()), 1):
        try:
            keys += [_decode_bech32(_IDENTITY, line.lower())] if line and not line.startswith("#") else []
        except ValueError:
            raise ValueError(f"line {number}: expected a private key, AGE-SECRET-KEY-1...") from None
    if not keys:
        raise ValueError("line 1: expected a private key, AGE-SECRET-KEY-1...")
    return keys


def _encode_bech32(prefix: str, key: bytes) -> str:
    data = _base32_digits(int.from_bytes(key, "big") << 4, _DIGITS)
    checksum = 1
    for digit in [*(ord(c) >> 5 for c in prefix), 0, *(ord(c) & 31 for c in prefix), *data, *[0] * 6]:
        top, checksum = checksum >> 25, (checksum & 0x1FFFFFF) << 5 ^ digit
        for bit, term in enumerate(_GENERATOR):
            checksum ^= term if top >> bit & 1 else 0
    return f"{prefix}1" + "".join(_ALPHABET[digit] for digit in [*data, *_base32_digits(checksum ^ 1, 6)])


def _decode_bech32(prefix: str, text: str) -> bytes:
    number = 0
    for character in text.removeprefix(f"{prefix}1")[:_DIGITS]:
        number = number << 5 | _ALPHABET.index(character)
    key = (number >> 4).to_bytes(KEY_BYTES, "big")
    if _encode_bech32(prefix, key) != text:
        raise ValueError("wrong checksum")
    return key


def _base32_digits(number: int, count: int) -> list[int]:
    return [number >> 5 * place & 31 for place in reversed(range(count))]
