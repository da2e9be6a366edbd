"""Decides which master's copy of a file is in force, so that a master with an old copy never undoes a change.

For each file name, the cluster records the digest of the copy in force and the masters that have applied that copy. A
different copy takes over only if it is known to be newer: it comes from one of those masters, or it has just been
edited. No clocks are compared. A record is stored as a Secret, because the digest could be used to guess a password in
the file.
"""

import base64
import hashlib
import json
import os
from collections.abc import Iterable
from typing import Final, NamedTuple

from knarr.client.errors import AlreadyExists, Conflict, NotFound
from knarr.client.http import HttpClient
from knarr.client.resources import SECRETS
from knarr.kits.objects import Object

NAMESPACE: Final = "kube-system"
SECRET_TYPE: Final = "knarr.dev/manifest"


class Record(NamedTuple):
    digest: str = ""
    masters: tuple[str, ...] = ()

    @property
    def conflict(self) -> str:
        """The error message for a copy whose digest differs from this record's."""
        return (
            f"a different copy is in force, that of {' and '.join(self.masters)};"
            " copy it here, remove this one, or `touch` this one to apply it"
        )


def digest_of(objects: Iterable[Object]) -> str:
    return hashlib.sha256(json.dumps(list(objects), sort_keys=True).encode()).hexdigest()


def record_name(file: str) -> str:
    return f"knarr-manifest-{hashlib.sha256(os.fsencode(file)).hexdigest()[:20]}"


def parse_record(secret: Object) -> Record:
    data = secret.get("data") or {}
    digest, masters = (base64.b64decode(data.get(key, "")).decode(errors="replace") for key in Record._fields)
    return Record(digest, tuple(masters.split()))


def next_record(current: Record, digest: str, master: str, is_edited: bool) -> Record:
    """The record after a master has offered its copy."""
    if digest == current.digest:
        return Record(digest, tuple(sorted({*current.masters, master})))
    return Record(digest, (master,)) if is_edited or master in current.masters or not current.masters else current


async def offer(client: HttpClient, file: str, digest: str, master: str, is_edited: bool) -> Record:
    """Offer this master's copy, and return the record of the copy that is in force. Raises ApiError."""
    name = record_name(file)
    while True:
        try:
            secret = await client.get(SECRETS, name, NAMESPACE)
        except NotFound:
            secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "type": SECRET_TYPE}
        current = parse_record(secret)
        record = next_record(current, digest, master, is_edited)
        if record == current:
            return record
        secret["stringData"] = {"file": ascii(file)[1:-1], "digest": digest, "masters": " ".join(record.masters)}
        try:
            if "uid" in secret["metadata"]:
                await client.update(SECRETS, name, secret, NAMESPACE)
            else:
                await client.create(SECRETS, secret, NAMESPACE)
        except AlreadyExists, Conflict:
            continue  # another master has offered its copy meanwhile
        return record
