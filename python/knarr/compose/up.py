"""Runs `up` as a release. `Up` describes the project to the release transaction."""

import copy
import math
from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Final

from knarr.client.http import HttpClient
from knarr.client.resources import NAMESPACES, NETWORK_POLICIES
from knarr.client.wire import finish
from knarr.compose import checks, deleted_volumes, docker_volumes
from knarr.compose.changed_keys import changed_keys
from knarr.compose.component import Component
from knarr.compose.deployed import DEPENDS_ON, is_running
from knarr.compose.differences import Differences
from knarr.compose.names import object_name, reference_to
from knarr.compose.networks import project_policy_name
from knarr.compose.plan_terms import ProjectChange
from knarr.compose.positions import position_of
from knarr.compose.preparation import Prepared
from knarr.compose.proxies import resolves_once
from knarr.compose.removal import CLAIM
from knarr.compose.request import Output, Request, dependencies_of
from knarr.compose.steps import Steps
from knarr.compose.stored import RESOURCES, ROUTES, WORKLOADS, Stored, service_of
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.kits.objects import Object, annotations_of, at, name_of
from knarr.planning.errors import CommandStuck
from knarr.planning.report import PlanReport
from knarr.planning.writes import Write
from knarr.releasing.beginning import begin
from knarr.releasing.change import Change, Options, Switch
from knarr.releasing.earlier_runs import EarlierRuns
from knarr.releasing.errors import Fault, ReleaseUnverified
from knarr.releasing.preparing import located
from knarr.releasing.problems import Clock
from knarr.releasing.transaction import carry_out
from knarr.releasing.writes import is_changed
lazy from knarr.planning.rehearsal import Rehearsal

# A plan runs `up` on a copy of the cluster. A sleep advances the simulated time by this much if the copy is idle, and
# not at all if the copy is busy.
_IDLE_SLEEP_SECONDS: Final = 5.0


def release_project(
    stored: Stored, prepare: Callable[[], Prepared], request: Request, output: Output, options: Options
) -> Up:
    """Run `up` as a release. Raises ReleaseFailed, Refusal, ApiError.

    prepare: builds and pulls. It is called once the release has its id, and earlier releases have ended.
    """
    # The scope is just the project's NetworkPolicy, so that all releases of a project run one at a time.
    policy = project_policy_name(request.project.name)
    scope = [ObjectRef(NETWORK_POLICIES.api_version, NETWORK_POLICIES.kind, stored.namespace, policy)]
    with begin(stored.client, scope, stored.namespace, options) as begun:
        change = Up(stored, prepare(), request, output)
        change.doubt = carry_out(begun, change).doubt()
    return change


