"""Stops, starts and restarts the deployed services, without applying any change in the Compose file."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from knarr.client import resources
from knarr.client.errors import NotFound
from knarr.client.wire import finish
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say, wait_until
from knarr.compose import silent_nodes
from knarr.compose.deployed import Deployed, container_status, dependencies_of, dependents_first, is_running
from knarr.compose.image_records import recorded_image
from knarr.compose.mounts import TEMPORARY_PATH
from knarr.compose.names import reference_to
from knarr.compose.progress import current_replica_set, owned_by
from knarr.compose.removal import require_no_last_copies
from knarr.compose.restarts import COMPLETED, HEALTHY
from knarr.compose.start_watch import StartWatch
from knarr.compose.stored import STOPPED_REPLICAS
from knarr.compose.waiting import Show
from knarr.diagnosis.data_table import mounts_of
from knarr.kits.deadline import Deadline
from knarr.kits.objects import (
    Object,
    annotations_of,
    has_ended,
    is_active,
    is_condition_true,
    is_ready,
    is_terminating,
    name_of,
)
from knarr.releasing.images import ImageFinder
from knarr.releasing.writes import RESTARTED_AT, new_restart_time

#: The server adds these labels to a Job's template. They name that one Job.
_JOB_LABELS: Final = (
    "controller-uid",
    "job-name",
    "batch.kubernetes.io/controller-uid",
    "batch.kubernetes.io/job-name",
)


def _has_finished(job: Object) -> bool:
    return is_condition_true(job, "Complete") or is_condition_true(job, "Failed")


def is_stopped(workload: Object) -> bool:
    if workload["kind"] == "Job":
        return bool(workload["spec"].get("suspend")) or _has_finished(workload)
    return bool(workload["spec"]["replicas"] == 0)


def _has_no_replicas(workload: Object) -> bool:
    """Whether something other than `stop` has scaled the workload to 0, so that there is nothing to start."""
    return workload["kind"] != "Job" and is_stopped(workload) and STOPPED_REPLICAS not in annotations_of(workload)


class Lifecycle:
    """Stops, starts and restarts a project's services. All methods raise Refusal and ApiError."""

    def __init__(self, deployed: Deployed, show: Show, say: Say, seconds: float, grace_seconds: int | None = None):
        """seconds: how long to wait. grace_seconds: a shorter time for stopping than `stop_grace_period`."""
        self._deployed = deployed
        self._stored = deployed.stored
        self._show = show
        self._say = say
        self._deadline = Deadline(seconds)
        self._grace_seconds = grace_seconds

    def stop(self, workloads: Sequence[Object], *, is_confirmed: bool = False) -> None:
        """Stop the services, each before the services that it depends on.

        is_confirmed: whether to stop even a pod that may hold the last copy of a volume.
        """
        self._check_may_stop(workloads, is_confirmed)
        for group in dependents_first(workloads):
            for each in group:
                self._ask_to_stop(each)
            for each in group:
                self._await_stop(each)
                self._show(self._title(each), "stopped")

    def start(self, workloads: Sequence[Object], *, until_healthy: bool = False) -> None:
        """Start the services that are stopped. As with Docker Compose, a task that has ended runs again."""
        self._bring_up(workloads, replaces=False, until_healthy=until_healthy)

    def start_for(self, dependent: str, workloads: Sequence[Object]) -> None:
        """Start the dependencies of the service `dependent`, for `compose run`. Completed tasks do not run again."""
        wanted = [each for each in workloads if not is_condition_true(each, "Complete")]
        self._bring_up(wanted, replaces=False, until_healthy=False, also_waiting=dependent)

    def restart(self, workloads: Sequence[Object], *, is_confirmed: bool = False) -> None:
        self._check_may_stop(workloads, is_confirmed)
        self._bring_up(workloads, replaces=True, until_healthy=False)

    def require_replicas(self, workloads: Sequence[Object]) -> None:
        for each in filter(_has_no_replicas, workloads):
            problem = f"{self._title(each)} has no replicas, and `compose stop` has not stopped it"
            raise Refusal(problem, "`knarr compose up` gives it the number that the file names")

    def _title(self, workload: Object) -> str:
        return self._deployed.title(name_of(workload))

    def _check_may_stop(self, workloads: Sequence[Object], is_confirmed: bool) -> None:
        if not is_confirmed:
            require_no_last_copies(self._stored, workloads)
        for each in workloads:
            allowed = each["spec"]["template"]["spec"]["terminationGracePeriodSeconds"]
            if (self._grace_seconds or 0) > allowed:
                problem = f"--timeout can only shorten the {allowed} seconds that {self._title(each)} has to stop"
                raise Refusal(problem, "set `stop_grace_period` in the file, and run `knarr compose up`")
            if recorded_image(each) is None:
                self._check_image_volumes(each, is_confirmed)

    def _check_image_volumes(self, workload: Object, is_confirmed: bool) -> None:
        """Raise Refusal if a running container has nothing mounted at a VOLUME path of its image.

        Release 0.5 gave such a path no claim, so its files would be lost with the container.
        """
        title = self._title(workload)
        for pod in filter(is_running, self._deployed.pods([name_of(workload)])):
            container = pod["spec"]["containers"][0]
            wanted = {"image": container_status(pod).get("imageID") or container["image"]}
            finder = ImageFinder(self._stored.client, pod, pods=[pod])
            config = finder.find(wanted, looks_only=True)[container["name"]].config
            if config is None:
                problem = f"cannot read the image of {title}, so files in a VOLUME without `volumes` may be lost"
                if not is_confirmed:
                    raise Refusal(problem, "first run `knarr compose up`. To stop it anyway, add --yes")
                self._say(f"warning: {problem}")
                return
            mounted = mounts_of(container)
            if paths := [each for each in config.volumes if each not in mounted and not TEMPORARY_PATH.fullmatch(each)]:
                problem = f"{title} would lose the files in its image's VOLUME {', '.join(paths)}"
                raise Refusal(problem, "first run `knarr compose up`, which says how to keep them")

    def _ask_to_stop(self, workload: Object) -> None:
        if is_stopped(workload):
            return
        if workload["kind"] == "Job":
            self._stored.patch(workload, {"spec": {"suspend": True}})
        else:
            metadata = {"annotations": {STOPPED_REPLICAS: str(workload["spec"]["replicas"])}}
            self._stored.patch(workload, {"metadata": metadata, "spec": {"replicas": 0}})

    def _await_stop(self, workload: Object) -> None:
        def pending() -> str:
            present = self._stored.find(workload["kind"], name_of(workload))
            if present and not is_stopped(present):
                raise Refusal(f"something else has started {self._title(workload)} again")
            return ", ".join(reference_to(each) for each in self._pods(workload) if not has_ended(each))

        wait_until(f"{self._title(workload)} to stop", pending, self._deadline, self._why_hint(workload), self._say)

    def _pods(self, workload: Object) -> list[Object]:
        """A workload's pods. This also hurries the pods that are stopping, and fails if one of them never will."""
        pods = self._deployed.pods([name_of(workload)])
        silent_nodes.abandon_or_refuse(self._stored, pods)
        if self._grace_seconds is not None:
            seconds = max(self._grace_seconds, 1)  # With 0, the pod would vanish while its container still runs.
            for each in pods:
                if is_terminating(each) and each["metadata"].get("deletionGracePeriodSeconds", 0) > seconds:
                    client, namespace = self._stored.client, self._stored.namespace
                    with suppress(NotFound):
                        finish(client.delete(resources.PODS, name_of(each), namespace, grace_period=seconds))
        return pods

    def _bring_up(
        self, workloads: Sequence[Object], *, replaces: bool, until_healthy: bool, also_waiting: str = ""
    ) -> None:
        startable = [each for each in workloads if not _has_no_replicas(each)]
        for group in reversed(list(dependents_first(startable))):
            for each in group:
                if replaces or is_stopped(each):
                    self._start_anew(each)
            for each in group:
                conditions = self._awaited_conditions(each, startable, also_waiting)
                self._await_start(each, conditions | {HEALTHY} if until_healthy else conditions)
                if replaces or is_stopped(each):
                    self._show(self._title(each), "restarted" if replaces else "started")

    def _awaited_conditions(self, workload: Object, starting: Sequence[Object], also_waiting: str) -> set[str]:
        """The `depends_on` conditions that the workloads in `starting` require of this workload.

        Without the Compose file, assume the strictest condition that a dependent can have asked for.
        """
        terms = self._deployed.terms_of_dependents(name_of(workload))
        strictest = COMPLETED if is_condition_true(workload, "Complete") else HEALTHY
        dependents = [name_of(each) for each in starting if name_of(workload) in dependencies_of(each)]
        dependents += [also_waiting] if also_waiting in terms else []
        return {terms.get(each, {}).get("condition", strictest) for each in dependents}

    def _start_anew(self, workload: Object) -> None:
        if workload["kind"] == "Job":
            self._run_again(workload)
        elif is_stopped(workload):
            self._await_stop(workload)  # Two containers must not write to one volume.
            replicas = int(annotations_of(workload)[STOPPED_REPLICAS])
            metadata: Object = {"annotations": {STOPPED_REPLICAS: None}}
            self._stored.patch(workload, {"metadata": metadata, "spec": {"replicas": replicas}})
        else:
            metadata = {"annotations": {RESTARTED_AT: new_restart_time()}}
            self._stored.patch(workload, {"spec": {"template": {"metadata": metadata}}})

    def _run_again(self, job: Object) -> None:
        self._stored.delete([job])

        def pending() -> str:
            self._pods(job)
            return ", ".join(map(reference_to, self._stored.remaining([job])))

        wait_until(f"{self._title(job)} to stop", pending, self._deadline, self._why_hint(job), self._say)
        self._stored.create(_copy_of(job))

    def _await_start(self, workload: Object, conditions: set[str]) -> None:
        title = self._title(workload)
        hint = self._why_hint(workload)
        watch = StartWatch(self._stored, workload, title, hint, self._pods(workload))

        def pending() -> str:
            present = self._stored.find(workload["kind"], name_of(workload))
            if present is None:
                raise Refusal(f"{title} was removed", "create it with `knarr compose up`")
            if is_condition_true(present, "Failed"):
                raise Refusal(f"{title} failed", hint)
            if is_condition_true(present, "Complete"):
                return ""
            if is_stopped(present):
                raise Refusal(f"{title} was stopped meanwhile", hint)
            cause = self._cause_of_delay(present, conditions, watch)
            if cause:
                watch.check_start()
            return cause

        wait_until(f"{title} to start", pending, self._deadline, hint, self._say)

    def _cause_of_delay(self, workload: Object, conditions: set[str], watch: StartWatch) -> str:
        pods = self._pods(workload)
        is_job = workload["kind"] == "Job"
        if is_job and COMPLETED in conditions:
            return "it has not completed"
        owner = workload if is_job else current_replica_set(workload, self._stored.replica_sets())
        new = [each for each in owned_by(owner, pods) if is_active(each)] if owner else []
        if sum(map(is_running, new)) < workload["spec"].get("replicas", 1):
            return "its containers have not started"
        if any(each not in new and is_running(each) for each in pods):
            return "its old containers still run"
        if HEALTHY in conditions and not all(map(is_ready, new)):
            watch.check_health(new)
            return "it is not healthy"
        return ""

    def _why_hint(self, workload: Object) -> str:
        return f"`knarr why {reference_to(workload)} -n {self._stored.namespace}` says why"


def _copy_of(job: Object) -> Object:
    """A copy of a Job, to run it again."""
    spec = {key: value for key, value in job["spec"].items() if key not in ("selector", "suspend")}
    metadata = spec["template"]["metadata"]
    labels = {key: value for key, value in metadata["labels"].items() if key not in _JOB_LABELS}
    spec["template"] = spec["template"] | {"metadata": metadata | {"labels": labels}}
    own = {"name": name_of(job), "labels": job["metadata"]["labels"], "annotations": annotations_of(job)}
    return {"apiVersion": job["apiVersion"], "kind": job["kind"], "metadata": own, "spec": spec}
