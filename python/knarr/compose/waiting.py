"""Starts each service when its dependencies allow it, and watches the services until all work or one fails."""

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from knarr.client import resources, wire
from knarr.compose import progress, silent_nodes
from knarr.compose.component import SETTLE_SECONDS, Component
from knarr.compose.progress import Progress
from knarr.compose.restarts import COMPLETED, HEALTHY, STARTED
from knarr.compose.stored import RESOURCES, WORKLOADS, Stored
from knarr.diagnosis import Diagnosis, diagnose
from knarr.kits.objects import Object, name_of
from knarr.releasing.errors import Fault
from knarr.releasing.problems import Clock
from knarr.releasing.stalls import lasting_fault

POLL_SECONDS: Final = 0.4
#: After a service has had no running container for this long, `why()` decides whether its start failed or is only slow.
STALL_SECONDS: Final = 30.0
#: How long to wait for the result of a one-off service that no other service waits for.
TASK_SECONDS: Final = 30.0
#: A margin for the delay between a container's start and its first health check on a busy node.
HEALTH_SLACK_SECONDS: Final = 15.0

Show = Callable[[str, str], None]  # Prints a service's name and its state.


class PartOfSwitch(Protocol):
    """The part of a release's `Switch` that `up` uses."""

    @property
    def seconds_left(self) -> float: ...

    def gated(self, item: Object) -> Object: ...

    def note_written(self, item: Object) -> None: ...

    def check(self, workloads: Sequence[Object]) -> None: ...


def why(stored: Stored, item: Object) -> Diagnosis:
    return wire.finish(diagnose(stored.client, RESOURCES[item["kind"]], name_of(item), stored.namespace))


