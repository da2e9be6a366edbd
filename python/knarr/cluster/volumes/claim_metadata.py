"""The labels and annotations of a claim in a backup's tag. Helm and `knarr compose` know their claims by them."""

from __future__ import annotations

import base64
import json
from typing import Final

from knarr.kits.objects import Object, annotations_of, labels_of

TAG_CHARACTERS_MAX: Final = 4096  # Each listing of a repository reads the tags of all its backups.
#: Other annotations may describe the former volume, or hold a whole manifest.
_ANNOTATION_PREFIXES: Final = ("meta.helm.sh/", "helm.sh/", "knarr.dev/backup")


def encode(claim: Object) -> str:
    """The tag's value, without a comma or a plus. It is empty if there is nothing to store, or too much."""
    metadata = _restorable(claim)
    text = base64.urlsafe_b64encode(json.dumps(metadata).encode()).decode() if metadata else ""
    return text if len(text) <= TAG_CHARACTERS_MAX else ""


def decode(text: str) -> Object:
    """The fields of a claim's metadata. A node writes the tags, so nothing else is taken from them."""
    try:
        return _restorable({"metadata": json.loads(base64.urlsafe_b64decode(text))})
    except (ValueError, TypeError, AttributeError):
        return {}


def _restorable(claim: Object) -> Object:
    annotations = {key: value for key, value in annotations_of(claim).items() if key.startswith(_ANNOTATION_PREFIXES)}
    fields = {"labels": dict(labels_of(claim)), "annotations": annotations}
    return {name: value for name, value in fields.items() if value}
