"""Stores each version of a Secret's or ConfigMap's content in a new object, whose name has a suffix.

So a change restarts the service, and `rollout undo` brings the earlier values back. The suffix is random, because a
digest in a name would let anyone who sees the name test guesses of a password.
"""

import re
import secrets
from collections.abc import Iterator, Sequence

from knarr.compose.component import Component
from knarr.compose.variables import encode
from knarr.kits.objects import Object, name_of


def choose_versions(component: Component, present: Sequence[Object]) -> list[Object]:
    """Give the service's Secrets and ConfigMaps their versioned names, and update the pod's references to them.

    Returns the versions that do not exist yet.
    """
    missing = []
    for item in component.data:
        plain = name_of(item)
        same = (
            name_of(each)
            for each in present
            if re.fullmatch(rf"{plain}-[0-9a-f]{{6}}", name_of(each)) and _content(each) == _content(item)
        )
        if (name := next(same, None)) is None:
            name = f"{plain}-{secrets.token_hex(3)}"
            missing.append(item)
        item["metadata"]["name"] = name
        for source, key in _references(component.template["spec"]):
            if source[key] == plain:
                source[key] = name
    return missing


def _content(item: Object) -> tuple[str, Object, Object]:
    texts = {key: encode(text.encode()) for key, text in item.get("stringData", {}).items()}
    return item["kind"], (item.get("data") or {}) | texts, item.get("binaryData") or {}


def _references(pod_spec: Object) -> Iterator[tuple[Object, str]]:
    """Each field that names a Secret or ConfigMap, as a mapping and its key."""
    for volume in pod_spec.get("volumes") or ():
        yield from (
            (volume[kind], key) for kind, key in (("configMap", "name"), ("secret", "secretName")) if kind in volume
        )
    for container in pod_spec["containers"]:
        yield from ((each["secretRef"], "name") for each in container.get("envFrom") or () if "secretRef" in each)


def unused_versions(present: Sequence[Object], users: Sequence[Object]) -> list[Object]:
    """The versions that nothing uses.

    users: the pods, and everything with a template, including the ReplicaSets of earlier revisions.
    """
    specs = (each["spec"]["template"]["spec"] if "template" in each["spec"] else each["spec"] for each in users)
    used = {source[key] for spec in specs for source, key in _references(spec)}
    return [each for each in present if name_of(each) not in used]
