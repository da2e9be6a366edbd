"""The table of data: what each workload finds at each of its paths. Pure, and linear in the objects.

    a container's path --> a claim --> its volume, by identity --> the node, the newest backup, the entry in the bin
                       --> a directory of a host
                       --> space that goes with the pod: an emptyDir, an ephemeral claim, an image's VOLUME

Compare two tables with `changed_rows` to see whether a change takes data from a workload, whatever its cause.
"""

import json
import posixpath
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, Literal, NamedTuple

from knarr.conventions.faults import ObjectRef, ref_of
from knarr.conventions.scratch_space import is_scratch_path
from knarr.conventions.workload_kinds import POD_SPEC_PATHS, WORKLOAD_KINDS, workload_kind
from knarr.diagnosis.sub_paths import sub_path
from knarr.kits.objects import (
    Object,
    at,
    controller_of,
    has_ended,
    is_condition_true,
    is_terminating,
    name_of,
    namespace_of,
    uid_of,
)
from knarr.volumes.conventions.backups import BackupResult, host_of, is_local_path

Source = Literal["claim", "host", "emptyDir", "ephemeral", "image"]
ClaimState = Literal["bound", "unbound", "terminating", "absent"]
"""`bound`: the claim names a volume, which need not exist. `unbound`: it will get any volume, usually a new one."""

_NO_BACKUP: Final = BackupResult()
_SPECIAL_FILES: Final = ("Socket", "CharDevice")
_FIELDS_OF_A_PLACE: Final = ("local", "hostPath", "nfs", "iscsi", "fc")


class DataPath(NamedTuple):
    """The key of a row."""

    workload: ObjectRef  # the workload that users edit, or a pod without such an owner
    ordinal: int | None  # the ordinal of a StatefulSet's pod, if each pod has its own claim
    container: str
    path: str


@dataclass(frozen=True, slots=True, kw_only=True)
class DataRow:
    """The storage behind a path. A field is empty if it is unknown or does not apply."""

    source: Source
    directory: str = ""  # the path on the host, or the subPath in a volume
    is_read_only: bool = False
    claim: str = ""  # in the workload's namespace
    claim_state: ClaimState | None = None
    is_from_template: bool = False  # If True, the StatefulSet creates an empty claim when the claim is missing.
    volume: str = ""  # the name of the PersistentVolume
    identity: str = ""  # The identity of the volume's data. Unlike a claim's name, it is never given to other data.
    nodes: frozenset[str] = frozenset()  # the host name of a local volume, or the nodes of the pods
    pod_uids: frozenset[str] = frozenset()  # the uids of the pods whose deletion deletes the data
    backup: BackupResult = _NO_BACKUP  # the newest backup
    bin_entry: str = ""  # ID@NODE

    @property
    def is_lasting(self) -> bool:
        """Whether the data outlives its pod."""
        return self.source in ("claim", "host")

    def has_data_of(self, former: DataRow) -> bool:
        """Whether this row leads to the same data as the row `former`."""
        if (self.source, self.directory) != (former.source, former.directory):
            return False
        if self.source == "claim":
            is_newly_doomed = self.claim_state == "terminating" and former.claim_state != "terminating"
            return not is_newly_doomed and self.identity == former.identity
        if self.source == "host":
            return not self.nodes or former.nodes <= self.nodes
        return former.pod_uids <= self.pod_uids


DataTable = dict[DataPath, DataRow]


def data_table(
    objects: Iterable[Object],
    *,
    bin_entries: Mapping[str, str] | None = None,
    image_volumes: Mapping[str, Sequence[str]] | None = None,
) -> DataTable:
    """The rows of all workloads that run pods. A workload that is scaled to 0, suspended or finished has no rows.

    objects: workloads, pods, claims and PersistentVolumes, with `apiVersion` and `kind`. Others are ignored.
    bin_entries: ID@NODE by the name of the volume.
    image_volumes: the paths that each image declares as VOLUME.
    """
    index = _Index(objects, bin_entries or {})
    table: DataTable = {}
    for workload in index.workloads:
        if runs_pods(workload) and not has_workload_as_owner(workload):
            table.update(_rows(workload, index, image_volumes or {}))
    return table


