"""API objects, or parts of them, as decoded JSON, and the fields that most of them have.

The accessors accept any shape, because anybody can write a custom object. Where an accessor takes None, that stands for
an object that does not exist.
"""

from collections.abc import Iterable, Mapping
from typing import Any

Object = dict[str, Any]
_Readable = Mapping[str, Any]  # also the TypedDicts of knarr.types


def at(item: Any, *path: str) -> Any:
    """The value of a nested field, or None."""
    for field in path:
        if not isinstance(item, dict):  # several times faster than with Mapping
            return None
        item = item.get(field)
    return item


def name_of(item: _Readable) -> str:
    return str(item["metadata"]["name"])


def namespace_of(item: _Readable) -> str:
    return str(item["metadata"].get("namespace") or "")


def namespaced_name(item: _Readable) -> str:
    """An object's namespace and name, such as `shop/web`."""
    return f"{namespace_of(item)}/{name_of(item)}"


def resource_version_of(item: _Readable) -> int:
    """The resourceVersion as a number; 0 if it is missing or not a number."""
    text = at(item, "metadata", "resourceVersion") or ""
    return int(text) if text.isdecimal() else 0


def uid_of(item: _Readable | None) -> str:
    return at(item, "metadata", "uid") or ""


def annotations_of(item: _Readable | None) -> dict[str, str]:
    return at(item, "metadata", "annotations") or {}


def labels_of(item: _Readable | None) -> dict[str, str]:
    return at(item, "metadata", "labels") or {}


def owners_of(item: _Readable | None) -> list[Object]:
    return at(item, "metadata", "ownerReferences") or []


def is_terminating(item: _Readable | None) -> bool:
    return bool(at(item, "metadata", "deletionTimestamp"))


def has_ended(pod: _Readable) -> bool:
    return at(pod, "status", "phase") in ("Succeeded", "Failed")


def is_active(pod: _Readable) -> bool:
    """Whether a pod runs or will run: it has not ended, and is not being deleted."""
    return not has_ended(pod) and not is_terminating(pod)


def find_controller(owners: list[Object] | None) -> Object | None:
    """The owner reference that is marked as the controller."""
    return next((owner for owner in owners or () if owner.get("controller")), None)


def title(item: _Readable) -> str:
    """The kind and name, such as `Deployment web`."""
    return f"{item['kind']} {name_of(item)}"


def controller_of(item: _Readable) -> Object:
    """The ownerReference of an object's controller; empty if it has none."""
    return find_controller(item["metadata"].get("ownerReferences")) or {}


def controller_uid(item: _Readable) -> str:
    return str(controller_of(item).get("uid", ""))


def find_condition[Condition: _Readable](conditions: Iterable[Condition] | None, type_: str) -> Condition | None:
    """The condition of this type in a list. For a whole object, use the function `condition`."""
    return next((each for each in conditions or () if each.get("type") == type_), None)


def condition_status(conditions: Iterable[_Readable] | None, type_: str) -> str | None:
    return (find_condition(conditions, type_) or {}).get("status")


def conditions_of(item: _Readable) -> list[Object]:
    found = at(item, "status", "conditions")
    if not isinstance(found, list):
        return []
    return [each for each in found if isinstance(at(each, "type"), str) and "status" in each]


def condition(item: _Readable, type_: str, status: str = "") -> Object:
    """Return the condition of this type, or {} if it is missing or does not have the given `status`."""
    found = at(item, "status", "conditions")
    for each in found if isinstance(found, list) else ():
        if isinstance(each, dict) and each.get("type") == type_ and "status" in each:
            return each if not status or each["status"] == status else {}
    return {}


def is_condition_true(item: _Readable, type_: str) -> bool:
    return bool(condition(item, type_, "True"))


def is_ready(item: _Readable | None) -> bool:
    """Whether an object, such as a pod or a Node, exists and is Ready."""
    return item is not None and is_condition_true(item, "Ready")


def reason_and_message(entry: Object) -> str:
    """`Reason: message`, of a condition or a container's state."""
    return ": ".join(str(entry[field]) for field in ("reason", "message") if entry.get(field))


def is_outdated(item: _Readable, entry: Object | None = None) -> bool:
    """Whether the status, or the condition `entry`, was written for an earlier generation."""
    observed = at(entry, "observedGeneration") or at(item, "status", "observedGeneration")
    return isinstance(observed, int) and observed < (item["metadata"].get("generation") or 0)
