"""The writes of `up`, in their order: services, then routes, then removals. Each step can be repeated."""

from collections.abc import Sequence

from knarr.compose import checks, handover, silent_nodes
from knarr.compose.component import Component
from knarr.compose.differences import Differences
from knarr.compose.progress import is_backing_off, owned_by
from knarr.compose.removal import stop_workloads
from knarr.compose.request import Output, dependencies_of
from knarr.compose.stored import DATA, ROUTES, WORKLOADS, Stored, service_of
from knarr.compose.versions import unused_versions
from knarr.compose.waiting import Follower, PartOfSwitch
from knarr.kits.deadline import Deadline
from knarr.kits.objects import Object, at, is_terminating
from knarr.releasing.errors import Fault
from knarr.releasing.problems import Clock


def _replace_title_with_pronoun(title: str, text: str) -> str:
    return "it" + text.removeprefix(title) if text.startswith(f"{title} ") else text


class Steps:
    """The steps of a release, which are the same on the cluster and on a plan's copy.

    The methods raise Fault, Refusal and ApiError.
    """

    def __init__(
        self,
        stored: Stored,
        differences: Differences,
        output: Output,
        switch: PartOfSwitch,
        clock: Clock,
        *,
        is_copy: bool = False,
    ) -> None:
        self._stored = stored
        self._differences = differences
        self._output = output
        self._switch = switch
        self._is_copy = is_copy
        self._follower = Follower(stored, output.show, output.warn, switch, clock)
        self._leaving = list(differences.leaving)
        self._stopping: set[str] = set()  # the titles of the Jobs whose earlier run is being deleted

    def start(self) -> None:
        stored, differences = self._stored, self._differences
        if not differences.has_namespace:
            checks.create_namespace(stored)
            self._switch.note_written({"kind": "Namespace"})
            differences.check_accepted(stored)
        self._delete_routes([each for each in self._leaving if is_terminating(each)])
        differences.placements.record(stored)
        for item in differences.new:
            stored.create(item)
        self._widen_policy(differences.application.policy, is_in_use=bool(differences.present))
        for item in (item for each in differences.components for item in each.names):
            if not self._belongs_to_other_service(item):
                stored.write(item)
        for title in differences.stranded:
            self._output.show(title, "down")
            self._follower.skip(title)
        self._follower.run(differences.components, self._start_service, self._finish_service)

    def _widen_policy(self, policy: Object, *, is_in_use: bool) -> None:
        """Write a policy, widened if it is in use.

        A widened policy has both the old and the new rules, because old and new pods may each need their own.
        """
        self._stored.write(handover.widened(policy, self._differences.present_of(policy)) if is_in_use else policy)

    def _start_service(self, component: Component) -> bool:
        """Start a service. Returns False if this must be called again later."""
        stored, differences = self._stored, self._differences
        present = differences.present_of(component.workload)
        is_replaced = component.title in differences.replaced
        if not self._stop_predecessors(component, present):
            return False
        if not differences.placements.of[component.title].obstacle:
            self._give_up_pods([component.workload])
        if component.restarts.is_job and present and is_replaced and not self._stop_job(component, present):
            return False
        for item in (each for each in component.routes if each["kind"] == "NetworkPolicy"):
            self._widen_policy(item, is_in_use=bool(present))
        action = "updating" if is_replaced else "unchanged"
        if not component.restarts.is_job:
            before, after = stored.write(self._switch.gated(component.workload))
            action = "updating" if before and before["spec"] != after["spec"] else action
        elif is_replaced:
            stored.create(component.workload)
            action = "running again"
        # Delete the pods in back-off: the cause may be gone, but the node would try again only after minutes.
        if not is_replaced:
            stored.delete(pod for pod in stored.pods() if service_of(pod) == component.name and is_backing_off(pod))
        self._set_expectations(component, present)
        self._output.show(component.title, action if present else "creating")
        return True

    def _set_expectations(self, component: Component, present: Object | None) -> None:
        """Tell the `Follower` whether this service must run.

        If an unchanged service was already broken, and no changed service needs it, its failure is tolerated. Otherwise
        it would roll back an unrelated release.
        """
        differences, title = self._differences, component.title
        status = at(present, "status") or {}
        if differences.was_running(component):
            self._follower.require_running(title)
        if title in differences.renewed:
            return
        is_unready = status.get("unavailableReplicas") or status.get("active", 0) > status.get("ready", 0)
        # A plan's copy cannot predict whether a real container will get ready, so it does not wait for the service.
        if is_unready and self._is_copy:
            self._follower.skip(title)
        if status.get("ready"):
            self._follower.count_as_settled(title)
        is_needed = title in dependencies_of(differences.components, differences.renewed)
        was_meant_to_run = at(present, "spec", "replicas") != 0
        if differences.renewed and was_meant_to_run and not is_needed and not status.get("availableReplicas"):
            self._follower.tolerate(title)

    @property
    def earlier_faults(self) -> list[Fault]:
        """The faults of the unchanged services that were already broken. The release did not wait for them."""
        stranded = self._differences.stranded
        down = (
            Fault(
                f"{each.title} is down, because {_replace_title_with_pronoun(each.title, stranded[each.title])}",
                each.workload,
            )
            for each in self._differences.components
            if each.title in stranded
        )
        return [*down, *self._follower.tolerated_faults]

    def _finish_service(self, component: Component) -> None:
        """Write the headless Services for the DNS names that this service takes over from another service.

        This must happen before its dependents start.
        """
        for item in filter(self._belongs_to_other_service, component.names):
            self._stored.write(item)

    def _belongs_to_other_service(self, wanted: Object) -> bool:
        """Whether the object exists already, as a part of another Compose service."""
        present = self._differences.present_of(wanted)
        return present is not None and service_of(present) != service_of(wanted)

    def _stop_job(self, component: Component, job: Object) -> bool:
        if component.title not in self._stopping and at(job, "status", "active"):
            self._output.warn(f"{component.title} is still running, and is stopped for its new version")
        self._stopping.add(component.title)
        self._stored.delete([job])
        silent_nodes.abandon_or_refuse(self._stored, owned_by(job, self._stored.pods()))
        return not self._stored.remaining([job])

    def _stop_predecessors(self, component: Component, present: Object | None) -> bool:
        """Stop the workloads that a service replaces.

        Those workloads keep running until the migrations have completed. They do not wait for a migration that itself
        depends on one of the replacements.
        """
        if not (predecessors := handover.predecessors(component, present, self._leaving)):
            return True
        components = self._differences.components
        successors = {each.title for each in components if self._is_successor(each)}
        for each in (each for each in components if each.is_awaited and each.title not in successors):
            if not self._follower.is_done(each.title) and not successors & dependencies_of(components, [each.title]):
                return False
        self._give_up_pods(predecessors)
        self._stop(predecessors)
        for item in component.names:
            self._stored.write(item)
        return True

    def _is_successor(self, component: Component) -> bool:
        differences = self._differences
        return bool(handover.predecessors(component, differences.present_of(component.workload), differences.leaving))

    def _give_up_pods(self, workloads: Sequence[Object]) -> set[str]:
        """Force-delete these workloads' pods on silent nodes, if safe. Returns the services that keep a pod there."""
        names = set(map(service_of, workloads))
        pods = silent_nodes.cut_off_pods(
            self._stored, [each for each in self._stored.pods() if service_of(each) in names]
        )
        removed = silent_nodes.give_up(self._stored, pods)
        return {service_of(each) for each in pods if each not in removed}

    def _stop(self, workloads: Sequence[Object]) -> None:
        stop_workloads(self._stored, workloads, self._output.show, Deadline(self._switch.seconds_left))
        self._leaving = [each for each in self._leaving if each not in workloads]

    def _delete_routes(self, items: Sequence[Object]) -> None:
        routes = [each for each in items if each["kind"] in ROUTES]
        self._stored.delete(routes)
        self._leaving = [each for each in self._leaving if each not in routes]

    def route(self) -> None:
        """Write the Services and routes.

        A Service that gives up a port is written or deleted first, because two Services cannot have the same port. An
        old Ingress is deleted last, because two Ingresses can share a host for a moment.
        """
        differences = self._differences
        routes = [item for each in differences.components for item in (*each.names, *each.routes)]
        wanted = {address for each in routes for address in handover.public_addresses(each)}
        rivals = [each for each in self._leaving if handover.public_addresses(each) & wanted]
        self._delete_routes([each for each in rivals if each["kind"] == "Service"])
        for item in sorted(routes, key=lambda each: (each["kind"] == "Ingress", not self._gives_up_address(each))):
            self._stored.write(item)
        self._delete_routes(rivals)
        self._widen_policy(differences.application.policy, is_in_use=differences.is_partial)

    def _gives_up_address(self, route: Object) -> bool:
        return bool(handover.public_addresses(self._differences.present_of(route)) - handover.public_addresses(route))

    def remove(self) -> None:
        """Delete the leaving objects. Routes go first, so that no request reaches a pod that is stopping."""
        stored = self._stored
        self._delete_routes([each for each in self._leaving if each["kind"] != "NetworkPolicy"])
        workloads = [each for each in self._leaving if each["kind"] in WORKLOADS]
        cut_off = self._give_up_pods(workloads) if workloads else set()
        for name in sorted(cut_off):
            self._output.warn(f"{name} is removed when its node responds again")
        stored.delete(each for each in workloads if service_of(each) in cut_off)
        self._stop([each for each in workloads if service_of(each) not in cut_off])
        self._delete_routes(self._leaving)
        users = [*stored.own(*WORKLOADS), *stored.replica_sets(), *stored.pods()]
        stored.delete(unused_versions(stored.own(*DATA), users))