def claim_row(claim: Object, volume: Object | None, bin_entry: str = "") -> DataRow:
    """The row that describes a claim's storage. volume: the volume that the claim names, if it is known."""
    volume_name = at(claim, "spec", "volumeName") or ""
    host = host_of(volume) if volume else ""
    return DataRow(
        source="claim",
        claim=name_of(claim),
        claim_state="terminating" if is_terminating(claim) else "bound" if volume_name else "unbound",
        volume=volume_name,
        identity=_identity(volume) if volume else volume_name,
        nodes=frozenset({host} - {""}),
        backup=BackupResult.of(volume) if volume else _NO_BACKUP,
        bin_entry=bin_entry,
    )


def changed_rows(before: DataTable, after: DataTable) -> Iterator[tuple[DataPath, DataRow, DataRow | None]]:
    """Yield (path, old row, new row) for each path that had data and no longer leads to that data.

    The new row is None if the path is gone.
    """
    for path, former in before.items():
        present = after.get(path)
        had_data = bool(former.identity) or former.source != "claim"
        if had_data and (present is None or not present.has_data_of(former)):
            yield path, former, present


def runs_pods(workload: Object) -> bool:
    """Whether a built-in workload or a pod is meant to run now."""
    if is_terminating(workload) or at(workload, "spec", "suspend") or at(workload, "spec", "replicas") == 0:
        return False
    if workload["kind"] == "Job":
        return not any(is_condition_true(workload, each) for each in ("Complete", "Failed"))
    return not has_ended(workload)


def ordinals_of(stateful_set: Object) -> range:
    first = at(stateful_set, "spec", "ordinals", "start") or 0
    replicas = at(stateful_set, "spec", "replicas")
    return range(first, first + (1 if replicas is None else replicas))


class _Index:
    def __init__(self, objects: Iterable[Object], bin_entries: Mapping[str, str]) -> None:
        self.workloads: list[Object] = []
        self._claims: dict[tuple[str, str], Object] = {}
        self._volumes: dict[str, Object] = {}
        self._bin_entries = bin_entries
        for item in objects:
            api_version, kind = item.get("apiVersion", ""), item.get("kind", "")
            if (api_version, kind) == ("v1", "PersistentVolumeClaim"):
                self._claims[namespace_of(item), name_of(item)] = item
            elif (api_version, kind) == ("v1", "PersistentVolume"):
                self._volumes[name_of(item)] = item
            elif (api_version, kind) == ("v1", "Pod") or workload_kind(api_version, kind):
                self.workloads.append(item)
        self.pods = _pods_by_workload(self.workloads)

    def row_of_claim(self, namespace: str, name: str) -> DataRow:
        claim = self._claims.get((namespace, name))
        if claim is None:
            return DataRow(source="claim", claim=name, claim_state="absent")
        volume = at(claim, "spec", "volumeName") or ""
        return claim_row(claim, self._volumes.get(volume), self._bin_entries.get(volume, ""))


def _identity(volume: Object) -> str:
    """The identity of a volume's data.

    A provisioned local volume is identified by its name. That name is unique, and stays the same when the volume is
    moved or restored from the bin. Any other PersistentVolume is identified by its location if possible, because its
    name may be reused for another location.
    """
    spec = volume["spec"]
    if "csi" in spec:
        return f"{at(spec, 'csi', 'driver')}/{at(spec, 'csi', 'volumeHandle')}"
    place = {field: spec[field] for field in _FIELDS_OF_A_PLACE if field in spec}
    if is_local_path(volume) or not place:
        return name_of(volume)
    return json.dumps([place, host_of(volume)], sort_keys=True)


def has_workload_as_owner(item: Object) -> bool:
    owner = controller_of(item)
    return workload_kind(owner.get("apiVersion", ""), owner.get("kind", "")) is not None


def _pods_by_workload(workloads: Sequence[Object]) -> dict[str, list[Object]]:
    """The scheduled pods that are still active, indexed by their own uid and by the uid of each workload above them."""
    owners = {uid_of(each): controller_of(each).get("uid", "") for each in workloads}
    pods: dict[str, list[Object]] = {}
    for pod in workloads:
        if pod["kind"] == "Pod" and at(pod, "spec", "nodeName") and runs_pods(pod):
            uid = uid_of(pod)
            for _ in WORKLOAD_KINDS:  # The depth is limited, because owners can form a cycle.
                if uid:
                    pods.setdefault(uid, []).append(pod)
                    uid = owners.get(uid, "")
    return pods


