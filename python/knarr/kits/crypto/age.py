"""Keys and streams in the format of age (age-encryption.org/v1), by pyrage. Keys are X25519 keys, in their text form.

The format does not say who wrote a file: anybody who knows a recipient (a public key) can encrypt to it.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import IO, Final
lazy import shutil
lazy from concurrent.futures import ThreadPoolExecutor

lazy import pyrage

MAGIC: Final = b"age-encryption.org/v1\n"
ZERO_RECIPIENT: Final = f"age1{'q' * 52}5cu47z"  # pyrage accepts this key, but panics when it encrypts to it.

type Write = Callable[[IO[bytes]], object]


class DamagedFile(ValueError):
    """The file is incomplete or was changed."""


class NoMatchingKey(ValueError):
    """The file was encrypted for other keys."""


def new_identity() -> str:
    """Generate a private key."""
    return str(pyrage.x25519.Identity.generate())


def recipient_of(identity: str) -> str:
    """The public key of an identity."""
    return str(pyrage.x25519.Identity.from_str(identity).to_public())


def is_recipient(text: str) -> bool:
    """Whether this is a public key, `age1...`."""
    try:
        return str(pyrage.x25519.Recipient.from_str(text)) == text != ZERO_RECIPIENT
    except pyrage.RecipientError:
        return False


def parse_identities(text: str) -> list[str]:
    """The private keys in a file from `age-keygen`. Raises ValueError with a line number, never the line's content."""
    keys = []
    for number, line in enumerate(map(str.strip, text.splitlines()), 1):
        try:
            keys += [str(pyrage.x25519.Identity.from_str(line.upper()))] if line and not line.startswith("#") else []
        except pyrage.IdentityError:
            raise ValueError(f"line {number}: expected a private key, AGE-SECRET-KEY-1...") from None
    if not keys:
        raise ValueError("line 1: expected a private key, AGE-SECRET-KEY-1...")
    return keys


def encrypt(write: Write, out: IO[bytes], recipients: Sequence[str]) -> None:
    """Encrypt into `out` what `write` writes. Raises OSError."""
    keys = [pyrage.x25519.Recipient.from_str(each) for each in recipients]
    # pyrage does not get `out` itself, because it ignores an error in its last write, such as a full disk.
    with _output_of(write) as plain, _output_of(lambda pipe: pyrage.encrypt_io(plain, pipe, keys)) as encrypted:
        shutil.copyfileobj(encrypted, out)


@contextmanager
def decrypted(file: IO[bytes], identities: Sequence[str]) -> Iterator[IO[bytes]]:
    """The content of a file, which may be cut short: only the end of the block raises NoMatchingKey or DamagedFile."""

    def decrypt(pipe: IO[bytes]) -> None:
        try:
            pyrage.decrypt_io(file, pipe, [pyrage.x25519.Identity.from_str(each) for each in identities])
        except pyrage.DecryptError as error:
            raise NoMatchingKey if "No matching keys" in str(error) else DamagedFile("the header is invalid") from None
        except OSError as error:
            if error.errno is not None:
                raise
            raise DamagedFile("its content is incomplete or was changed") from None

    with _output_of(decrypt) as plain:
        yield plain


@contextmanager
def _output_of(write: Write) -> Iterator[IO[bytes]]:
    """Run `write` to its end in a thread, and yield what it writes. Its error replaces that of the block."""
    reading, writing = os.pipe()

    def run() -> None:
        with pipe:
            write(pipe)

    with open(writing, "wb") as pipe, ThreadPoolExecutor(1) as threads, open(reading, "rb") as output:
        writer = threads.submit(run)
        try:
            yield output
        finally:
            while output.read(1 << 16):
                pass
            writer.result()
