"""The record of the configuration with which a workload's pods were started.

The record is a Secret in kube-system. So tenants can neither read nor forge it, and it survives any rewrite of the
workload.

Each record has its own random HMAC key, so equal values give different digests in different records. The digests depend
on no other key of the cluster. So a record stays valid when it is restored from a snapshot together with its objects.
"""

import base64
import hashlib
import hmac
import json
from typing import Annotated, Final, NamedTuple

from knarr.client.resources import SECRETS
from knarr.controllers._plans import patch_object, with_kind
from knarr.controllers.runtime.declare import ObjectRow
from knarr.controllers.runtime.plan import Write

NAMESPACE: Final = "kube-system"
WORKLOAD_PATH: Final = "metadata.annotations['knarr.dev/restart-record-of']"
_TYPE: Final = "knarr.dev/restart-record"
_DIGEST_LENGTH: Final = 16  # hex digits


class StoredRecord(ObjectRow):
    """The record's Secret. It declares only one key, so that the view stores no other data of any Secret."""

    encoded: Annotated[str | None, "data['restart-record']"]


class Record(NamedTuple):
    uid: str  # the uid of the workload
    key: str
    template: str  # the digest of the template
    mark: str  # the template's annotation of the last restart
    generation: int  # No pod of the template exists until the workload's controller has observed this generation.
    # The digests of the template's sources in their order; "" for a source that pods are waiting for.
    digests: list[str]


def keyed_digest(key: str, digest: str) -> str:
    return digest and hmac.new(key.encode(), digest.encode(), "sha256").hexdigest()[:_DIGEST_LENGTH]


def record_name(kind: str, workload_key: str) -> str:
    return f"knarr-restart-{hashlib.sha256(f'{kind}/{workload_key}'.encode()).hexdigest()[:32]}"


def decode(stored: StoredRecord | None) -> Record | None:
    """Decode a stored record. Returns None if it is missing, damaged or lacks a field."""
    try:
        fields = json.loads(base64.b64decode((stored.encoded or "") if stored else ""))
        record = Record(*(fields[name] for name in Record._fields))
    except ValueError, KeyError, TypeError:
        return None
    return record if list(map(type, record)) == [str, str, str, str, int, list] else None


def write_record(kind: str, workload_key: str, stored: StoredRecord | None, record: Record) -> Write:
    """The write that stores a record. It follows the plan's other writes."""
    data = {"restart-record": base64.b64encode(json.dumps(record._asdict()).encode()).decode()}
    metadata = {"name": record_name(kind, workload_key), "annotations": {"knarr.dev/restart-record-of": workload_key}}
    if stored is not None:
        return patch_object(SECRETS, stored, {"metadata": metadata, "data": data}, revision=stored.revision, group=1)
    return Write(
        "create", SECRETS, NAMESPACE, body=with_kind(SECRETS, metadata=metadata, type=_TYPE, data=data), group=1
    )
