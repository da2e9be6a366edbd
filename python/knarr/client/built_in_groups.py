"""Tells the API groups of Kubernetes from those of custom resources."""

from typing import Final

from knarr.client import resources
from knarr.client.protocol import Resource

_GROUPS: Final = frozenset(each.group for each in vars(resources).values() if isinstance(each, Resource))
# Add events.k8s.io here, because `resources` declares Events only in the core group.
BUILT_IN_GROUPS: Final = _GROUPS | {"events.k8s.io"}
