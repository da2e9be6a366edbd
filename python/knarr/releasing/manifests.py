"""The steps of a release of plain manifests. The caller says only how one object is written.

1. Everything except workloads and routes; new workloads; Services and policies that only widen access.
2. Workloads that stop their old pod first, such as databases, because other workloads may need the new version.
3. Jobs, such as migrations.
4. The other workloads. If a Service must change to reach the new pods, it is written as soon as one new pod is ready.
5. The other Services, routes and policies.
6. Removals.
"""

from abc import abstractmethod
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from knarr.client import resources
from knarr.client.errors import ApiError, ConnectionFailed, Forbidden, NotFound
from knarr.client.http import HttpClient
from knarr.client.protocol import Resource
from knarr.client.wire import finish
from knarr.conventions.faults import ObjectRef
from knarr.diagnosis.data_table import data_table
from knarr.kits.objects import Object, name_of, namespace_of
from knarr.planning.writes import Write
from knarr.releasing.change import Change, Switch
from knarr.releasing.earlier_runs import EarlierRuns
from knarr.releasing.errors import Fault, ReleaseFailed
from knarr.releasing.preparing import located
from knarr.releasing.writes import (
    Effect,
    existed,
    has_new_template,
    is_changed,
    is_new,
    is_routing,
    only_widens_access,
    remaining,
    runs_now,
    selects,
    stops_first,
)
lazy from knarr.planning.rehearsal import Rehearsal

#: Other objects depend on these kinds. The server may refuse an object just because its prerequisite is still missing.
_PREREQUISITES: Final = (
    "Namespace",
    "CustomResourceDefinition",
    "PriorityClass",
    "RuntimeClass",
    "ResourceQuota",
    "LimitRange",
    "ServiceAccount",
    "ClusterRole",
    "Role",
)


class Manifest(NamedTuple):
    """An object of a release. item: the object, with its name and, for a namespaced kind, its namespace."""

    resource: Resource
    item: Object

    @property
    def ref(self) -> ObjectRef:
        return ObjectRef(self.resource.api_version, self.resource.kind, namespace_of(self.item), name_of(self.item))


