"""Makes the cluster run what the project says, and changes only what differs. Each step can be repeated."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from knarr.client.http import HttpClient
from knarr.compose import checks, deleted_volumes, going_back, identity
from knarr.compose.addresses import Addresses
from knarr.compose.component import Component
from knarr.compose.convert import Application
from knarr.compose.hidden_data import Release, find_hidden_data
from knarr.compose.names import object_name, reference_to
from knarr.compose.progress import is_backing_off
from knarr.compose.removal import CLAIM, DEPENDS_ON, stop_workloads
from knarr.compose.stored import DATA, ROUTES, WORKLOADS, Stored, service_of
from knarr.compose.versions import choose_versions, unused_versions
from knarr.compose.waiting import Clock, Follower, Show
from knarr.kits.objects import Object, name_of
from knarr.kits.system.paths import short_id

RESTARTED_AT: Final = "kubectl.kubernetes.io/restartedAt"
#: On a Job: a digest of the spec that it was created from. The server adds labels, so specs cannot be compared.
JOB_DIGEST: Final = "knarr.dev/spec-digest"


@dataclass(frozen=True, slots=True)
class Output:
    show: Show
    warn: Callable[[str], None]


class Up:
    """Call `check`, then set the images, then call `run`. Both raise Refusal and ApiError."""

    def __init__(self, stored: Stored, application: Application, inactive: Collection[str], output: Output) -> None:
        """inactive: the services of other profiles, which are left alone."""
        self._stored = stored
        self._application = application
        self._components = {each.title: each for each in application.components}
        self._inactive = set(map(object_name, inactive))
        self._output = output
        self._new: list[Object] = []  # claims, and versions of Secrets and ConfigMaps
        self._present: dict[str, Object] = {}  # the workloads before this run, by their references
        self._replaced: set[str] = set()  # the services that get new containers
        self.hidden_data: list[tuple[Object, str]] = []  # each workload or claim, with its warning

    def check(self, directory: Path | None = None) -> None:
        """directory: the one that the project may be named after."""
        stored = self._stored
        identity.check_directory(stored, directory)
        self._application.policy["metadata"]["annotations"] = {identity.DIRECTORY: str(directory or "")}
        components = self._application.components
        workloads = stored.own(*WORKLOADS)
        identity.check_services(stored, workloads, {each.name for each in components} | self._inactive)
        self._new = checks.missing_claims(stored, self._application)
        checks.ensure_namespace(stored)
        versions = stored.own(*DATA)
        others = [self._application.policy]
        for each in components:
            checks.check_same_node(each, workloads)
            self._new += choose_versions(each, versions)
            others += [*each.names, each.workload, *each.routes]
        checks.check_host_names(stored, others)
        checks.check_accepted(stored, self._new, others)
        checks.check_pods_admitted(stored, components)

    def warn_of_deleted_volumes(self, real: HttpClient) -> None:
        """Call it after `check`. real: reaches the nodes, which a plan's copy does not have."""
        for text in deleted_volumes.warnings_for(real, self._stored.namespace, self._new_claims()):
            self._output.warn(text)

    def run(self, seconds: float, clock: Clock) -> dict[str, list[str]]:
        """Returns each service's addresses. Also raises Failure."""
        components = self._application.components
        self._warn_of_hidden_data()
        self._remove_leftovers(seconds, only_obstacles=True)
        self._present = {reference_to(each): each for each in self._stored.own(*WORKLOADS)}
        self._find_changes()
        for item in self._new:
            self._stored.create(item)
        self._stored.write(self._application.policy)
        for item in (item for each in components for item in each.names):
            self._stored.write(item)
        try:
            Follower(self._stored, self._output.show, self._output.warn, clock).run(components, self._start, seconds)
            listed = self._await_addresses(clock)
            self._remove_leftovers(seconds, only_obstacles=False)
        finally:
            self._remove_unused_versions()
        going_back.record_success(self._stored)
        self._warn_of_unused_claims()
        return listed

    def _await_addresses(self, clock: Clock) -> dict[str, list[str]]:
        addresses = Addresses(self._stored, self._output.warn, clock)
        return {each.title: addresses.of(each) for each in self._application.components}

    def _remove_leftovers(self, seconds: float, only_obstacles: bool) -> None:
        """A renamed service must not run beside its predecessor, on the same volume or port. Any other service that
        has left the file stays until the new release works."""
        wanted = set(map(reference_to, self._application.objects()))
        leftovers = [
            each
            for each in self._stored.own(*WORKLOADS, *ROUTES)
            if "deletionTimestamp" in each["metadata"]
            or (reference_to(each) not in wanted and service_of(each) not in self._inactive)
        ]
        if only_obstacles:
            names = {each.name for each in self._components.values()}
            harmless = {name_of(each) for each in leftovers if _holds_nothing(each)} - names
            leftovers = [each for each in leftovers if service_of(each) not in harmless]
        stop_workloads(
            self._stored, [each for each in leftovers if each["kind"] in WORKLOADS], self._output.show, seconds
        )
        self._stored.delete(each for each in leftovers if each["kind"] in ROUTES)

    def _find_changes(self) -> None:
        for component in self._components.values():
            workload = component.workload
            names = [self._components[each.title].name for each in component.dependencies]
            workload["metadata"].setdefault("annotations", {})[DEPENDS_ON] = " ".join(names)
            present = self._present.get(reference_to(workload))
            if component.restarts.is_job:
                workload["metadata"]["annotations"][JOB_DIGEST] = short_id(json.dumps(workload["spec"], sort_keys=True))
            if present is None or self._differs(component, present):
                self._replaced.add(component.title)
        changed = set(self._replaced)
        for component in self._components.values():
            present = self._present.get(reference_to(component.workload))
            if present and component.restarts.is_job and self._must_run_again(component, present, changed):
                self._replaced.add(component.title)

    def _differs(self, component: Component, present: Object) -> bool:
        """Whether it needs new containers. This also sets the time of its last restart in a Deployment."""
        workload = component.workload
        follows_restart = any(each.restart and each.title in self._replaced for each in component.dependencies)
        if component.restarts.is_job:
            digest = (present["metadata"].get("annotations") or {}).get(JOB_DIGEST)
            return follows_restart or digest != workload["metadata"]["annotations"][JOB_DIGEST]
        restarted_at = (present["spec"]["template"]["metadata"].get("annotations") or {}).get(RESTARTED_AT)
        if restarted_at := datetime.now(UTC).isoformat() if follows_restart else restarted_at:
            component.template["metadata"].setdefault("annotations", {})[RESTARTED_AT] = restarted_at
        _, result = self._stored.write(workload, dry_run=True)
        return bool(result["spec"]["template"] != present["spec"]["template"])

    def _must_run_again(self, component: Component, job: Object, changed: set[str]) -> bool:
        """A Job that has ended runs again if it failed, is a server, or if anything around it may have changed.

        So does a suspended one, such as an undo brings back, because it would never end.
        """
        status = job.get("status") or {}
        ends = {each["type"] for each in status.get("conditions") or () if each["status"] == "True"}
        if "Complete" not in ends:
            return bool(ends & {"Failed", "FailureTarget"} or job["spec"].get("suspend"))
        related = self._dependencies_of(component.title)
        related |= {title for title in self._components if component.title in self._dependencies_of(title)}
        reads_host_files = any("hostPath" in each for each in component.template["spec"].get("volumes", ()))
        has_new_volume = any(each["kind"] == CLAIM and name_of(each) in component.claims for each in self._new)
        return bool(related & changed) or reads_host_files or has_new_volume or component.restarts.serves

    def _dependencies_of(self, title: str) -> set[str]:
        """Also the indirect ones."""
        reached: set[str] = set()
        pending = [title]
        while pending:
            new = {each.title for each in self._components[pending.pop()].dependencies} - reached
            reached |= new
            pending += new
        return reached

    def _start(self, component: Component) -> bool:
        stored = self._stored
        present = self._present.get(reference_to(component.workload))
        is_replaced = component.title in self._replaced
        if component.restarts.is_job and present and is_replaced:
            if (present.get("status") or {}).pop("active", 0):  # Removing it keeps the next call from warning again.
                self._output.warn(f"{component.title} is still running, and is stopped for its new version")
            stored.delete([present])
            if stored.remaining([present]):
                return False
        for item in component.routes:
            stored.write(item)
        action = "updating" if is_replaced else "unchanged"
        if not component.restarts.is_job:
            before, after = stored.write(component.workload)
            action = "updating" if before and before["spec"] != after["spec"] else action
        elif is_replaced:
            stored.create(component.workload)
            action = "running again"
        if not is_replaced:  # The cause may be gone, and the node would try again only after minutes.
            stored.delete(pod for pod in stored.pods() if service_of(pod) == component.name and is_backing_off(pod))
        self._output.show(component.title, action if present else "creating")
        return True

    def _remove_unused_versions(self) -> None:
        stored = self._stored
        users = [*stored.own(*WORKLOADS), *stored.replica_sets(), *stored.pods()]
        stored.delete(unused_versions(stored.own(*DATA), users))

    def _warn_of_hidden_data(self) -> None:
        workloads = self._stored.own(*WORKLOADS)
        release = Release(
            components=self._application.components,
            replaced=[each for each in workloads if service_of(each) not in self._inactive],
            untouched=[each for each in workloads if service_of(each) in self._inactive],
            claims=self._stored.own(CLAIM),
            new_claims=self._new_claims(),
        )
        self.hidden_data = find_hidden_data(release)
        for _, text in self.hidden_data:
            self._output.warn(text)

    def _new_claims(self) -> list[str]:
        return [name_of(each) for each in self._new if each["kind"] == CLAIM]

    def _unused_claims(self) -> list[Object]:
        """None while a profile is inactive, because its services may use any of them."""
        used = {name for each in self._components.values() for name in each.claims}
        return [] if self._inactive else [each for each in self._stored.own(CLAIM) if name_of(each) not in used]

    def _warn_of_unused_claims(self) -> None:
        """A renamed volume starts empty, and its user should learn where the data is."""
        for claim in self._unused_claims():
            command = f"knarr delete pvc {name_of(claim)} -n {self._stored.namespace}"
            self._output.warn(
                f"no service uses the volume {name_of(claim)}, which keeps its files."
                f" To use them again, mount it under that name. To delete them, run `{command}`"
            )


def _holds_nothing(item: Object) -> bool:
    """Whether it is a workload without ports and lasting volumes."""
    if item["kind"] not in WORKLOADS:
        return False
    spec = item["spec"]["template"]["spec"]
    has_data = any(each.keys() & {"persistentVolumeClaim", "hostPath"} for each in spec.get("volumes") or ())
    has_ports = any(port.get("name") for port in spec["containers"][0].get("ports") or ())
    return not (has_data or has_ports or spec.get("hostNetwork"))
