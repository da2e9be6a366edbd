"""The labels and annotations of a claim, in a backup's tag or a volume's record.

Helm and `knarr compose` use these labels and annotations to recognize their claims.
"""

import base64
import json
from typing import Final

from knarr.kits.objects import Object, annotations_of, labels_of

TAG_CHARACTERS_MAX: Final = 4096  # Tags must be small, because listing a repository reads the tags of all its backups.
#: Only annotations with known prefixes are stored. Others may describe the former volume, or hold a whole manifest.
_HELM_PREFIXES: Final = ("meta.helm.sh/", "helm.sh/")
_ANNOTATION_PREFIXES: Final = (*_HELM_PREFIXES, "knarr.dev/backup")
VOLUME_KEY: Final = "knarrClaimMetadata"
"""The key under which the agent's copy of a PersistentVolume carries the result of `encode_for_record`."""


def encode(claim: Object) -> str:
    """Encode a claim's metadata as a tag value, which has no comma or plus sign. Returns "" if there is nothing to
    store, or too much."""
    return _encode(_restorable(claim, _ANNOTATION_PREFIXES))


def encode_for_record(claim: Object) -> str:
    """Like `encode`, but without the backup settings. A volume's record dates from the last mount, so backup settings
    in it could be stale. Restoring stale settings might turn backups off."""
    return _encode(_restorable(claim, _HELM_PREFIXES))


def _encode(metadata: Object) -> str:
    text = base64.urlsafe_b64encode(json.dumps(metadata).encode()).decode() if metadata else ""
    return text if len(text) <= TAG_CHARACTERS_MAX else ""


def decode(text: str) -> Object:
    """Decode a claim's labels and restorable annotations. Other fields are ignored, because the text comes from a
    node, which is not trusted to set them."""
    try:
        return _restorable({"metadata": json.loads(base64.urlsafe_b64decode(text))}, _ANNOTATION_PREFIXES)
    except ValueError, TypeError, AttributeError:
        return {}


def _restorable(claim: Object, prefixes: tuple[str, ...]) -> Object:
    annotations = {key: value for key, value in annotations_of(claim).items() if key.startswith(prefixes)}
    fields = {"labels": dict(labels_of(claim)), "annotations": annotations}
    return {name: value for name, value in fields.items() if value}