class ManifestChange(Change):
    def __init__(self, http: HttpClient, manifests: Sequence[Manifest]) -> None:
        self._http = http
        self._manifests = sorted(manifests, key=_rank)
        self._writes: dict[ObjectRef, Write] = {}
        self._removals: list[Manifest] = []
        self._unwritten: list[Manifest] = []
        self.results: dict[ObjectRef, Object] = {}

    @abstractmethod
    def write(self, http: HttpClient, manifest: Manifest, *, is_trial: bool, is_dry_run: bool = False) -> Object:
        """Create or update one object.

        is_trial: the write is a dry run or goes to a plan's copy, so nothing is printed.
        """

    def stale(self, live: Sequence[Object]) -> Sequence[Manifest]:
        """The objects to remove. live: the existing objects of the manifests."""
        return ()

    def delete(self, http: HttpClient, manifests: Sequence[Manifest], *, is_trial: bool) -> None:
        """Delete what `stale` has returned."""

    def scope(self) -> list[ObjectRef]:
        return [each.ref for each in self._manifests]

    def wanted(self) -> list[Object]:
        return [each.item for each in self._manifests]

    def writes(self, earlier: EarlierRuns) -> list[Write]:
        self._writes = {}
        for manifest in self._manifests:
            self._writes[manifest.ref] = earlier.mark(self._write_of(manifest, earlier))
        self._removals = list(self.stale([each.before for each in self._writes.values() if each.before]))
        removals = [Write(each.resource, *each.ref[2:], each.item, None) for each in self._removals]
        self._check_successors()
        return [*self._writes.values(), *removals]

    def _write_of(self, manifest: Manifest, earlier: EarlierRuns) -> Write:
        ref = manifest.ref
        try:
            before = finish(self._http.get(manifest.resource, ref.name, ref.namespace))
        except NotFound:
            before = None
            if manifest.resource == resources.JOBS and (job := earlier.vanished_job(self._http, ref)):
                return Write(manifest.resource, ref.namespace, ref.name, job, job)
        return Write(manifest.resource, ref.namespace, ref.name, before, self._dry_run_result(manifest, before))

    def _check_successors(self) -> None:
        """Refuse a new workload that shares a claim with a removed one.

        Removals come last, so a renamed workload would run beside its predecessor on the same data.
        """
        leaving = {claim: each.ref for each in self._removals for claim in _claims(each.item)}
        for ref, write in self._writes.items():
            for claim in (_claims(write.after) - _claims(write.before)) & leaving.keys():
                problem = f"{ref} would write to the volume {claim[1]} while {leaving[claim]} still does"
                hint = f"nothing was changed; first scale {leaving[claim]} to 0, or keep its name"
                raise ReleaseFailed(located(self, ref, problem), hint)

    def _dry_run_result(self, manifest: Manifest, before: Object | None) -> Object:
        try:
            return self.write(self._http, manifest, is_trial=True, is_dry_run=True)
        except Forbidden, NotFound:
            earlier = (each for each in self._writes.values() if each.resource.kind in _PREREQUISITES)
            if before or not any(map(is_changed, earlier)):
                raise
            return manifest.item

    def rehearse(self, rehearsal: Rehearsal) -> None:
        """Write all objects to the plan's copy, where the order does not matter.

        Kinds that are not served yet are left out.
        """
        definitions = (each for each in self._writes.values() if each.resource == resources.CUSTOM_RESOURCE_DEFINITIONS)
        unserved = {each.name for each in definitions if is_changed(each)}
        for namespace in {each.ref.namespace for each in self._manifests if each.resource == resources.JOBS}:
            jobs = (each.ref for each in self._manifests if each.resource == resources.JOBS)
            rehearsal.complete_jobs(namespace, [each.name for each in jobs if each.namespace == namespace])
        for manifest in self._manifests:
            if manifest.resource.group_resource not in unserved:
                self.write(rehearsal.client, manifest, is_trial=True)
        self.delete(rehearsal.client, self._removals, is_trial=True)

    def start(self, switch: Switch) -> None:
        self._unwritten = list(self._manifests)
        self._write_where(switch, self._goes_first)
        switch.wait(self._write_where(switch, _stops_old_pod_first), lambda: self._follow_new_pods(switch))
        self._write_where(switch, lambda write: write.resource == resources.JOBS)
        switch.wait([each.item for each in self._manifests if each.resource == resources.JOBS])
        self._write_where(switch, lambda write: not is_routing(write.after or {}))
        switch.wait([each.item for each in self._manifests], lambda: self._follow_new_pods(switch))

    def route(self, switch: Switch) -> None:
        self._write_where(switch, lambda write: True)

    def remove(self, switch: Switch) -> None:
        self.delete(self._http, self._removals, is_trial=False)

    def _goes_first(self, write: Write) -> bool:
        """Whether a write belongs to the first step.

        A new workload belongs to that step, unless an existing Service selects its pods.
        """
        assert write.after is not None
        if is_routing(write.after):
            return only_widens_access(write)
        if not runs_now(write.after):
            return True
        services = (each for each in self._writes.values() if each.resource == resources.SERVICES)
        is_unseen = not existed(write) and not any(existed(x) and selects(x.before, write.after) for x in services)
        return is_unseen and write.resource != resources.JOBS

    def _follow_new_pods(self, switch: Switch) -> None:
        """Write a changed Service as soon as one of the new pods that it selects is ready.

        The write cannot wait until the rollout ends, because the old pods stop during the rollout.
        """
        serving = [
            each
            for each in self._writes.values()
            if each.after and has_new_template(each) and switch.has_ready_pod(each.after)
        ]

        def must_follow(service: Write) -> bool:
            # After an earlier run's write, the labels of the old pods are no longer known.
            earlier = (each for each in serving if Effect.TEMPLATE in each.done or selects(service.before, each.before))
            return service.resource == resources.SERVICES and any(selects(service.after, x.after) for x in earlier)

        self._write_where(switch, must_follow)

    def _write_where(self, switch: Switch, is_due: Callable[[Write], bool]) -> list[Object]:
        due = [each for each in self._unwritten if is_due(self._writes[each.ref])]
        self._unwritten = [each for each in self._unwritten if not is_due(self._writes[each.ref])]
        for manifest in due:
            gated = manifest._replace(item=switch.gated(manifest.item))
            try:
                started = _started_job(self._writes[manifest.ref])
                self.results[manifest.ref] = started or self.write(self._http, gated, is_trial=False)
                switch.note_written(self.results[manifest.ref])
            except ConnectionFailed:
                raise
            except ApiError as error:
                raise Fault(
                    f"the cluster rejects {self.title(manifest.ref)}: {error.message}", manifest.item
                ) from error
        return [each.item for each in due]


def _started_job(write: Write) -> Object | None:
    """The Job that an earlier run has created. It may delete itself at any time, and a write would then recreate it."""
    is_started = write.resource == resources.JOBS and is_new(write) and not is_changed(remaining(write))
    return write.before if is_started else None


def _rank(manifest: Manifest) -> int:
    """A manifest's place in the order of writes, so that pods find what they need when they start."""
    kind = manifest.resource.kind
    return _PREREQUISITES.index(kind) if kind in _PREREQUISITES else len(_PREREQUISITES) + runs_now(manifest.item)


def _claims(item: Object | None) -> set[tuple[str, str]]:
    """The namespace and name of each claim that an object's pods can write to."""
    rows = data_table([item] if item and runs_now(item) else []).items()
    return {(path.workload.namespace, row.claim) for path, row in rows if row.claim and not row.is_read_only}


def _stops_old_pod_first(write: Write) -> bool:
    return write.after is not None and has_new_template(write) and stops_first(write.after)
