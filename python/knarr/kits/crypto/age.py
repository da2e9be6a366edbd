"""Files in the format of age (age-encryption.org/v1) with X25519 keys, which the program `age` also reads and writes.

A random file key encrypts the content in chunks. The header holds a MAC, and a copy of the file key for each recipient
(a public key). The format does not say who wrote a file: anybody who knows a recipient can encrypt to it.
"""

import base64
import hmac
import io
import os
import re
from collections.abc import Iterator, Sequence
from typing import IO, Any, Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from knarr.kits.crypto.age_keys import KEY_BYTES

MAGIC: Final = b"age-encryption.org/v1\n"
CHUNK_BYTES: Final = 64 << 10
_TAG_BYTES: Final = 16
_FILE_KEY_BYTES: Final = 16
_HEADER_BYTES_MAX: Final = 1 << 20
_STANZA: Final = rb"->((?: [!-~]+)+)\n((?:[A-Za-z0-9+/]{64}\n)*[A-Za-z0-9+/]{0,63})\n"
_HEADER: Final = re.escape(MAGIC) + rb"(?:%s)+--- [A-Za-z0-9+/]{43}\n" % _STANZA


class DamagedFile(ValueError):
    """The file is incomplete or was changed."""


class NoMatchingKey(ValueError):
    """The file was encrypted for other keys."""


def new_identity() -> bytes:
    """Generate a private key."""
    return os.urandom(KEY_BYTES)


def recipient_of(identity: bytes) -> bytes:
    """The public key of an identity."""
    return X25519PrivateKey.from_private_bytes(identity).public_key().public_bytes_raw()


class Writer(io.RawIOBase):
    """Encrypts what is written to it. The file is complete only after `finish`. Raises ValueError if a recipient is
    not a usable key."""

    def __init__(self, file: IO[bytes], recipients: Sequence[bytes]) -> None:
        file_key, nonce = os.urandom(_FILE_KEY_BYTES), os.urandom(16)
        header = MAGIC
        for recipient in recipients:
            ephemeral = new_identity()
            share = recipient_of(ephemeral)
            wrapped = _wrapping_cipher(ephemeral, recipient, share + recipient).encrypt(bytes(12), file_key, None)
            header += b"-> X25519 %s\n%s\n" % (_encode_base64(share), _encode_base64(wrapped))
        header += b"---"
        file.write(b"%s %s\n%s" % (header, _encode_base64(_mac(file_key, header)), nonce))
        self._file, self._cipher = file, ChaCha20Poly1305(_derive_key(file_key, nonce, b"payload"))
        self._pending, self._count = bytearray(), 0

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        self._pending += data
        while len(self._pending) > CHUNK_BYTES:  # hold back an exactly full chunk, because it may be the last one
            self._write_chunk(last=False)
        return len(data)

    def finish(self) -> None:
        self._write_chunk(last=True)

    def _write_chunk(self, *, last: bool) -> None:
        self._file.write(self._cipher.encrypt(_nonce(self._count, last), self._pending[:CHUNK_BYTES], None))
        del self._pending[:CHUNK_BYTES]
        self._count += 1


class Reader(io.RawIOBase):
    """Decrypts a buffered file. Raises NoMatchingKey, and any read may raise DamagedFile. The file is known to be
    complete only after it was read to the end."""

    def __init__(self, file: IO[bytes], identities: Sequence[bytes]) -> None:
        self._chunks = _decrypt_chunks(file, _unwrap_file_key(file, identities))
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._rest = self._rest or memoryview(next(self._chunks, b""))
        count = min(len(buffer), len(self._rest))
        buffer[:count], self._rest = self._rest[:count], self._rest[count:]
        return count


def _unwrap_file_key(file: IO[bytes], identities: Sequence[bytes]) -> bytes:
    header, line = bytearray(), b""
    while not line.startswith(b"---") and (line := file.readline(_HEADER_BYTES_MAX - len(header))):
        header += line
    if not re.fullmatch(_HEADER, header):
        raise DamagedFile("the header is invalid")
    for arguments, body in re.findall(_STANZA, header):
        kind, *shares = arguments.split()
        if kind != b"X25519":
            continue
        if [len(each) for each in (*shares, body)] != [43, 43]:
            raise DamagedFile("the header is invalid")
        share, wrapped = _decode_base64(shares[0]), _decode_base64(body)
        for identity in identities:
            try:
                cipher = _wrapping_cipher(identity, share, share + recipient_of(identity))
                key = cipher.decrypt(bytes(12), wrapped, None)
            except InvalidTag:
                continue
            except ValueError:
                raise DamagedFile("the header has an invalid key") from None
            if not hmac.compare_digest(_mac(key, bytes(header[: -len(line)]) + b"---"), _decode_base64(line[4:-1])):
                raise DamagedFile("the header was changed")
            return key
    raise NoMatchingKey


def _decrypt_chunks(file: IO[bytes], file_key: bytes) -> Iterator[bytes]:
    cipher = ChaCha20Poly1305(_derive_key(file_key, file.read(16), b"payload"))
    following, count = file.read(CHUNK_BYTES + _TAG_BYTES), 0
    while True:
        chunk, following = following, file.read(CHUNK_BYTES + _TAG_BYTES)
        try:
            plain = cipher.decrypt(_nonce(count, last=not following), chunk, None)
        except InvalidTag:
            raise DamagedFile(f"chunk {count} is incomplete or was changed") from None
        if count > 0 and not plain:
            raise DamagedFile("the last chunk is empty")
        yield plain
        if not following:
            return
        count += 1


def _wrapping_cipher(private: bytes, public: bytes, salt: bytes) -> ChaCha20Poly1305:
    secret = X25519PrivateKey.from_private_bytes(private).exchange(X25519PublicKey.from_public_bytes(public))
    return ChaCha20Poly1305(_derive_key(secret, salt, b"age-encryption.org/v1/X25519"))


def _derive_key(secret: bytes, salt: bytes, info: bytes) -> bytes:
    return HKDF(SHA256(), 32, salt, info).derive(secret)


def _mac(file_key: bytes, header: bytes) -> bytes:
    return hmac.digest(_derive_key(file_key, b"", b"header"), header, "sha256")


def _nonce(count: int, last: bool) -> bytes:
    return count.to_bytes(11, "big") + bytes([last])


def _encode_base64(data: bytes) -> bytes:
    return base64.b64encode(data).rstrip(b"=")


def _decode_base64(text: bytes) -> bytes:
    """Decode 43 characters of unpadded base64 into 32 bytes."""
    data = base64.b64decode(text + b"=") if re.fullmatch(rb"[A-Za-z0-9+/]{43}", text) else b""
    if _encode_base64(data) != text:
        raise DamagedFile("the header is invalid")
    return data
