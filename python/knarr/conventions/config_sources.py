"""The ConfigMaps and Secrets that a pod template uses, and digests of the parts that it uses."""

import hashlib
import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from knarr.kits.objects import Object

_PREFIXES: Final = {"ConfigMap": "configMap", "Secret": "secret"}


class Source(NamedTuple):
    kind: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind} {self.name}"


@dataclass(slots=True)
class Use:
    """How the containers of a template use one source."""

    whole_fields: set[str] = field(default_factory=set)  # `data` and `binaryData`, if all their keys are used
    keys: set[str] = field(default_factory=set)
    is_required: bool = False
    required_keys: set[str] = field(default_factory=set)


def find_uses(pod_spec: Object) -> dict[Source, Use]:
    """The sources that a pod spec uses, sorted by kind and name. A volume that no container mounts does not count."""
    uses: dict[Source, Use] = {}
    sub_paths: dict[str, set[str]] = {}  # by volume; "" stands for the whole volume

    def use_of(kind: str, reference: Object, required_keys: list[str]) -> Use:
        use = uses.setdefault(Source(kind, reference.get("secretName") or reference.get("name") or ""), Use())
        if not reference.get("optional"):
            use.is_required = True
            use.required_keys.update(required_keys)
        return use

    for container in (*(pod_spec.get("initContainers") or ()), *(pod_spec.get("containers") or ())):
        for kind, reference in _references(container.get("envFrom"), "Ref"):
            use_of(kind, reference, []).whole_fields.add("data")
        for kind, reference in _references([each.get("valueFrom") for each in container.get("env") or ()], "KeyRef"):
            use_of(kind, reference, [reference["key"]]).keys.add(reference["key"])
        for mount in container.get("volumeMounts") or ():
            sub_paths.setdefault(mount["name"], set()).add(_first_part(mount.get("subPath") or ""))
    for volume in pod_spec.get("volumes") or ():
        if not (mounted := sub_paths.get(volume["name"])):
            continue
        for kind, reference in _references([volume, *((volume.get("projected") or {}).get("sources") or ())], ""):
            items = reference.get("items") or ()
            use = use_of(kind, reference, [item["key"] for item in items])
            if items:
                use.keys.update(item["key"] for item in items if "" in mounted or _first_part(item["path"]) in mounted)
            elif "" in mounted:
                use.whole_fields.update(("data", "binaryData"))
            else:
                use.keys.update(mounted)
    return {source: uses[source] for source in sorted(uses)}


def _references(holders: list[Object | None] | None, suffix: str) -> Iterator[tuple[str, Object]]:
    for holder in filter(None, holders or ()):
        for kind, prefix in _PREFIXES.items():
            if reference := holder.get(prefix + suffix):
                yield kind, reference


def _first_part(path: str) -> str:
    """The first component of a path within a volume, or "" if the path means the whole volume."""
    first = next(iter(PurePosixPath(path).parts), "")
    return "" if first == "..data" else first


def content_digest(use: Use, source: Object | None) -> str:
    """A digest of the used keys and values. It is "" if a pod could not start, because the object or a key is missing.

    The digest is not keyed, so it must never leave this process.
    """
    if source is None and use.is_required:
        return ""
    used = [
        (part, key, value)
        for part in ("data", "binaryData")
        for key, value in sorted(((source or {}).get(part) or {}).items())
        if part in use.whole_fields or key in use.keys
    ]
    present = {key for part in ("data", "binaryData") for key in (source or {}).get(part) or ()}
    return hashlib.sha256(json.dumps(used).encode()).hexdigest() if use.required_keys <= present else ""
