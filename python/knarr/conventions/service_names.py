"""A second DNS name for a Service, with the underscores that Compose allows and Kubernetes does not."""

from __future__ import annotations

from typing import Final

from knarr.kits.objects import Object

UNDERSCORE_NAME: Final = "knarr.dev/underscore-name"


def underscore_name(service: Object) -> str:
    """Empty unless it is the Service's own name with `_` for some `-`. So no two Services can have the same one."""
    metadata = service["metadata"]
    name = str((metadata.get("annotations") or {}).get(UNDERSCORE_NAME, ""))
    return name if "_" in name and name.replace("_", "-") == metadata["name"] else ""
