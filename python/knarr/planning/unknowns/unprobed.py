"""The changes to a pod that may break it even though its probe passes.

A passing probe counts as proof only for the fields that an ordinary release changes. A change to any other field,
including future ones, is reported here.
"""

from collections.abc import Iterator
from typing import Final

from knarr.client.protocol import Object
from knarr.diagnosis.data_table import mounts_of
from knarr.diagnosis.sub_paths import open_variables, sub_path
from knarr.kits.objects import annotations_of, at, labels_of
from knarr.kits.text.quantity import quantity
from knarr.planning.unknowns import mounts, pod_specs

#: The risky fields that an ordinary release changes. A passing probe counts as proof that such a change works. Mounts
#: and resources are still compared in detail.
_ORDINARY_FIELDS: Final = frozenset(
    {"args", "command", "env", "envFrom", "image", "resources", "stdin", "stdinOnce", "tty", "volumeMounts"}
)
_ORDINARY_RESOURCES: Final = ("cpu", "memory", "ephemeral-storage")


def unprobed_changes(
    old_pod: Object, new_pod: Object, keys: tuple[mounts.KeysOf, mounts.KeysOf] | None
) -> Iterator[tuple[str, str]]:
    """Yield the changes that probes do not cover, each as (the field, a clause that says what may go wrong).

    The pods may be pod templates.
    keys: the keys of ConfigMaps and Secrets before and after, or None if the change cannot touch any file.
    """
    old, new = old_pod["spec"], new_pod["spec"]
    fields = pod_specs.changed_pod_fields(old, new)
    earlier = {each["name"]: each for each in pod_specs.all_containers(old)}
    for container in pod_specs.all_containers(new):
        name = container["name"]
        former = earlier.get(name, {})
        if _is_lower(*(at(each, "resources", "limits", "ephemeral-storage") for each in (former, container))):
            yield "ephemeral-storage limit", "a pod that exceeds it is evicted, also after it has become ready"
        if not former:
            continue
        fields += pod_specs.changed_container_fields(former, container)
        fields += sorted({key for key, _ in _other_resources(former) - _other_resources(container)})
        fields += (f"the mount at {path}" for path in mounts.changed_mounts(old, former, new, container))
        for loss in mounts.lost_files(old, former, new, container, keys) if keys else ():
            yield "mounted files", f"the container {name} {loss}, which its probe may not need"
        sources = _path_sources(old_pod, former)
        for path, source in _path_sources(new_pod, container).items():
            if sources.get(path, source) != source:
                yield "subPathExpr's variable", f"the container {name} may get another directory at {path}"
    limits = {each["name"]: at(each, "emptyDir", "sizeLimit") for each in old.get("volumes") or ()}
    for volume in new.get("volumes") or ():
        if _is_lower(limits.get(volume["name"]), at(volume, "emptyDir", "sizeLimit")):
            yield "sizeLimit", f"a pod may outgrow the volume {volume['name']} after it has become ready"
    names = {each["name"] for each in pod_specs.all_containers(new)}
    for name in (each["name"] for each in pod_specs.running_containers(old) if each["name"] not in names):
        yield "containers", f"no probe shows that the container {name} was not needed"
    for field in (each for each in fields if each not in _ORDINARY_FIELDS):
        yield field, "a probe can pass although requests or writes fail"


def _is_lower(old: str | None, new: str | None) -> bool:
    """Whether the new limit is lower than the old one. None and 0 mean no limit."""
    before, after = (quantity(each or "0") for each in (old, new))
    return bool(after) and (not before or after < before)


def _other_resources(container: Object) -> set[tuple[str, str]]:
    """A container's devices and huge pages."""
    limits = at(container, "resources", "limits") or {}
    claims = {("resources.claims", each["name"]) for each in at(container, "resources", "claims") or ()}
    return {each for each in limits.items() if each[0] not in _ORDINARY_RESOURCES} | claims


def _path_sources(pod: Object, container: Object) -> dict[str, list[object]]:
    """Where the unresolved variables of each subPathExpr come from, by the mount's path."""
    entries = {each["name"]: each.get("valueFrom") for each in container.get("env") or ()}
    metadata = {f"metadata.labels['{key}']": value for key, value in labels_of(pod).items()}
    metadata |= {f"metadata.annotations['{key}']": value for key, value in annotations_of(pod).items()}
    found: dict[str, list[object]] = {}
    for path, mount in mounts_of(container).items():
        for name in open_variables(sub_path(container, mount)) if mount.get("subPathExpr") else ():
            source = entries.get(name)
            value = metadata.get(at(source, "fieldRef", "fieldPath"))
            found.setdefault(path, []).append((source or container.get("envFrom"), value))
    return found
