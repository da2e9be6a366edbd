"""The names and labels of a project's objects."""

import re
from typing import Any, Final

from knarr.kits.objects import Object, name_of
from knarr.kits.system.paths import short_id

NAME: Final = "app.kubernetes.io/name"
PART_OF: Final = "app.kubernetes.io/part-of"
#: A name leaves room for the suffixes of a service's objects, within Kubernetes' 63 characters.
NAME_LENGTH_MAX: Final = 48
_API_VERSIONS: Final = {
    "Deployment": "apps/v1",
    "Ingress": "networking.k8s.io/v1",
    "Job": "batch/v1",
    "NetworkPolicy": "networking.k8s.io/v1",
}


def object_name(text: str) -> str:
    """The nearest name that Kubernetes accepts. Claims are found by this name, so the rule must never change."""
    name = re.sub(r"[^a-z0-9]", "-", text.lower()).strip("-")
    if not name or len(name) > NAME_LENGTH_MAX:
        return f"{name[: NAME_LENGTH_MAX - 9]}-{short_id(text)[:8]}".lstrip("-")
    return name


def new_object(kind: str, name: str, labels: dict[str, str], **content: Any) -> Object:
    metadata = {"name": name, "labels": dict(labels)}
    return {"apiVersion": _API_VERSIONS.get(kind, "v1"), "kind": kind, "metadata": metadata, **content}


def reference_to(item: Object) -> str:
    """An object's name as on a command line: `deployment/web`."""
    return f"{item['kind'].lower()}/{name_of(item)}"


def without_empty(**fields: Any) -> Object:
    """The fields that are not empty. 0 is kept. False is dropped, because it is every switch's default."""
    return {name: value for name, value in fields.items() if value is not False and value not in (None, "", [], {})}
