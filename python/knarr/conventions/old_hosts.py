"""The oldest version of knarr that this one works with, and how a host of an older version is recognized.

Stored data of any version opens: the limit applies only to hosts that run. deploy/lib/service.sh applies it before an
installation, and the core to the members of the store.
"""

import re
from typing import Final

from knarr.conventions import shared_settings
from knarr.kits.objects import Object, annotations_of

OLDEST_VERSION: Final = "0.6"
OLDEST_FEATURE_LEVEL: Final = 7  # the highest level that OLDEST_VERSION supports
UPGRADE_HINT: Final = f"upgrade all hosts to knarr {OLDEST_VERSION} first, beginning with the masters"
HOST_TOO_OLD: Final = f"this host's knarr is older than {OLDEST_VERSION}; upgrade it to {OLDEST_VERSION} first"

AGENT_ANNOTATION: Final = "knarr.dev/volumes"
"""Every agent sets this annotation on its Node, and no kubelet does."""
_SIMULATED: Final = "/nowhere"  # the annotation's value on the Nodes of a load test


def is_old_node(node: Object) -> bool:
    """Whether a Node belongs to an agent that is too old. Only such an agent publishes no settings."""
    annotations = annotations_of(node)
    return annotations.get(AGENT_ANNOTATION, _SIMULATED) != _SIMULATED and shared_settings.ANNOTATION not in annotations


def is_old_server(git_version: str) -> bool:
    """Whether the `gitVersion` in a response to GET /version, such as v1.30.0+knarr0.5.0, is of too old a knarr."""
    _, is_knarr, version = git_version.partition("knarr")
    return bool(is_knarr) and _numbers(version) < _numbers(OLDEST_VERSION)


def _numbers(version: str) -> list[int]:
    return [int(each) for each in re.findall("[0-9]{1,9}", version)]
