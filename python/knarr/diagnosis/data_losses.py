"""Finds the paths at which a change makes a workload lose persistent data, whatever the cause. Pure.

Each path that had data before the change (data_table.py) is resolved as in the container: through the innermost mount
that contains it. So a renamed container or workload loses nothing as long as the path leads to the same files.
"""

import posixpath
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from knarr.conventions.faults import ObjectRef, ref_of
from knarr.conventions.scratch_space import is_scratch_path
from knarr.conventions.workload_kinds import POD_SPEC_PATHS
from knarr.diagnosis.data_table import (
    DataPath,
    DataRow,
    data_table,
    has_workload_as_owner,
    mounts_of,
    ordinals_of,
    runs_pods,
)
from knarr.diagnosis.sub_paths import may_be_equal
from knarr.kits.objects import Object, at
from knarr.kits.text.wording import format_names

#: System directories. Every host has its own, so a pod that mounts one loses no data when it moves to another host.
_SYSTEM_DIRECTORY: Final = re.compile(
    r"/|/(boot|dev|etc|lib|lib64|proc|run|sys|tmp|usr|var/(log|run|lib/(containerd|docker|kubelet)))(/.*)?"
)


class DataLoss(NamedTuple):
    """Data that a workload loses.

    text: a sentence about the workload, such as `it no longer has the volume data at /data, ...`.
    """

    path: DataPath
    former: DataRow
    text: str
    is_certain: bool = True  # False if the subPath has an unresolved variable, so the directory may be unchanged.


class _Container(NamedTuple):
    image: str
    mounts: dict[str, Object]  # by path
    rows: dict[int | None, dict[str, DataRow]]  # by ordinal and path


class _Workloads:
    def __init__(self, objects: Sequence[Object]) -> None:
        self.table = data_table(objects)
        self.items = {ref_of(each): each for each in objects if _is_running_workload(each)}
        self.containers = {ref: _containers_of(each) for ref, each in self.items.items()}
        for path, row in self.table.items():
            container = self.containers[path.workload][path.container]
            container.rows.setdefault(path.ordinal, {})[path.path] = row


def data_losses(
    before: Iterable[Object],
    after: Iterable[Object],
    takeovers: Mapping[ObjectRef, Collection[ObjectRef]] | None = None,
) -> list[DataLoss]:
    """One loss for each workload and path. A workload that only stops loses nothing, because its volumes stay.

    before, after: the objects, as for `data_table`. A claim that is not among them is identified by its name.
    takeovers: maps an old workload to the new workloads that take over its requests. The old workload may keep running.
    """
    old, new = _Workloads(list(before)), _Workloads(list(after))
    added: dict[str, list[ObjectRef]] = {}
    for ref in sorted(new.items.keys() - old.items.keys()):
        added.setdefault(ref.namespace, []).append(ref)
    losses: dict[tuple[ObjectRef, str], DataLoss] = {}
    for path, former in old.table.items():
        if not former.is_lasting or former.claim_state == "unbound" or _is_system_directory(former):
            continue
        ref = path.workload
        text = _describe_workload_loss(ref, path, former, old, new) if ref in new.items else ""
        heirs = (takeovers or {}).get(ref, ()) if ref in new.items else added.get(ref.namespace, ())
        texts = [
            _describe_workload_loss(each, path, former, old, new)
            for each in heirs
            if _is_renamed_workload(each, path, former, old, new)
        ]
        if text := text or (texts[0] if texts and all(texts) else ""):
            losses.setdefault(
                (ref, path.path), DataLoss(path, former, text, not _may_be_same(former, new.table.get(path)))
            )
    return list(losses.values())


def is_bound_to_host(row: DataRow) -> bool:
    """Whether the row is a directory whose data a pod would miss on another node."""
    return row.source == "host" and not _is_system_directory(row)


def _is_system_directory(row: DataRow) -> bool:
    return row.source == "host" and _SYSTEM_DIRECTORY.fullmatch(row.directory) is not None


def _is_running_workload(item: Object) -> bool:
    return item.get("kind") in POD_SPEC_PATHS and runs_pods(item) and not has_workload_as_owner(item)


def _containers_of(workload: Object) -> dict[str, _Container]:
    spec = at(workload, *POD_SPEC_PATHS[workload["kind"]]) or {}
    containers = (*(spec.get("initContainers") or ()), *(spec.get("containers") or ()))
    return {each["name"]: _Container(each.get("image", ""), mounts_of(each), {}) for each in containers}


def _repository(image: str) -> str:
    return re.sub(r"(:[^/:@]+)?(@.*)?$", "", image)


def _is_renamed_workload(ref: ObjectRef, path: DataPath, former: DataRow, old: _Workloads, new: _Workloads) -> bool:
    """Whether a new workload looks like the earlier workload under another name."""
    repository = _repository(old.containers[path.workload][path.container].image)
    return any(
        _repository(each.image) == repository or path.path in each.mounts or _paths_to(former, each)
        for each in new.containers.get(ref, {}).values()
    )


