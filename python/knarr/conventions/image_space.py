"""How a node that is low on disk space asks the masters to remove the loaded images that no workload uses.

Only a master can tell which images those are, because a node cannot list workloads. The node sets a label on its Node.
The leading master takes images off the cluster's list, and then replaces the label with an annotation.

    label       knarr.dev/needs-image-space: 52428800-1234      bytes, and the revision of the list that the node has
    annotation  knarr.dev/unused-images: {"revision": 1240, "size": 0}
"""

import json
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

REQUEST_LABEL: Final = "knarr.dev/needs-image-space"
RESPONSE_ANNOTATION: Final = "knarr.dev/unused-images"
UNUSED_IMAGES: Final = "; unused loaded images take "
"""In the message of DiskPressure, this text is followed by the images' size."""
PRUNE_HINT: Final = "remove unused images on a master, with `knarr image prune` or `knarr image remove NAME`"


class SpaceRequest(NamedTuple):
    size: int
    revision: int

    def text(self) -> str:
        return f"{self.size}-{self.revision}"

    @classmethod
    def of(cls, node: Mapping[str, Any]) -> SpaceRequest | None:
        """A Node's open request. An invalid request asks for nothing."""
        text = (node["metadata"].get("labels") or {}).get(REQUEST_LABEL)
        if text is None:
            return None
        size, _, revision = text.partition("-")
        return cls(int(size), int(revision)) if size.isdecimal() and revision.isdecimal() else cls(0, 0)


class SpaceResponse(NamedTuple):
    revision: int = 0  # the revision of the list after the removals
    size: int = 0  # the size in bytes of the unused images still on the node

    def text(self) -> str:
        return json.dumps(self._asdict())

    @classmethod
    def of(cls, node: Mapping[str, Any]) -> SpaceResponse:
        try:
            fields = json.loads(node["metadata"]["annotations"][RESPONSE_ANNOTATION])
            return cls(int(fields["revision"]), int(fields["size"]))
        except ValueError, LookupError, TypeError:
            return cls()