class Up(Change):
    keeps_first_release = True
    has_images = True
    shows_progress = True
    #: Set if the outcome of the release could not be fully verified.
    doubt: ReleaseUnverified | None = None

    def __init__(self, stored: Stored, prepared: Prepared, request: Request, output: Output) -> None:
        self.command = " ".join(["compose up", *request.services])
        self.namespace = stored.namespace
        self._stored = stored
        self._prepared = prepared
        self._request = request
        self._output = output
        self._components = {each.name: each for each in prepared.application.components}
        self._project = ProjectChange(stored.namespace, {name: each.title for name, each in self._components.items()})

    @cached_property
    def differences(self) -> Differences:
        """The differences from the cluster, as `writes` has last read them. A plan reads them at the first use."""
        return self._compare(EarlierRuns())

    def _compare(self, earlier: EarlierRuns) -> Differences:
        application = copy.deepcopy(self._prepared.application)  # `Differences` changes its objects.
        found = Differences(self._stored, self._prepared._replace(application=application), self._request, earlier)
        self._components = {each.name: each for each in application.components}
        for text in found.placements.warnings:
            self._output.warn(text)
        self._project.before = list(found.present.values())
        self._project.hidden_data = found.hidden_data
        return found

    def wanted(self) -> list[Object]:
        items = self._prepared.application.objects()
        return [each | {"metadata": each["metadata"] | {"namespace": self.namespace}} for each in items]

    def writes(self, earlier: EarlierRuns) -> list[Write]:
        differences = self.differences = self._compare(earlier)
        self.note_earlier_data(self._stored.client)
        writes = []
        if not differences.has_namespace:
            namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.namespace}}
            writes.append(Write(NAMESPACES, "", self.namespace, None, namespace))
        for item in (*differences.new, *differences.objects()):
            before = differences.present_of(item)
            after = differences.accepted.get(reference_to(item), item)
            if item["kind"] == "Job" and self._components[name_of(item)].title not in differences.replaced:
                after = before or after
            writes.append(Write(RESOURCES[item["kind"]], self.namespace, name_of(item), before, after))
        wanted = set(map(reference_to, differences.objects()))
        leaving = (each for each in differences.leaving if reference_to(each) not in wanted)
        writes += [Write(RESOURCES[each["kind"]], self.namespace, name_of(each), each, None) for each in leaving]
        writes = list(map(earlier.mark, writes))
        # In strict mode, a port that was already dead fails the release. Be strict only if nothing changes, so that
        # such a port cannot roll back an unrelated change.
        self.is_strict = not any(map(is_changed, writes))
        return writes

    def note_earlier_data(self, real: HttpClient) -> None:
        """Look for earlier data of the new volumes, among the nodes' deleted volumes and among Docker's volumes.

        This also notes each check that cannot be made, including that of the host names.

        real: a client of the real cluster, because a plan's copy has no nodes.
        """
        differences = self.differences
        application = differences.application
        new = differences.new_claims()
        deleted = deleted_volumes.find(real, self.namespace, new)
        for text in deleted_volumes.warnings(deleted, self.namespace, new):
            self._output.warn(text)
        used = {name for each in (*application.components, *application.inactive) for name in each.claims}
        texts = deleted_volumes.objections(deleted, self.namespace, new, used, has_namespace=differences.has_namespace)
        in_docker = docker_volumes.find(self._request.project, set(new) - deleted.in_bin)
        texts |= in_docker.filled
        hosts = checks.check_host_names(Stored(real, self.namespace, application.labels), application.objects())
        images = self._prepared.images.unread if self._prepared.images else []
        self._project.unread = [*deleted.unread, *in_docker.unread, *hosts, *images]
        emptied = [(each, texts[name_of(each)]) for each in application.claims if name_of(each) in texts]
        self._project.hidden_data = [*differences.hidden_data, *emptied]

    def rehearse(self, rehearsal: Rehearsal) -> None:
        """Run the steps of `up` on a plan's copy. Raises CommandStuck."""
        differences = self.differences
        tasks = [each for each in differences.components if each.restarts.is_job and not each.restarts.serves]
        running = {name_of(each) for each in differences.present.values() if at(each, "status", "active")}
        ending = [each.name for each in tasks if each.is_awaited or each.name not in running]
        rehearsal.complete_jobs(self.namespace, ending)
        rehearsal.mirror.awaits_deletion = lambda resource: resource.kind in WORKLOADS
        copied = Stored(rehearsal.client, self.namespace, differences.application.labels)
        switch = _CopySwitch(rehearsal)
        steps = Steps(copied, differences, Output(), switch, Clock(lambda: switch.seconds, switch.sleep), is_copy=True)
        try:
            steps.start()
            steps.route()
            steps.remove()
        except Fault as fault:
            raise CommandStuck(str(fault)) from None
        finally:
            self._project.after = copied.own(*WORKLOADS, *ROUTES)

    def review(self, report: PlanReport) -> PlanReport:
        return self._project.complete(report)

    def reword(self, report: PlanReport) -> PlanReport:
        return self._project.reword(report)

    def start(self, switch: Switch) -> None:
        self._steps = Steps(self._stored, self.differences, self._output, switch, Clock(sleep=switch.sleep))
        self._steps.start()

    def route(self, switch: Switch) -> None:
        self._steps.route()

    def remove(self, switch: Switch) -> None:
        self._steps.remove()
        self._warn_of_unused_claims()

    @property
    def earlier_faults(self) -> list[str]:
        """The faults that remain after a successful release: broken unchanged services, and failing addresses."""
        faults = self._steps.earlier_faults
        texts = [located(self, ref_of(each.item) if each.item else None, str(each)) for each in faults]
        return [*texts, *self.bad_gateways]

    def _warn_of_unused_claims(self) -> None:
        """Warn about claims that no service uses.

        A renamed volume starts empty, and its user should learn where the data is.
        """
        application = self.differences.application
        used = {name for each in (*application.components, *application.inactive) for name in each.claims}
        for workload in self._stored.own(*WORKLOADS):
            volumes = workload["spec"]["template"]["spec"].get("volumes") or ()
            used |= {at(each, "persistentVolumeClaim", "claimName") for each in volumes}
        for name in (name_of(each) for each in self._stored.own(CLAIM) if name_of(each) not in used):
            self._output.warn(
                f"no service uses the volume {name}, which keeps its files. To use them again, mount it under that"
                f" name. To delete them, run `knarr delete pvc {name} -n {self.namespace}`"
            )

    def title(self, ref: ObjectRef) -> str:
        if ref.kind == CLAIM:
            return f"the volume {ref.name}"
        service = self._service_of(ref)
        return self._project.titles.get(service, service) or str(ref)

    def position(self, ref: ObjectRef) -> str:
        """The line of the changed key, or the line of the service if several keys have changed."""
        if (component := self._components.get(self._service_of(ref))) is None:
            return ""
        differences = self.differences
        before = [each for each in differences.present.values() if service_of(each) == component.name]
        own = (component.workload, *component.names, *component.routes)
        after = [differences.accepted.get(reference_to(each), each) for each in own]
        keys = changed_keys(before, after) if before and not component.restarts.is_job else []
        if ref.kind in ("Service", "Ingress") and len(keys) != 1:
            keys = changed_keys([], [each for each in component.routes if (each["kind"], name_of(each)) == ref[1::2]])
        path = keys[0].split()[0].split(".") if len(keys) == 1 else []
        return position_of(self._request.project.files, component.title, path)

    def _service_of(self, ref: ObjectRef) -> str:
        items = (*self.differences.objects(), *self.differences.leaving)
        return next((service_of(each) for each in items if (each["kind"], name_of(each)) == (ref.kind, ref.name)), "")

    def must_complete(self, job: Object) -> bool:
        """Always false: `start` has already waited for the Jobs that others need, and other Jobs may be servers."""
        return False

    def is_migration(self, job: Object) -> bool:
        component = self._components.get(name_of(job))
        return component is not None and not component.restarts.serves

    def may_go_back(self, workload: Object) -> bool:
        """Whether a workload may be rolled back.

        A one-off service has no `failure_action`, so the changed services that depend on it decide.
        """
        if (component := self._components.get(name_of(workload))) is None:
            return False
        deciding = self._replaced_dependents(component) if component.restarts.is_job else [component]
        return bool(deciding) and all(self._failure_action(each) == "rollback" for each in deciding)

    def clients(self) -> list[Object]:
        running = {service_of(each) for each in self._stored.pods() if is_running(each)}
        stranded = set(map(object_name, self.differences.stranded))
        deployments = (each for each in self._stored.own("Deployment") if each["spec"]["replicas"])
        return [each for each in deployments if name_of(each) in running - stranded]

    def must_follow(self, client: Object, replaced: Sequence[Object]) -> bool:
        """Whether a client must restart because the workloads in `replaced` were replaced.

        A proxy must restart even if `up` has not selected it.
        """
        names = {name_of(each) for each in replaced if each["kind"] != "Job" or not self.is_migration(each)}
        if component := self._components.get(name_of(client)):
            return not names.isdisjoint(map(object_name, self.differences.followed_by(component)))
        return resolves_once(client) and not names.isdisjoint(annotations_of(client).get(DEPENDS_ON, "").split())

    def restart_warning(self, client: Object) -> str:
        title = self._project.titles.get(name_of(client), name_of(client))
        return (
            f"{title} has stopped answering, and is restarted: it may have kept the address of a replaced container."
            " To avoid that gap, list the services that it calls in its `depends_on`, with `restart: true`"
        )

    def must_stay(self, workload: Object) -> bool:
        component = self._components.get(name_of(workload))
        return component is not None and self._failure_action(component) == "pause"

    def _replaced_dependents(self, component: Component) -> list[Component]:
        components = self.differences.components
        replaced = (each for each in components if each.title in self.differences.renewed and not each.restarts.is_job)
        return [each for each in replaced if component.title in dependencies_of(components, [each.title])]

    def _failure_action(self, component: Component) -> str | None:
        keys = self._request.project.config["services"][component.title]
        action: str | None = at(keys, "deploy", "update_config", "failure_action")
        return action


class _CopySwitch:
    """The `Switch` for a plan's copy.

    The copy runs no containers, so no gate can test them. Time on the copy is only simulated.
    """

    seconds_left = math.inf

    def __init__(self, rehearsal: Rehearsal) -> None:
        self._mirror = rehearsal.mirror
        self.seconds = 0.0

    def gated(self, item: Object) -> Object:
        return item

    def note_written(self, item: Object) -> None:
        """Do nothing, because a plan has no Lease."""

    def check(self, workloads: Sequence[Object]) -> None:
        """Do nothing, because the plan's report already lists the pods that cannot start."""

    def sleep(self, seconds: float) -> None:
        finish(self._mirror.sleep(seconds))
        self.seconds += _IDLE_SLEEP_SECONDS if self._mirror.idle_sleeps else 0.0