def _describe_workload_loss(ref: ObjectRef, path: DataPath, former: DataRow, old: _Workloads, new: _Workloads) -> str:
    """A sentence that says how the workload `ref` has lost the data that was at `path`, or "" if it has not."""
    containers, earlier = new.containers[ref], old.containers[path.workload]
    ordinal = path.ordinal
    if ordinal is not None and ref.kind == "StatefulSet" and ordinal not in (wanted := ordinals_of(new.items[ref])):
        had = ordinals_of(old.items[path.workload])
        ordinal = next((each for each in (wanted[0], wanted[-1]) if each not in had), None)
        if ordinal is None:  # The StatefulSet was scaled down. That loses nothing, because the pod's claim is kept.
            return ""
    if path.container in containers:
        candidates = [containers[path.container]]
    else:
        candidates = [each for name, each in containers.items() if name not in earlier]
        if not candidates and any(_paths_to(former, each) for each in containers.values()):
            return ""  # A helper container was removed, and the others still have the data.
    role = "gets its requests" if path.workload in new.items else "takes its place"
    subject = "it" if ref == path.workload else f"{ref.kind} {ref.name} {role}, but"
    texts = [
        _describe_container_loss(path, former, earlier[path.container], each, ordinal, may_move=ref.kind == "DaemonSet")
        for each in candidates or containers.values()
    ]
    return f"{subject} {texts[-1]}" if texts and all(texts) else ""


def _describe_container_loss(
    path: DataPath, former: DataRow, earlier: _Container, container: _Container, ordinal: int | None, *, may_move: bool
) -> str:
    what = f"{_describe(former)} at {path.path}"
    present = _look_up(container, ordinal, path.path)
    if present is None or not _is_same_data(former, present):
        text = f"no longer has {what}, so it does not find its earlier data there"
        if present is not None and present.is_lasting:
            is_namesake = _describe(present) == _describe(former)
            return f"{text}. It gets {'another volume of that name' if is_namesake else _describe(present)}"
        moved = [each for each in _paths_to(former, container) if each not in earlier.mounts]
        return f"{text}. What it writes to {path.path} is not kept" + (f". The data is at {moved[0]}" if moved else "")
    if present.is_read_only and not former.is_read_only:
        return f"can no longer write to {what}"
    left, entered = former.nodes - present.nodes, present.nodes - former.nodes
    if former.source == "host" and left and entered and not may_move:
        return f"moves to {format_names(sorted(entered))}, while {what} stays on {format_names(sorted(left))}"
    for inner in sorted(container.mounts.keys() - earlier.mounts.keys()):
        if _inner_mount_hides_data(container, ordinal, inner, path.path, former):
            return f"gets a new mount at {inner}, which covers that part of {what}"
    return ""


def _inner_mount_hides_data(
    container: _Container, ordinal: int | None, inner: str, outer: str, former: DataRow
) -> bool:
    if not inner.startswith(outer.rstrip("/") + "/"):
        return False
    part = posixpath.relpath(inner, outer)
    present = _look_up(container, ordinal, inner)
    if present is None and container.mounts[inner].get("subPath"):  # The mount is a single configuration file.
        return False
    is_same = present is not None and _is_same_data(_row_for_subdirectory(former, part), present)
    return not is_same and not is_scratch_path(part)


def _look_up(container: _Container, ordinal: int | None, path: str) -> DataRow | None:
    """The row for a path in the container. None if the path is in the image, or in a volume without data."""
    above = [each for each in container.mounts if path == each or path.startswith(each.rstrip("/") + "/")]
    point = max(above, key=len, default="")
    own = container.rows.get(ordinal) if ordinal is not None else None
    for rows in (own or {}, container.rows.get(None, {}), *(container.rows.values() if own is None else ())):
        if point in rows:
            return _row_for_subdirectory(rows[point], posixpath.relpath(path, point))
    return None


def _row_for_subdirectory(row: DataRow, part: str) -> DataRow:
    return row if part == "." else replace(row, directory=posixpath.join(row.directory, part))


def _is_same_data(former: DataRow, present: DataRow) -> bool:
    if (former.source, former.directory) != (present.source, present.directory):
        return False
    if former.source == "host":
        return True
    return present.has_data_of(former) if former.identity else former.claim == present.claim


def _may_be_same(former: DataRow, present: DataRow | None) -> bool:
    if present is None or present.directory == former.directory or present.is_read_only > former.is_read_only:
        return False
    is_same_volume = _is_same_data(former, replace(present, directory=former.directory))
    return is_same_volume and may_be_equal(former.directory, present.directory)


def _paths_to(former: DataRow, container: _Container) -> list[str]:
    return sorted(path for rows in container.rows.values() for path, row in rows.items() if _is_same_data(former, row))


def _describe(row: DataRow) -> str:
    if row.source == "host":
        return f"the host's directory {row.directory}"
    return f"the directory {row.directory} of the volume {row.claim}" if row.directory else f"the volume {row.claim}"
