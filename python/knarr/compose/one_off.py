"""The Job of `compose run`: a service's container with another command. No Service selects it.

The container first waits for a line from the client, because Kubernetes can only attach to a running container.
Earlier output would have to be read from the container's log, which changes line ends and mixes in standard error.
"""

import copy
import re
import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from knarr.client.wire import finish
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say, wait_until
from knarr.compose import silent_nodes
from knarr.compose.component import Component
from knarr.compose.deployed import container_status, is_running
from knarr.compose.names import NAME, PART_OF, new_object, without_empty
from knarr.compose.progress import owned_by
from knarr.compose.start_watch import StartWatch
from knarr.compose.stored import ONE_OFF, RESOURCES, Stored
from knarr.compose.variables import escape
from knarr.compose.versions import choose_versions
from knarr.conventions.image_reports import ImageConfig
from knarr.kits.deadline import Deadline
from knarr.kits.objects import Object, at, has_ended, is_condition_true, name_of, reason_and_message
from knarr.releasing.stalls import is_sign_of_busy_node

#: How long a finished Job is kept if no client removes it. Its log is kept longer.
_KEPT_SECONDS: Final = 60
_SHELL: Final = "/bin/sh"
_SHELL_VARIABLE: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_RUN_FAULTS: Final = ("CreateContainerError", "RunContainerError", "StartError", "ContainerCannotRun")


class CannotStart(Refusal):
    """The runtime could not start the container's first program."""


def whole_command(container: Object, image: ImageConfig | None) -> list[str]:
    """The container's full command line, including what it inherits from the image. Empty if that is unknown."""
    if "command" in container:
        return [*container["command"], *container.get("args", ())]
    if image is None:
        return []
    return [*map(escape, image.entrypoint), *(container.get("args") or map(escape, image.command))]


