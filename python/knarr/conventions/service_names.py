"""Annotations with which a Service gets the DNS names that Compose needs and that Kubernetes has no field for."""

from __future__ import annotations

from typing import Final

from knarr.kits.objects import Object

#: A second name, with the underscores that Compose allows.
UNDERSCORE_NAME: Final = "knarr.dev/underscore-name"
#: On a headless Service that publishes unready pods: its name leads to unready pods only if no pod is ready.
HEALTHY_FIRST: Final = "knarr.dev/healthy-first"


def is_healthy_first(service: Object) -> bool:
    spec = service.get("spec") or {}
    is_asked = (service["metadata"].get("annotations") or {}).get(HEALTHY_FIRST) == "true"
    return is_asked and spec.get("clusterIP") == "None" and bool(spec.get("publishNotReadyAddresses"))


def underscore_name(service: Object) -> str:
    """A Service's name with underscores.

    Empty unless it is the Service's own name with `_` for some `-`. So no two Services can have the same name.
    """
    metadata = service["metadata"]
    name = str((metadata.get("annotations") or {}).get(UNDERSCORE_NAME, ""))
    return name if "_" in name and name.replace("_", "-") == metadata["name"] else ""
