"""Small pure functions that several controllers share."""

import json
from typing import Any, Final

from knarr.client.protocol import Object, Resource
from knarr.controllers.runtime.plan import Write
from knarr.kits.objects import find_condition

SAFE_ALPHABET: Final = "bcdfghjklmnpqrstvwxz2456789"  # no vowels or similar digits, to avoid accidental words


def split(key: str) -> tuple[str, str]:
    """A key's namespace and name."""
    namespace, _, name = key.partition("/")
    return namespace, name


def controller_reference(resource: Resource, name: str, uid: str) -> Object:
    return {
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        "name": name,
        "uid": uid,
        "controller": True,
        "blockOwnerDeletion": True,
    }


def adopt(resource: Resource, namespace: str, name: str, uid: str, owner: Object) -> Write:
    """Build the patch that makes `owner` the controller of an orphan. It fails if the orphan's uid has changed."""
    body = {"metadata": {"ownerReferences": [owner]}}
    return Write("patch", resource, namespace, name, body, patch_type="strategic", uid=uid)


def release(resource: Resource, namespace: str, name: str, uid: str, owner_uid: str) -> Write:
    """Remove an owner reference from an object that is no longer selected. It is fine if the object has disappeared."""
    body = {"metadata": {"ownerReferences": [{"$patch": "delete", "uid": owner_uid}]}}
    return Write("patch", resource, namespace, name, body, patch_type="strategic", uid=uid, missing_ok=True)


def fnv32a(data: bytes) -> int:
    value = 0x811C9DC5
    for byte in data:
        value = ((value ^ byte) * 0x01000193) & 0xFFFFFFFF
    return value


def safe_encode_hash(number: int) -> str:
    """Encode a hash for use in a name, in the format of Kubernetes' template hashes."""
    return "".join(SAFE_ALPHABET[ord(digit) % len(SAFE_ALPHABET)] for digit in str(number))


def stable_hash(value: Any, salt: str = "") -> str:
    """Hash a JSON value to a short name suffix. The order of keys does not matter."""
    text = json.dumps(value, sort_keys=True, separators=(",", ":")) + salt
    return safe_encode_hash(fnv32a(text.encode()))


def with_condition(conditions: list[Object], new: Object) -> list[Object]:
    """Return the list with the condition `new` set, like Kubernetes' Set...Condition.

    If status and reason are the same as before, the list is unchanged. If only the status is the same, the condition
    keeps its transition time.
    """
    current = find_condition(conditions, new["type"])
    if current and current.get("status") == new["status"] and current.get("reason") == new.get("reason"):
        return conditions
    if current and current.get("status") == new["status"]:
        new = new | {"lastTransitionTime": current.get("lastTransitionTime")}
    return [other for other in conditions if other.get("type") != new["type"]] + [new]


def set_condition(conditions: list[Object], new: Object) -> list[Object]:
    """A copy of the list in which `new` replaces the condition of its type, or is appended."""
    old = find_condition(conditions, new["type"])
    return [new if each is old else each for each in conditions] if old else [*conditions, new]