def _rows(
    workload: Object, index: _Index, image_volumes: Mapping[str, Sequence[str]]
) -> Iterator[tuple[DataPath, DataRow]]:
    ref = ref_of(workload)
    spec = at(workload, *POD_SPEC_PATHS[ref.kind]) or {}
    volumes = {each["name"]: each for each in spec.get("volumes") or ()}
    templates = {at(each, "metadata", "name") for each in at(workload, "spec", "volumeClaimTemplates") or ()}
    pods = index.pods.get(uid_of(workload), ())
    nodes = frozenset(pod["spec"]["nodeName"] for pod in pods)
    of_pods = DataRow(source="emptyDir", nodes=nodes, pod_uids=frozenset(map(uid_of, pods)))
    for container in (*(spec.get("initContainers") or ()), *(spec.get("containers") or ())):
        mounts = mounts_of(container)
        for path, mount in mounts.items():
            part = sub_path(container, mount)
            volume = volumes.get(mount["name"], {})
            is_read_only = bool(mount.get("readOnly") or at(volume, "persistentVolumeClaim", "readOnly"))
            if mount["name"] in templates:
                for ordinal in ordinals_of(workload):
                    own = index.row_of_claim(ref.namespace, f"{mount['name']}-{ref.name}-{ordinal}")
                    own = replace(own, directory=_join_path(part), is_from_template=True, is_read_only=is_read_only)
                    yield DataPath(ref, ordinal, container["name"], path), own
            elif row := _volume_row(volume, part, ref.namespace, index, of_pods):
                yield DataPath(ref, None, container["name"], path), replace(row, is_read_only=is_read_only)
        for path in map(_join_path, image_volumes.get(container.get("image", ""), ())):
            if path not in mounts:  # The runtime covers the path with a new directory, even inside a mounted volume.
                yield DataPath(ref, None, container["name"], path), replace(of_pods, source="image")


def mounts_of(container: Object) -> dict[str, Object]:
    """The mounts and block devices, by their paths."""
    mounts = {_join_path("/", each["mountPath"]): each for each in container.get("volumeMounts") or ()}
    return mounts | {_join_path("/", each["devicePath"]): each for each in container.get("volumeDevices") or ()}


def ephemeral_paths(workload: Object) -> dict[str, bool]:
    """The mount paths of the volumes that are deleted with the pod, and whether each path may hold data.

    A volume in memory holds no data, and neither does a mount that is read-only or named like scratch space.
    """
    spec = at(workload, *POD_SPEC_PATHS[workload["kind"]]) or {}
    volumes = {each["name"]: each for each in spec.get("volumes") or () if each.keys() & {"emptyDir", "ephemeral"}}
    sidecars = [each for each in spec.get("initContainers") or () if "restartPolicy" in each]
    mounts = [each for one in (*sidecars, *spec.get("containers", ())) for each in mounts_of(one).items()]
    mounts = [(path, mount) for path, mount in mounts if mount["name"] in volumes]
    scratch = {name for name, each in volumes.items() if at(each, "emptyDir", "medium") or is_scratch_path(name)}
    paths: dict[str, bool] = {}
    for path, mount in mounts:
        is_scratch = mount["name"] in scratch or is_scratch_path(path) or bool(mount.get("readOnly"))
        paths[path] = paths.get(path, False) or not is_scratch
    return paths


def _volume_row(volume: Object, part: str, namespace: str, index: _Index, of_pods: DataRow) -> DataRow | None:
    """The row of a volume; None for a volume without data of its own, such as a ConfigMap or a socket."""
    if claim := at(volume, "persistentVolumeClaim", "claimName"):
        return replace(index.row_of_claim(namespace, claim), directory=_join_path(part))
    if (directory := at(volume, "hostPath", "path")) and at(volume, "hostPath", "type") not in _SPECIAL_FILES:
        return DataRow(source="host", directory=_join_path(directory, part), nodes=of_pods.nodes)
    if "emptyDir" in volume:
        return replace(of_pods, directory=_join_path(part))
    if "ephemeral" in volume:
        return replace(of_pods, source="ephemeral", directory=_join_path(part))
    return None


def _join_path(*parts: str) -> str:
    """A path in its shortest form; "" for the top of a volume."""
    path = posixpath.normpath(posixpath.join(*parts))
    return "" if path == "." else path
