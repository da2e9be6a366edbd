"""Service annotations for the DNS names that Compose needs. Kubernetes has no fields for these names."""

from typing import Final

from knarr.kits.objects import Object

#: A second name, with the underscores that Compose allows.
UNDERSCORE_NAME: Final = "knarr.dev/underscore-name"
#: On a headless Service that publishes unready pods: DNS returns the unready pods only if no pod is ready.
HEALTHY_FIRST: Final = "knarr.dev/healthy-first"


def is_healthy_first(service: Object) -> bool:
    spec = service.get("spec") or {}
    is_asked = (service["metadata"].get("annotations") or {}).get(HEALTHY_FIRST) == "true"
    return is_asked and spec.get("clusterIP") == "None" and bool(spec.get("publishNotReadyAddresses"))


def underscore_name(service: Object) -> str:
    """The Service's second DNS name from the annotation UNDERSCORE_NAME, or "".

    The annotation counts only if it is the Service's own name with some `-` replaced by `_`. So no two Services can
    have the same name.
    """
    metadata = service["metadata"]
    name = str((metadata.get("annotations") or {}).get(UNDERSCORE_NAME, ""))
    return name if "_" in name and name.replace("_", "-") == metadata["name"] else ""
