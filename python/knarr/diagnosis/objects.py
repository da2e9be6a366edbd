"""The resources that the checks read, and the fields that most objects have."""

from __future__ import annotations

from typing import Any, Final

from knarr.client.protocol import Object, Resource
from knarr.diagnosis.report import ObjectRef
from knarr.kits.objects import find_controller

WEBHOOK_CONFIGURATIONS: Final = tuple(
    Resource("admissionregistration.k8s.io", "v1", f"{kind.lower()}s", kind, namespaced=False)
    for kind in ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
)


def at(item: Any, *path: str) -> Any:
    """The value of a nested field, or None. Custom resources can have any shape."""
    for field in path:
        if not isinstance(item, dict):  # several times faster than with Mapping
            return None
        item = item.get(field)
    return item


def name_of(item: Object) -> str:
    return str(item["metadata"]["name"])


def namespace_of(item: Object) -> str:
    return str(item["metadata"].get("namespace") or "")


def uid_of(item: Object) -> str:
    """The object's uid, or a substitute, because objects of aggregated APIs may have none."""
    return str(item["metadata"].get("uid") or ref_of(item))


def ref_of(item: Object) -> ObjectRef:
    return ObjectRef(item["apiVersion"], item["kind"], namespace_of(item), name_of(item))


def ref_to(resource: Resource, name: str, namespace: str = "") -> ObjectRef:
    return ObjectRef(resource.api_version, resource.kind, namespace if resource.namespaced else "", name)


def title(item: Object) -> str:
    """The kind and name, such as `Deployment web`."""
    return f"{item['kind']} {name_of(item)}"


def controller_of(item: Object) -> Object:
    """The ownerReference of its controller; empty if it has none."""
    return find_controller(item["metadata"].get("ownerReferences")) or {}


def conditions_of(item: Object) -> list[Object]:
    found = at(item, "status", "conditions")
    if not isinstance(found, list):
        return []
    return [each for each in found if isinstance(at(each, "type"), str) and "status" in each]


def condition(item: Object, type_: str, status: str = "") -> Object:
    """Return the condition of this type, or {} if it is missing or does not have the given `status`."""
    found = at(item, "status", "conditions")
    for each in found if isinstance(found, list) else ():
        if isinstance(each, dict) and each.get("type") == type_ and "status" in each:
            return each if not status or each["status"] == status else {}
    return {}


def reason_and_message(entry: Object) -> str:
    """`Reason: message`, of a condition or a container's state."""
    return ": ".join(str(entry[field]) for field in ("reason", "message") if entry.get(field))


def is_outdated(item: Object, entry: Object | None = None) -> bool:
    """Whether the status, or the condition `entry`, was written for an earlier generation."""
    observed = at(entry, "observedGeneration") or at(item, "status", "observedGeneration")
    return isinstance(observed, int) and observed < (item["metadata"].get("generation") or 0)