class Follower:
    def __init__(
        self, stored: Stored, show: Show, warn: Callable[[str], None], switch: PartOfSwitch, clock: Clock
    ) -> None:
        self._stored = stored
        self._show = show
        self._warn = warn
        self._switch = switch
        self._clock = clock
        self._states: dict[str, Progress] = {}
        self._active_at: dict[str, float] = {}  # when each service last had a running container, or was examined
        self._first_seen: dict[str, float] = {}  # by the id of a running container
        self._unobstructed_at: dict[str, float] = {}  # when each service last had no obstacle to its start
        self._skipped: set[str] = set()
        self._required: set[str] = set()
        self._tolerated: set[str] = set()
        self._settled: set[str] = set()
        self.tolerated_faults: list[Fault] = []

    def skip(self, title: str) -> None:
        """Mark this service as done, so that nothing waits for it."""
        self._skipped.add(title)
        self._states[title] = Progress("", met=frozenset([STARTED, HEALTHY, COMPLETED]), is_done=True)

    def require_running(self, title: str) -> None:
        """Require a service to keep running.

        The service has run until now, so it is not a one-off task. Even an exit with code 0 is then a failure.
        """
        self._required.add(title)

    def tolerate(self, title: str) -> None:
        """If this service fails, record the fault instead of raising it."""
        self._tolerated.add(title)

    def count_as_settled(self, title: str) -> None:
        """Do not watch this Job, which has been running since an earlier `up`."""
        self._settled.add(title)

    def is_done(self, title: str) -> bool:
        return title in self._states and self._states[title].is_done

    def run(
        self, components: Sequence[Component], start: Callable[[Component], bool], finish: Callable[[Component], None]
    ) -> None:
        """Start and follow the services.

        start: returns False if it must be called again later. finish: is called with each service once it works.

        Raises Fault, ApiError."""
        while True:
            for each in components:
                if each.title not in self._states and self._may_start(each, components) and start(each):
                    self._states.setdefault(each.title, Progress(""))
                    self._active_at[each.title] = self._clock.now()
            unfinished = [each for each in components if not self.is_done(each.title)]
            self._observe([each for each in components if each.title in self._states.keys() - self._skipped])
            finished = [each for each in unfinished if self.is_done(each.title)]
            for each in finished:
                finish(each)
            if not (waiting := [each for each in components if not self.is_done(each.title)]):
                return
            if self._switch.seconds_left <= 0:
                state = self._states.get(waiting[0].title, Progress("")).text or "waiting"
                message = f"{waiting[0].title} is not ready in time ({state})"
                raise Fault(message, waiting[0].workload, "if it is only slow, give it more time with --timeout")
            if not finished:
                self._clock.sleep(POLL_SECONDS)

    def _may_start(self, component: Component, components: Sequence[Component]) -> bool:
        awaited = {each.title: each.condition for each in component.dependencies}
        others = [each for each in components if each.title in awaited]
        if not all(awaited[each.title] in self._states.get(each.title, Progress("")).met for each in others):
            return False
        return all(map(self._has_address, others))

    def _has_address(self, component: Component) -> bool:
        """Whether the DNS name of a starting service already resolves to a pod."""
        if self._states[component.title].is_done or not self._states[component.title].running:
            return True
        label = {"kubernetes.io/service-name": name_of(component.names[0])}
        return any(each.get("endpoints") for each in self._stored.list_of(resources.ENDPOINT_SLICES, label))

    def _observe(self, components: Sequence[Component]) -> None:
        workloads = {(each["kind"], name_of(each)): each for each in self._stored.own(*WORKLOADS)}
        replica_sets = self._stored.replica_sets()
        pods = self._stored.pods()
        cut_off = silent_nodes.cut_off_pods(self._stored, pods)
        pods = [each for each in pods if each not in cut_off]
        for component in components:
            workload = workloads.get((component.workload["kind"], component.name))
            if workload is None:
                raise Fault(f"{component.title} was deleted meanwhile", component.workload)
            if component.restarts.is_job:
                state = self._progress_of_job(component, workload, pods)
            else:
                state = progress.of_deployment(component, workload, replica_sets, pods)
            earlier = self._states[component.title].text
            if state.text not in (earlier, progress.STARTING) and (earlier or not state.is_done):
                self._show(component.title, state.text)
            self._states[component.title] = state
            try:
                self._check(component, state)
            except Fault as fault:
                if component.title not in self._tolerated:
                    raise
                self.tolerated_faults.append(fault)
                self.skip(component.title)
            if state.has_exited and component.title not in self._skipped:
                self._stop(component)
        self._switch.check([each.workload for each in components if self._must_keep_running(each)])

    def _must_keep_running(self, component: Component) -> bool:
        """Whether a service must keep running.

        False for a task, because this class checks the task's exit code itself. Also false for a new service without
        `restart`, which may be a task too.
        """
        restarts = component.restarts
        is_server = not restarts.is_job and (restarts.is_stated or component.title in self._required)
        return is_server and component.title not in self._tolerated

    def _progress_of_job(self, component: Component, job: Object, pods: Sequence[Object]) -> Progress:
        """The state of a Job.

        If nothing waits for a task, it counts as done after TASK_SECONDS, because it may be a worker that never ends.
        """
        if component.title in self._settled:
            running = progress.of_job(component, job, pods, frozenset()).running
            return progress.of_job(component, job, pods, running)
        seconds = SETTLE_SECONDS if component.restarts.serves else TASK_SECONDS
        settled = frozenset(each for each in self._first_seen if self._age(each) >= seconds)
        state = progress.of_job(component, job, pods, settled)
        if (
            state.is_done
            and state.running
            and not component.restarts.serves
            and not self._states[component.title].is_done
        ):
            command = f"knarr why job/{component.name} -n {self._stored.namespace}"
            self._warn(f"{component.title} is still running, and nothing waits for it; `{command}` tells how it ends")
        return state

    def _stop(self, component: Component) -> None:
        """Scale an exited service to 0. Docker would not restart it, but a Deployment would restart it forever."""
        self._stored.patch(component.workload, {"spec": {"replicas": 0}})
        self.skip(component.title)
        self._warn(f'{component.title} is stopped, but may have run twice. Add `restart: "no"` if it is a one-off task')

    def _age(self, container_id: str) -> float:
        return self._clock.now() - self._first_seen[container_id]

    def _check(self, component: Component, state: Progress) -> None:
        """Raises Fault if the service has failed, is unhealthy, or cannot start."""
        now = self._clock.now()
        for container_id in state.running:
            self._first_seen.setdefault(container_id, now)
        if state.has_failed or (state.has_exited and component.title in self._required):
            raise Fault(f"{component.title} {state.text}", component.workload)
        if state.obstacle is None:
            self._unobstructed_at[component.title] = now
        elif now - self._unobstructed_at.setdefault(component.title, now) >= state.obstacle.seconds:
            raise Fault(f"{component.title} {state.obstacle.text}", component.workload)
        health_seconds = component.health_seconds_max + HEALTH_SLACK_SECONDS
        if component.health_seconds_max and any(self._age(each) > health_seconds for each in state.unready):
            raise Fault(f"{component.title} is unhealthy", component.workload)
        wanted = component.workload["spec"].get("replicas", 1)
        if state.is_done or state.unready or len(state.running) >= wanted or state.is_restarting:
            self._active_at[component.title] = now
        elif now - self._active_at[component.title] >= STALL_SECONDS:
            self._active_at[component.title] = now
            if cause := lasting_fault(why(self._stored, component.workload)):
                raise Fault(f"{component.title} cannot start: {cause}", component.workload)
