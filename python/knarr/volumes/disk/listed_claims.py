"""Compares a volume's record with the list of volumes in its Node's annotations."""

from collections.abc import Mapping

from knarr.conventions.volume_reports import UNCONFIRMED_PREFIX, listed_volumes
from knarr.volumes.disk.local_volumes import Record


def has_unknown_claim(annotations: Mapping[str, str], name: str, record: Record | None) -> bool:
    """Whether the volume was reused by a claim that the cluster does not know. `annotations` are the Node's."""
    if record is None or not record.is_reused:
        return False
    is_listed = listed_volumes(annotations).issuperset(list_items(name, record))
    return UNCONFIRMED_PREFIX + name in annotations or not is_listed


def list_items(name: str, record: Record) -> list[str]:
    """A volume's items in the list. A reused volume is also listed with its second claim's uid, because a restored
    snapshot may know only the first claim."""
    return [name, f"{name}@{record.claim_uid}"] if record.is_reused else [name]
