"""Ends the waits of `start`, `restart` and `run` when a container cannot come, by the same signs as a release."""

import time
from collections.abc import Sequence

from knarr.cluster.refusal import Refusal
from knarr.compose.deployed import HEALTH_SECONDS, container_status, is_running
from knarr.compose.stored import Stored
from knarr.compose.waiting import HEALTH_SLACK_SECONDS
from knarr.conventions.faults import ObjectRef
from knarr.kits.objects import Object, annotations_of, has_ended, is_ready, name_of, uid_of
from knarr.releasing.change import Options
from knarr.releasing.errors import Fault
from knarr.releasing.switching import Switching


class StartWatch:
    """Watches the start of one workload. The methods raise Refusal and ApiError.

    pods: the workload's pods before the start. Those that have ended are no sign of a fault.
    """

    def __init__(self, stored: Stored, workload: Object, title: str, hint: str, pods: Sequence[Object] = ()) -> None:
        self._ref = ObjectRef(workload["apiVersion"], workload["kind"], stored.namespace, name_of(workload))
        self._title = title
        self._hint = hint
        self._switching = Switching(stored.client, Options(), lambda _: title, lambda: None)
        self._switching.newcomers = {self._ref}
        self._switching.ignored_pods = {uid_of(each) for each in pods if has_ended(each)}
        seconds = annotations_of(workload).get(HEALTH_SECONDS, "")
        self._health_seconds = int(seconds) + HEALTH_SLACK_SECONDS if seconds.isdecimal() else float("inf")
        self._first_seen: dict[str, float] = {}  # by the id of a running container

    def check_start(self) -> None:
        try:
            self._switching.check_rollouts([self._ref])
        except Fault as fault:
            raise Refusal(str(fault), self._hint) from None

    def check_health(self, pods: Sequence[Object]) -> None:
        """Fail if a container has had all the time that its health check allows."""
        now = time.monotonic()
        for pod in (each for each in pods if is_running(each) and not is_ready(each)):
            if (
                now - self._first_seen.setdefault(container_status(pod).get("containerID", ""), now)
                > self._health_seconds
            ):
                raise Refusal(f"{self._title} is unhealthy", self._hint)
