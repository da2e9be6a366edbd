"""Compares a project with what the cluster runs, and gives its objects their final form. It changes nothing."""

import json
from collections.abc import Iterator
from typing import Final

from knarr.cluster.refusal import Refusal
from knarr.compose import bind_directories, checks, handover, identity
from knarr.compose.component import Component
from knarr.compose.deployed import HEALTH_SECONDS
from knarr.compose.hidden_data import Release, find_hidden_data
from knarr.compose.names import object_name, reference_to
from knarr.compose.placement.decision import place
from knarr.compose.preparation import Prepared
from knarr.compose.proxies import resolves_once
from knarr.compose.removal import CLAIM, DEPENDS_ON
from knarr.compose.request import Request, dependencies_of
from knarr.compose.stored import DATA, ROUTES, STOPPED_REPLICAS, WORKLOADS, Stored, service_of
from knarr.compose.versions import choose_versions
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.kits.objects import Object, annotations_of, at, is_condition_true, is_terminating, name_of
from knarr.kits.system.paths import short_id
from knarr.releasing.earlier_runs import EarlierRuns
from knarr.releasing.writes import CREATING, REPLACING_PODS, RESTARTED_AT, new_restart_time

#: On a Job: a digest of the spec that it was created from. The server adds labels, so specs cannot be compared.
JOB_DIGEST: Final = "knarr.dev/spec-digest"


def _ref_of(component: Component) -> ObjectRef:
    return ref_of(component.workload)