class OneOff:
    """The Job of one `compose run`.

    All methods raise ApiError. held_command: the command that the container runs after it has waited for the client.
    """

    def __init__(
        self, stored: Stored, component: Component, held_command: Sequence[str], *, stdin: bool, tty: bool
    ) -> None:
        self._stored = stored
        self._component = copy.deepcopy(component)
        self.name = f"{component.name}-run-{secrets.token_hex(3)}"
        self._labels = {NAME: self.name, PART_OF: component.workload["metadata"]["labels"][PART_OF]}
        self._labels[ONE_OFF] = component.name
        self._job: Object | None = None
        container = self._component.container
        for key in ("ports", "readinessProbe", "stdin", "tty"):
            container.pop(key, None)
        # Remove the preStop sleep. It only gives proxies time to drop a pod, and no proxy sends to this pod.
        if "sleep" in (at(container, "lifecycle", "preStop") or {}):
            del container["lifecycle"]["preStop"]
        container |= without_empty(stdin=stdin, stdinOnce=stdin, tty=tty)
        if held_command:
            # Without a terminal, the end of the input means that the client has gone.
            # Descriptors 8 and 9 keep stdout and stderr open, because containerd cuts off stdin as soon as either is
            # closed.
            script = 'read -r _ ; exec "$@"' if tty else 'read -r _ && exec "$@" 8>&1 9>&2'
            container["command"] = [_SHELL, "-c", script, "sh", *self._restoring_variables(), *held_command]
            container.pop("args", None)
        #: The input that lets the waiting container go on. With a terminal it is Ctrl-D, as a newline would be echoed.
        self.release = b"\x04" if tty else b"\n"

    def _restoring_variables(self) -> list[str]:
        """The `env` command that restores variables. Some shells drop variables with names such as `discovery.type`."""
        names = [each["name"] for each in self._component.container.get("env", ())]
        hidden = (each["stringData"] for each in self._component.data if name_of(each).endswith("-env"))
        names += [name for each in hidden for name in each]
        odd = [f"{name}=$({name})" for name in names if not _SHELL_VARIABLE.fullmatch(name)]
        return ["env", *odd] if odd else []

    def _create_all(self) -> None:
        """Create the Job and its objects. The Job is suspended until all of its objects exist."""
        component = self._component
        data = choose_versions(component, [])
        template = component.template
        template["metadata"]["labels"] = template["metadata"]["labels"] | self._labels
        template["spec"]["restartPolicy"] = "Never"
        spec = {"template": template, "backoffLimit": 0, "ttlSecondsAfterFinished": _KEPT_SECONDS, "suspend": True}
        self._job = job = self._create(new_object("Job", self.name, self._labels, spec=spec))
        owner = {"apiVersion": "batch/v1", "kind": "Job", "name": self.name, "uid": job["metadata"]["uid"]}
        for item in (*data, *self._policies()):
            metadata = {"name": name_of(item), "labels": self._labels, "ownerReferences": [owner]}
            self._create(item | {"metadata": metadata})
        self._stored.patch(job, {"spec": {"suspend": False}})

    def _create(self, item: Object) -> Object:
        return finish(self._stored.client.create(RESOURCES[item["kind"]], item, self._stored.namespace))

    def _policies(self) -> list[Object]:
        """The service's egress policies, copied for the Job, so that the Job cannot reach more than the service."""
        specs = (each["spec"] for each in self._component.routes if each["kind"] == "NetworkPolicy")
        own = {"podSelector": {"matchLabels": self._labels}, "policyTypes": ["Egress"]}
        return [
            new_object("NetworkPolicy", self.name, self._labels, spec=own | without_empty(egress=each.get("egress")))
            for each in specs
            if "Egress" in each["policyTypes"]
        ]

    @contextmanager
    def existing(self, *, stays: bool = False) -> Iterator[None]:
        """Create the Job and its objects for the duration of a `with` block.

        stays: whether the Job outlasts a block that succeeds.
        """
        try:
            self._create_all()
            yield
        except BaseException:
            self._remove()
            raise
        if not stays:
            self._remove()

    def _remove(self) -> None:
        if self._job is not None:
            self._stored.delete([self._job])

    def await_start(self, deadline: Deadline, say: Say) -> Object:
        """Wait until the container runs or has ended, and return its pod. Raises Refusal."""
        title = self._component.title
        hint = f"`knarr events -n {self._stored.namespace}` may say more"
        assert self._job is not None
        watch = StartWatch(self._stored, self._job, title, hint)

        def pending() -> str:
            if cause := self._cause_of_delay():
                try:
                    watch.check_start()
                except Refusal:
                    if self._cause_of_delay():  # The command may have run, and failed, since the first look.
                        raise
            return cause

        wait_until(f"{title} to start", pending, deadline, hint, say)
        return self._require_pod()

    def _cause_of_delay(self) -> str:
        """Why the container has not started yet; "" if it has. Raises Refusal if it never will."""
        if (pod := self._pod()) is None:
            return "it has no pod"
        state = container_status(pod).get("state") or {}
        fault = state.get("waiting") or state.get("terminated") or {}
        message = fault.get("message", "")
        is_retried = "waiting" in state and is_sign_of_busy_node(message)
        if fault.get("reason") in _RUN_FAULTS and not is_retried:
            kind = CannotStart if _SHELL in message else Refusal
            raise kind(f"{self._component.title} cannot start: {message or fault['reason']}")
        if has_ended(pod) and "terminated" not in state:
            raise Refusal(f"{self._component.title} cannot start: {reason_and_message(pod['status'])}")
        if is_running(pod) or has_ended(pod):
            return ""
        scheduling = (each.get("message") for each in at(pod, "status", "conditions") or ())
        return str(fault.get("reason") or next(filter(None, scheduling), "it is pending"))

    def await_exit_code(self) -> int:
        """Wait for the container's exit code. Raises Refusal if the container has gone without one."""

        def ended() -> Object | None:
            pod = self._require_pod()
            state: Object | None = at(container_status(pod), "state", "terminated")
            if state is None and has_ended(pod):
                raise Refusal(f"{self.name} was stopped: {pod['status'].get('message', 'its pod has failed')}")
            if state is None and silent_nodes.cut_off_pods(self._stored, [pod]):
                raise Refusal(f"the end of {self.name} is unknown, because {pod['spec']['nodeName']} does not respond")
            return state

        wait_until("its end", lambda: "" if ended() else "it runs", Deadline(float("inf")), "")
        return int((ended() or {})["exitCode"])

    def _pod(self) -> Object | None:
        job = self._stored.find("Job", self.name)
        pods = owned_by(job, self._stored.pods()) if job else []
        if not pods and (job is None or is_condition_true(job, "Failed")):
            raise Refusal(f"{self.name} was removed before its command had ended")
        return next(iter(pods), None)

    def _require_pod(self) -> Object:
        if (pod := self._pod()) is None:
            raise Refusal(f"the pod of {self.name} was removed before its command had ended")
        return pod
