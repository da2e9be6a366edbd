"""The file of a snapshot: a tar archive, optionally encrypted with age.

Its members are `about.json`, the keys and settings that a new master needs, `store` (the data, in the store's own
format), the members that saved_directories.py adds, and `SHA256SUMS` of them all. Snapshots from earlier releases have
checksums only inside `store`.
"""

import hashlib
import io
import json
import os
import tarfile
import zlib
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Final, NotRequired, TypedDict, cast

from knarr.cluster import identity
from knarr.cluster.refusal import Refusal
from knarr.kits.crypto import age
from knarr.kits.text.decoding import decode_text
lazy from knarr import _core

ABOUT: Final = "about.json"
STORE: Final = "store"
SUMS: Final = "SHA256SUMS"
KEYS: Final = ("pki/ca.crt", "pki/ca.key", "pki/sa.key", "pki/sa.pub")
ENCRYPTION_KEYS: Final = "encryption-config.yaml"
SECURITY_SETTINGS: Final = "security.json"
MEMBER_BYTES_MAX: Final = 16 << 20  # The limit for each member except the store.


class About(TypedDict):
    """The description of a snapshot. Files of earlier releases may lack `group` and `masters`."""

    cluster: str  # the id of the group of masters
    group: NotRequired[dict[str, Any] | None]
    taken: str
    by: str
    masters: NotRequired[list[str]]
    settings: dict[str, Any]
    noLeader: NotRequired[bool]  # The snapshot may lack recent writes.
    checksums: NotRequired[bool]  # Marks an archive that must have SHA256SUMS. `read` removes this key.
    bytes: NotRequired[int]  # the size of the store's data; only after reading


@dataclass(frozen=True, slots=True)
class SnapshotContents:
    about: About
    files: dict[str, bytes]  # The other members of the archive.

    @property
    def cluster_id(self) -> str:
        """The id of the saved cluster. The description's `cluster` identifies only its group of masters."""
        return self.about["settings"].get("cluster_id") or identity.id_of_authority(self.files["pki/ca.crt"])


def write(out: IO[bytes], about: About, files: Mapping[str, bytes], store: Path, recipients: Sequence[str]) -> None:
    """Write the archive, encrypted if there are recipients. Raises OSError."""
    members = {ABOUT: json.dumps({**about, "checksums": True}, indent=1).encode(), **files}
    digests = {name: hashlib.sha256(content).hexdigest() for name, content in members.items()}

    def write_archive(plain: IO[bytes]) -> None:
        with store.open("rb") as data, tarfile.open(fileobj=plain, mode="w|") as archive:
            digests[STORE] = hashlib.file_digest(data, "sha256").hexdigest()
            members[SUMS] = _format_checksums(digests)
            for name, content in members.items():
                _add_member(archive, name, io.BytesIO(content), len(content))
            data.seek(0)
            _add_member(archive, STORE, data, store.stat().st_size)

    if recipients:
        age.encrypt(write_archive, out, recipients)
    else:
        write_archive(out)


def _add_member(archive: tarfile.TarFile, name: str, content: IO[bytes], size: int) -> None:
    head = tarfile.TarInfo(name)
    head.size, head.mode = size, 0o600
    archive.addfile(head, content)


def read(file: Path, identities: Sequence[str] = (), store: Path | None = None) -> SnapshotContents:
    """Read the whole file, and compare its checksums. store: where to write the store's data. Raises Refusal,
    OSError."""
    files: dict[str, bytes] = {}
    digests: dict[str, str] = {}
    size = 0
    try:
        with file.open("rb") as raw, _decrypt(file, raw, identities) as plain:
            with tarfile.open(fileobj=plain, mode="r|*") as archive:
                for member in archive:
                    content = archive.extractfile(member) if member.isfile() else None
                    if content is not None and member.name == STORE:
                        digests[STORE], size = _copy_and_hash(content, store), member.size
                    elif content is not None and member.size <= MEMBER_BYTES_MAX:
                        files[member.name] = content.read()
                        digests[member.name] = hashlib.sha256(files[member.name]).hexdigest()
            if len(plain.read(MEMBER_BYTES_MAX)) == MEMBER_BYTES_MAX:
                raise tarfile.ReadError("data follows the end of the archive")
    except age.NoMatchingKey:
        raise Refusal(f"{file} was encrypted for another key", "name that key's file with --identity") from None
    except age.DamagedFile as cause:
        raise damaged_snapshot_error(file, str(cause)) from None
    except (tarfile.TarError, zlib.error, EOFError) as cause:
        raise damaged_snapshot_error(file, str(cause)) if digests else _format_error(file, "") from None
    for name in (ABOUT, *KEYS, STORE):
        if name not in digests:
            why = f"it lacks {name}"
            raise damaged_snapshot_error(file, why) if ABOUT in digests else _format_error(file, f": {why}")
    sums = files.pop(SUMS, None)
    if sums is not None and sums != _format_checksums({name: each for name, each in digests.items() if name != SUMS}):
        raise damaged_snapshot_error(file, "its checksums do not match")
    try:
        about = cast(About, dict(json.loads(files.pop(ABOUT))))
    except ValueError, TypeError:
        raise damaged_snapshot_error(file, f"{ABOUT} is invalid") from None
    if about.pop("checksums", False) and sums is None:
        raise damaged_snapshot_error(file, f"it lacks {SUMS}")
    return SnapshotContents(about | {"bytes": size}, files)


def read_identities(file: Path | None) -> list[str]:
    """The private keys in the file of --identity. Raises Refusal, OSError."""
    if file is None:
        return []
    with file.open("rb") as opened:
        content = opened.read(1 << 20)
    try:
        return age.parse_identities(decode_text(content, "replace"))
    except ValueError as cause:
        raise Refusal(f"{file}, {cause}", "name a file from `knarr snapshot keygen` or `age-keygen`") from None


def damaged_snapshot_error(file: Path, why: str) -> Refusal:
    return Refusal(f"{file} is damaged: {why}", "use another copy of it, or an older snapshot")


def _format_error(file: Path, why: str) -> Refusal:
    return Refusal(f"{file} is not a snapshot{why}", "name a file from `knarr snapshot save`")


def _decrypt(file: Path, raw: io.BufferedReader, identities: Sequence[str]) -> AbstractContextManager[IO[bytes]]:
    if not raw.peek(len(age.MAGIC)).startswith(age.MAGIC):
        return nullcontext(raw)
    if not identities:
        raise Refusal(f"{file} is encrypted", "name the file with its private key: --identity FILE")
    return age.decrypted(raw, identities)


def _copy_and_hash(content: IO[bytes], to: Path | None) -> str:
    """Copy `content` to the file `to`, if there is one, and return its SHA-256."""
    digest = hashlib.sha256()
    with os.fdopen(os.open(to or os.devnull, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as out:
        while piece := content.read(1 << 20):
            digest.update(piece)
            out.write(piece)
    return digest.hexdigest()


def _format_checksums(digests: Mapping[str, str]) -> bytes:
    """Format the digests as sha256sum does."""
    return "".join(f"{digests[name]}  {name}\n" for name in sorted(digests)).encode(errors="replace")


def create_store(file: Path, store: Path, data: Path, name: str, address: str, skipped_revisions: int) -> str:
    """Create a store from the snapshot's data, and return the new group's id. Raises Refusal."""
    try:
        return _core.Store.restore(store, data, name, address, skipped_revisions)
    except OSError as cause:
        hint = "check that the file is complete and that there is enough space"
        raise Refusal(f"{file} cannot be restored: {cause}", hint) from None