class Differences:
    """The differences between a project and the cluster. Raises Refusal, ApiError.

    present: the project's workloads and routes in the cluster, by their references.
    is_partial: whether the user has named only some of the deployed services.
    new: the claims, and the versions of Secrets and ConfigMaps, that do not exist yet.
    leaving: the workloads and routes that are no longer in the Compose file, or are being deleted.
    replaced: the titles of the services that get new containers.
    started: the titles of the services that have got new containers in an earlier run of this release.
    stranded: for each unchanged service that cannot run now, why not.
    accepted: the result of each object's dry run, by its reference. Empty if the namespace is missing.
    """

    def __init__(self, stored: Stored, prepared: Prepared, request: Request, earlier: EarlierRuns) -> None:
        self._earlier = earlier
        self._stored = stored
        self._images = prepared.images
        self._request = request
        self.application = application = prepared.application
        self.components = application.components
        titles = {*request.project.config["services"], *request.project.inactive}
        self.untouched = {object_name(each) for each in titles - {each.title for each in self.components}}
        self.has_namespace = checks.has_namespace(stored)
        self.placements = place(stored, application)
        live = stored.own(*WORKLOADS, *ROUTES)
        self.present = {reference_to(each): each for each in live if not is_terminating(each)}
        self.is_partial = bool(request.services) and any(service_of(each) in self.untouched for each in live)
        self.new = checks.missing_claims(stored, application)
        self._finish_objects()
        self.leaving = [each for each in live if self._is_leaving(each)]
        self.replaced: set[str] = set()
        self.started = {each.title for each in self.components if self._was_started(each)}
        self.accepted: dict[str, Object] = {}
        self._find_replaced()
        self.stranded = dict(self._find_stranded())
        if self.has_namespace:
            self.accepted = self.check_accepted(stored)
        self.hidden_data = self._find_hidden_data(live)

    @property
    def renewed(self) -> set[str]:
        """The titles of the services that get new containers in any run of this release."""
        return self.replaced | self.started

    def was_running(self, component: Component) -> bool:
        """Whether a service that is no Job had a ready container before the release."""
        if component.title in self.started:
            return not component.restarts.is_job and str(_ref_of(component)) in self._earlier.working
        return bool(at(self.present_of(component.workload), "status", "readyReplicas"))

    def present_of(self, item: Object) -> Object | None:
        return self.present.get(reference_to(item))

    def objects(self) -> list[Object]:
        """The objects that `up` writes, apart from `new`."""
        own = (item for each in self.components for item in (*each.names, each.workload, *each.routes))
        return [self.application.policy, *own]

    def new_claims(self) -> list[str]:
        return [name_of(each) for each in self.new if each["kind"] == CLAIM]

    def check_accepted(self, stored: Stored) -> dict[str, Object]:
        """Check that the server accepts the objects and their pods.

        The namespace must exist. Raises Refusal, ApiError.
        """
        accepted = checks.check_accepted(stored, self.new, self.objects())
        checks.check_pods_admitted(stored, [each for each in self.components if each.title in self.replaced])
        return accepted

    def _finish_objects(self) -> None:
        request = self._request
        origin = {identity.DIRECTORY: str(request.directory or "")} | identity.files_annotation(request.project.files)
        policy = self.application.policy
        earlier = annotations_of(self.present_of(policy)) if request.services else {}
        policy["metadata"]["annotations"] = origin | {key: earlier[key] for key in origin.keys() & earlier.keys()}
        versions = self._stored.own(*DATA)
        for each in self.components:
            self.new += choose_versions(each, versions)
            handover.keep_port_names(each, self.present)
            names = " ".join(object_name(other.title) for other in each.dependencies)
            each.workload["metadata"].setdefault("annotations", {})[DEPENDS_ON] = names
            if each.health_seconds_max:
                each.workload["metadata"]["annotations"][HEALTH_SECONDS] = str(each.health_seconds_max)
        for item in (*self.new, *self.objects()):
            item["metadata"]["namespace"] = self._stored.namespace

    def _is_leaving(self, item: Object) -> bool:
        """Whether an object is to be deleted. If the user has named services, only their objects are deleted."""
        if service_of(item) in self.untouched:
            return False
        if self._request.services and service_of(item) not in {each.name for each in self.components}:
            return False
        return is_terminating(item) or reference_to(item) not in set(map(reference_to, self.objects()))

    def followed_by(self, component: Component) -> set[str]:
        """The titles of the services whose restart also restarts this component."""
        is_proxy = resolves_once(component.workload) and not self.placements.of[component.title].obstacle
        servers = {each.title for each in self.components if each.restarts.serves or not each.restarts.is_job}
        return {each.title for each in component.dependencies if each.restart or (is_proxy and each.title in servers)}

    def _was_started(self, component: Component) -> bool:
        done = self._earlier.done(_ref_of(component), self.present_of(component.workload))
        return bool(done & (CREATING | REPLACING_PODS))

    def _is_owed(self, component: Component) -> bool:
        """Whether the last run of this release meant to give a service new containers, and did not get to it."""
        return self._earlier.owes_pods(_ref_of(component), self.present_of(component.workload))

    def _has_exited(self, component: Component, present: Object) -> bool:
        """Whether an interrupted run has stopped a service without a restart policy, because it exited with 0."""
        is_stopped = present["spec"].get("replicas") == 0 and STOPPED_REPLICAS not in annotations_of(present)
        is_own = component.title in self.started - self.replaced and self._earlier.is_repeated(_ref_of(component))
        return is_stopped and is_own and not component.restarts.is_stated

    def _find_replaced(self) -> None:
        for component in self.components:
            present = self.present_of(component.workload)
            must_restart = bind_directories.have_changed(component.workload, present)
            causes = self.renewed if self._is_owed(component) else self.replaced
            must_restart |= not causes.isdisjoint(self.followed_by(component))
            earlier = self._earlier_form(component) if present and not must_restart else None
            if present and earlier and not self._differs(earlier, present, must_restart):
                component.workload = earlier.workload
            elif self._differs(component, present, must_restart):
                self.replaced.add(component.title)
            if present and self._has_exited(component, present):
                component.workload["spec"]["replicas"] = 0
        changed = set(self.replaced)
        for component in self.components:
            present = self.present_of(component.workload)
            if present and component.restarts.is_job and self._must_run_again(component, present, changed):
                self.replaced.add(component.title)

    def _earlier_form(self, component: Component) -> Component | None:
        """A copy of the component with its running workload's placement and image name.

        The copy is compared with the cluster, so that a change of only the placement or the name causes no restart.
        """
        earlier = self.placements.earlier_form(component)
        return (self._images and self._images.earlier_form(earlier or component)) or earlier

    def _differs(self, component: Component, present: Object | None, must_restart: bool) -> bool:
        """Whether a service needs new containers.

        This also sets a Job's digest, and the time of a Deployment's restart.
        """
        workload = component.workload
        if component.restarts.is_job:
            digest = short_id(json.dumps(workload["spec"], sort_keys=True))
            workload["metadata"]["annotations"][JOB_DIGEST] = digest
            return must_restart or annotations_of(present).get(JOB_DIGEST) != digest
        if present is None:
            return True
        restarted_at = annotations_of(present["spec"]["template"]).get(RESTARTED_AT)
        if restarted_at := new_restart_time() if must_restart else restarted_at:
            component.template["metadata"].setdefault("annotations", {})[RESTARTED_AT] = restarted_at
        result = checks.check_accepted(self._stored, [], [workload])[reference_to(workload)]
        return bool(result["spec"]["template"] != present["spec"]["template"])

    def _must_run_again(self, component: Component, job: Object, changed: set[str]) -> bool:
        """Whether a Job that has ended runs again.

        It does if it failed, if it is a server, if the user has named it, or if a change may affect it.

        A Job that an interrupted run of this release has started runs again only for a change that is new since then.

        An undo may bring back a suspended Job. That Job also runs again, because it would otherwise never end.
        """
        ends = {each["type"] for each in at(job, "status", "conditions") or () if each["status"] == "True"}
        has_had_its_run = component.title in self.started and self._earlier.is_repeated(_ref_of(component))
        if job["spec"].get("suspend") and "Complete" not in ends:
            return True
        if ends.isdisjoint({"Complete", "Failed", "FailureTarget"}):
            return False
        if self._is_owed(component):
            return True
        if component.title in self.started:
            owed = filter(self._is_owed, self.components)
            changed = changed - {each.title for each in owed if self._earlier.is_same_request(_ref_of(each))}
        related = dependencies_of(self.components, [component.title])
        related |= {title for title in changed if component.title in dependencies_of(self.components, [title])}
        reads_host_files = any("hostPath" in each for each in component.template["spec"].get("volumes", ()))
        has_new_volume = not set(self.new_claims()).isdisjoint(component.claims)
        is_wanted = component.restarts.serves or component.title in self._request.services
        runs_each_time = "Complete" not in ends or reads_host_files or is_wanted
        return bool(related & changed) or has_new_volume or (runs_each_time and not has_had_its_run)

    def _find_stranded(self) -> Iterator[tuple[str, str]]:
        for component in self.components:
            obstacle = self.placements.of[component.title].obstacle
            if not obstacle or component.workload["spec"].get("replicas") == 0:
                continue
            present = self.present_of(component.workload)
            is_needed = component.title in dependencies_of(self.components, self.replaced)
            is_unfinished = component.is_awaited and not is_condition_true(present or {}, "Complete")
            if component.title in self.replaced or (is_needed and is_unfinished):
                hint = (
                    "nothing was changed; `knarr why` says what the node lacks. Or name the other services after `up`"
                )
                raise Refusal(obstacle, hint)
            status = at(present, "status") or {}
            if not any(status.get(key) for key in ("readyReplicas", "ready", "succeeded")):
                yield component.title, obstacle

    def _has_filled_volumes(self, workload: Object) -> bool:
        """Whether a workload is a finished task, and a server with the same name takes over its volumes.

        If so, the search for hidden data ignores the task's mount paths.
        """
        spec = workload["spec"]["template"]["spec"]
        server = next((each for each in self.components if each.name == name_of(workload)), None)
        is_task = is_condition_true(workload, "Complete") and not {"ports", "readinessProbe"} & {*spec["containers"][0]}
        claims = {at(each, "persistentVolumeClaim", "claimName") for each in spec.get("volumes") or ()} - {None}
        return bool(is_task and claims and server and not server.restarts.is_job and claims <= set(server.claims))

    def _find_hidden_data(self, live: list[Object]) -> list[tuple[Object, str]]:
        """The workloads and claims whose data the release would hide, each with its warning."""
        names = {each.name for each in self.components} | set(map(service_of, self.leaving))
        workloads = [each for each in live if each["kind"] in WORKLOADS]
        release = Release(
            components=self.components,
            replaced=[each for each in workloads if service_of(each) in names and not self._has_filled_volumes(each)],
            untouched=[each for each in workloads if service_of(each) not in names],
            claims=self._stored.own(CLAIM),
            new_claims=self.new_claims(),
        )
        return find_hidden_data(release)
