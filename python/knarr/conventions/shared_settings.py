"""Each agent publishes the settings on which hosts must agree, in an annotation of its Node.

knarr.dev/shared-settings: {"cluster-domain": "cluster.local", "logs-store": "fingerprint 3f2a9c1b", ...}
"""

import json
from collections.abc import Mapping
from typing import Final

from knarr.kits.objects import Object, annotations_of

ANNOTATION: Final = "knarr.dev/shared-settings"


def settings_annotation(values: Mapping[str, str]) -> dict[str, str]:
    return {ANNOTATION: json.dumps(values, sort_keys=True)}


def settings_of(node: Object) -> dict[str, str]:
    """The settings that a Node publishes, by name. If the annotation is damaged, a restart of the agent replaces it."""
    try:
        return {name: str(value) for name, value in json.loads(annotations_of(node)[ANNOTATION]).items()}
    except KeyError, ValueError, AttributeError, RecursionError:
        return {}
