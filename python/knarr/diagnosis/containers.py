"""Why a container does not start, ends, or is not ready.

Source: kubelet `pkg/kubelet/images`, `kuberuntime` and `prober`.
"""

import re
import signal
from collections.abc import Hashable
from dataclasses import dataclass
from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import SECRETS
from knarr.codec import json_dumps
from knarr.conventions.faults import MAY_BE_BOOTING, Severity
from knarr.conventions.loaded_images import COPY_FAILED, COPY_PENDING
from knarr.conventions.pod_causes import PodCause, cause_in
from knarr.diagnosis import compose_habits, mounts, references
from knarr.diagnosis.inquiry import REACTION_SECONDS, START_SECONDS, Cause, Inquiry
from knarr.diagnosis.mount_causes import hidden_file_hint, relative_path_cause
from knarr.diagnosis.pod_index import PodIndex, has_restarted_recently, is_crash_loop, probed_port
from knarr.diagnosis.ports import LOOPBACK_HINT, describe_listeners
from knarr.diagnosis.reader import MISSING, Event
from knarr.kits.objects import at, condition, controller_of, name_of, namespace_of, reason_and_message
from knarr.kits.text.human_time import duration
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.text.wording import command, format_count

#: How long a stuck init container may wait before it counts as an error. The grace period is needed because the user
#: may still be applying an object that the container needs.
_HOPELESS_WAIT_SECONDS: Final = 90
_IMAGE_REASONS: Final = ("ErrImagePull", "ImagePullBackOff", "RegistryUnavailable", "SignatureValidationFailed")
_STARTING_REASONS: Final = ("", "ContainerCreating", "PodInitializing", "RestartingAllContainers", COPY_PENDING)
_NOT_FOUND: Final = r"not found|manifest unknown"
#: A pattern in the runtime's error, and its hint. The hint for "denied" mentions the image's name, because registries
#: also deny access to a repository that does not exist.
_PULL_HINTS: Final = (
    (r"made no progress", "the node tries again; if it stalls again, check the registry and the network to it"),
    (r"no match for platform|no matching manifest", "build the image for the node's architecture"),
    (r"toomanyrequests|\b429 ", "the registry limits its requests: log in with imagePullSecrets, or use a mirror"),
    (r"denied|[Uu]nauthorized|authoriz|\b40[13] ", "check the image's name; if it is private, check imagePullSecrets"),
    (r"x509|certificate|HTTP response to HTTPS", "configure the registry's CA or protocol on the node"),
    (r"no such host|dial tcp|timeout|connection re", "check the image's name, and that the node reaches its registry"),
    (_NOT_FOUND, "correct the image's name or tag, or push it"),
)
_PULL_SECRETS_MAX: Final = 20  # At most this many pull secrets are looked up.
#: The assumed start-up time of an application. Few applications have a startup probe that would give the real time.
_BOOT_SECONDS: Final = 90
_STOPPED_CODES: Final = (0, 128 + signal.SIGKILL, 128 + signal.SIGTERM)


@dataclass(frozen=True, slots=True)
class Container:
    """A container of a pod that is being examined."""

    inquiry: Inquiry
    pod: Object
    spec: Object
    status: Object
    is_init: bool  # an init container, which must end before the next container starts
    is_sidecar: bool

    @property
    def name(self) -> str:
        return str(self.spec["name"])

    @property
    def restart_policy(self) -> str:
        """The container's restart policy.

        A sidecar has the pod's policy here, because it is stopped when the main containers have ended.
        """
        own = None if self.is_init or self.is_sidecar else self.spec.get("restartPolicy")
        return str(own or self.pod["spec"].get("restartPolicy", ""))

    def __str__(self) -> str:
        return f"{'init container' if self.is_init else 'container'} {self.name}"

    async def events(self) -> list[Event]:
        return [each for each in await self.inquiry.reader.events(self.pod) if each.container == self.name]

    async def cause(
        self, severity: Severity, reason: str, message: str, *evidence: str, hint: str = "", identity: Hashable = None
    ) -> Cause:
        """Record a cause for this container. Identical containers that fail in the same way share it."""
        if identity is None:
            identity = json_dumps(self.spec | {"volumeMounts": mounts.describe_mounts(self.pod["spec"], self.spec)})
        where = await self.inquiry.workload_of(self.pod)
        return self.inquiry.cause(severity, reason, message, where, *evidence, hint=hint, identity=identity)

    async def add_log(self, cause: Cause, *, previous: bool) -> Cause:
        is_fault = cause.severity in ("error", "unknown")
        if cause.is_new and (is_fault or not await self.inquiry.nodes.is_down(self.pod["spec"].get("nodeName", ""))):
            lines = await self.inquiry.reader.log(self.pod, self.name, previous=previous, is_for_fault=is_fault)
            cause.logs = lines or []
            if lines == [] and cause.reason == "ContainerExited":
                cause.evidence.append("its log is empty")
        return cause

    def logs_command(self, *, previous: bool) -> str:
        logs = command("knarr logs {} -n {} -c {}", name_of(self.pod), namespace_of(self.pod), self.name)
        return f"{logs} --previous" if previous else logs


def with_stored_logs(hint: str) -> str:
    """Adapt a hint to a pod that is gone: make each `Container.logs_command` in the hint search the stored logs."""
    return re.sub(r"(knarr logs \S+ -n \S+ -c \S+)( --previous)?", r"\1 --history", hint)


async def check_container(container: Container) -> list[Cause]:
    """The container's problems. There are none if it is healthy or waits for another part of the pod."""
    state, last = container.status.get("state") or {}, at(container.status, "lastState", "terminated")
    if (ended := state.get("terminated")) is not None:
        must_run = not container.is_init and container.restart_policy == "Always"
        return [await _termination_cause(container, ended, "error")] if ended["exitCode"] or must_run else []
    if "running" in state:
        return await _running_causes(container, state["running"], last)
    waiting = state.get("waiting") or {}
    reason, message = waiting.get("reason") or "", waiting.get("message") or ""
    if reason == "CrashLoopBackOff" and last:
        return [await _termination_cause(container, last, "error")]
    if reason in _STARTING_REASONS:
        return []
    if reason in (*_IMAGE_REASONS, "InvalidImageName", "ErrImageNeverPull", COPY_FAILED):
        return [await _image_cause(container, reason, message)]
    if reason == "CreateContainerConfigError":
        needed = references.environment_references(container.pod, container.spec)
        if causes := await references.reference_causes(container.inquiry, container.pod, needed, [message]):
            return causes
        if references.is_about_a_reference(message):
            text = f"{container} waits for the node to try again"
            return [await container.cause("progressing", "Retrying", text, f"this is no longer so: {message}")]
    if reason == "RunContainerError" and last and last.get("reason") == "StartError":
        return [await _termination_cause(container, last, "error")]
    if reason != "CreateContainerConfigError" and (cause := await _mount_cause(container, "error", message)):
        return [cause]
    hint = "check the container's env, volumeMounts and securityContext; the node keeps trying"
    if "runAsNonRoot" in message:
        hint = "set securityContext.runAsUser to a number other than 0, or give the image such a user"
    elif cause_in(message) is PodCause.NO_CDI:
        hint = "give that node a runtime with the Container Device Interface (CDI), such as containerd 2"
    evidence = f"the node of pod {name_of(container.pod)} reports {reason_and_message(waiting)}"
    return [await container.cause("error", "CannotStart", f"{container} cannot start", evidence, hint=hint)]


async def _mount_cause(container: Container, severity: Severity, report: str) -> Cause | None:
    """Detect that a volume keeps the container from starting. `report` is the runtime's error."""
    if hidden := mounts.mount_over_program(container.spec, report):
        mount, program = hidden
        text = f"{container} does not find {program}, and the volume {mount['name']} is mounted at {mount['mountPath']}"
        evidence = f"the runtime of pod {name_of(container.pod)} reports: {report}"
        return await container.cause(severity, "ProgramHidden", text, evidence, hint=hidden_file_hint(mount))
    if "exec: " not in report and (relative := mounts.relative_host_paths(container.pod["spec"], container.spec)):
        return await relative_path_cause(container.inquiry, container.pod, relative[0], severity, report)
    return None


def _failing_image(container: Container, message: str) -> tuple[str, str | None]:
    """The image that a message names, and its pull policy.

    The image is either the container's own image or the image of one of the container's volumes.
    """
    volumes = filter(None, (volume.get("image") for volume in container.pod["spec"].get("volumes") or ()))
    images = [(container.spec["image"], container.spec.get("imagePullPolicy"))]
    images += [(source.get("reference", ""), source.get("pullPolicy")) for source in volumes]
    # Take the longest name, because one name can be a part of another.
    return max(images, key=lambda image: len(image[0]) if image[0] in message else 0)


async def _image_cause(container: Container, reason: str, message: str) -> Cause:
    image, policy = _failing_image(container, message)
    pod, reader = container.pod, container.inquiry.reader
    if reason == "InvalidImageName":
        text, hint = f"{image} is not a valid name of an image", "correct it; a repository's name is in lower case"
        if "$" in image:
            hint = "write the name in full; unlike Compose, nothing fills in variables from your shell or from .env"
        return await container.cause("error", "InvalidImageName", text, message, hint=hint, identity=image)
    if reason == "ErrImageNeverPull":
        text = f"image {image} is not on the node, and imagePullPolicy is Never"
        evidence = f"pod {name_of(pod)} is on node {pod['spec']['nodeName']}"
        hint = "load the image on the node, or allow the pull; a private image also needs imagePullSecrets"
        return await container.cause("error", "MissingImage", text, evidence, hint=hint, identity=image)
    if reason == COPY_FAILED:
        evidence = f"node {pod['spec']['nodeName']} reports: {message}"
        hint = "see `knarr image list`, and load or build the image again, for all nodes"
        text = f"the loaded image {image} is not on the node"
        return await container.cause("error", "MissingImage", text, evidence, hint=hint, identity=image)
    secrets = tuple(each["name"] for each in pod["spec"].get("imagePullSecrets") or () if each.get("name"))
    cause = await container.cause("error", "ImagePull", f"image {image} cannot be pulled", identity=(image, secrets))
    if cause.is_new:
        error = message.removeprefix(f'Back-off pulling image "{image}"').removeprefix(": ")
        if not error:  # before 1.32, only an Event has the pull error during the back-off
            failures = (each.message for each in await container.events() if each.message.startswith("Failed to pull"))
            error = next(failures, message)
        cause.evidence.append(f"node {pod['spec']['nodeName']} reports: {error.removeprefix('ErrImagePull: ')}")
        hints = (hint for pattern, hint in _PULL_HINTS if re.search(pattern, error.replace(image, "")))
        cause.hint = next(hints, "check the image's name and the registry")
        for name in secrets[:_PULL_SECRETS_MAX]:
            if await reader.get(SECRETS, name, namespace_of(pod), metadata=True) is MISSING:
                cause.evidence.append(f"its imagePullSecret {name} does not exist")
                cause.set_missing(SECRETS, name, namespace_of(pod))
        if "@" in image and re.search(_NOT_FOUND, error):
            cause.hint = "name a digest that the registry has; for a Compose service, `knarr compose up --pull always`"
        if policy == "Always":
            cause.hint += "; an image that is already on the node needs imagePullPolicy: IfNotPresent"
    return cause


async def _termination_cause(container: Container, ended: Object, severity: Severity) -> Cause:
    """Explain why a container ended. `ended` is its latest `terminated` state."""
    inquiry, code, reason = container.inquiry, ended["exitCode"], ended.get("reason")
    previous = "terminated" not in container.status["state"]
    history = f"in pod {name_of(container.pod)}, it "
    started, finished = seconds_or_zero(ended.get("startedAt")), seconds_or_zero(ended.get("finishedAt"))
    history += f"ended {inquiry.ago(finished)}" if finished else "has ended"
    history += f" after running for {duration(finished - started)}" if 0 < started <= finished else ""
    if restarts := container.status.get("restartCount"):
        history += f", and has had {format_count(restarts, 'restart')}"
    if reason in ("StartError", "ContainerCannotRun"):
        if mount_cause := await _mount_cause(container, severity, ended.get("message") or ""):
            return mount_cause
        hint = compose_habits.start_hint(container.spec, ended.get("message") or "")
        evidence = f"the runtime of pod {name_of(container.pod)} reports: {ended.get('message') or reason}"
        return await container.cause(severity, "CannotStart", f"{container} cannot start", evidence, hint=hint)
    if reason == "OOMKilled":
        cause = await _out_of_memory_cause(container, severity, history)
    elif reason in ("ContainerStatusUnknown", "Unknown"):
        text, hint = f"the node lost track of {container}", "see whether the node or its runtime has restarted"
        return await container.cause(severity, "ContainerLost", text, history, reason_and_message(ended), hint=hint)
    elif reason == "RestartingAllContainers":
        text = f"{container} was stopped because a rule has restarted all containers of its pod"
        hint = "see the previous log of the container whose restartPolicyRules have RestartAllContainers"
        cause = await container.cause(severity, "ContainerStopped", text, history, hint=hint)
    elif stopped := await _stopped_by_node_cause(container, ended, severity, history):
        cause = stopped
    else:
        hint = f"see the whole log: {container.logs_command(previous=previous)}"
        text = f"{container} exited with code {code}{_signal_suffix(code)}"
        if code == 0:
            text = f"{container} exited with code 0, but is meant to keep running"
            hint = "keep its process in the foreground; for work that ends, use a Job"
        message = f"its termination message: {ended['message']}" if ended.get("message") else ""
        cause = await container.cause(severity, "ContainerExited", text, history, message, hint=hint)
    await container.add_log(cause, previous=previous)
    if cause.is_new and cause.reason == "ContainerExited":
        await _explain_compose_habit(container, cause)
        _explain_hidden_argument(container, cause)
    return cause


async def _explain_compose_habit(container: Container, cause: Cause) -> bool:
    """Check whether a Compose-only setting explains the failure. Returns whether the cause is now certain."""
    explanation = await compose_habits.explain_exit(container.inquiry, container.pod, container.spec, cause.logs)
    if explanation is None:
        return False
    cause.evidence.append(explanation.evidence)
    cause.hint = explanation.hint if explanation.is_certain else f"{explanation.hint}. Otherwise, {cause.hint}"
    return explanation.is_certain


def _explain_hidden_argument(container: Container, cause: Cause) -> None:
    if hidden := mounts.mount_over_argument(container.spec, cause.logs):
        mount, file = hidden
        cause.evidence.append(f"its log misses {file}, and the volume {mount['name']} is mounted over that file")
        cause.hint = hidden_file_hint(mount)


def _signal_suffix(code: int) -> str:
    return f" (usually {signal.Signals(code - 128).name})" if 128 < code < 160 else ""


async def _out_of_memory_cause(container: Container, severity: Severity, history: str) -> Cause:
    limit = at(container.spec, "resources", "limits", "memory")
    if limit:
        evidence, hint = f"its memory limit is {limit}", "raise resources.limits.memory, or make it use less"
    else:
        evidence = "it has no memory limit of its own, so its pod or its node ran out"
        hint = "set resources.requests.memory to what it needs, or make it use less"
    text = f"{container} was killed because it ran out of memory"
    return await container.cause(severity, "OutOfMemory", text, evidence, history, hint=hint)


async def _stopped_by_node_cause(container: Container, ended: Object, severity: Severity, history: str) -> Cause | None:
    """Detect that the node stopped the container. Only Events distinguish a stop from a crash.

    Nodes drop most repeated Events. So an Event from an earlier run also counts, if the exit code suggests a stop.
    """
    can_fail = any(field in container.spec for field in ("livenessProbe", "startupProbe", "lifecycle"))
    if not can_fail and ended["exitCode"] not in _STOPPED_CODES:
        return None
    events = await container.events()
    for event in events:
        if event.time < seconds_or_zero(ended.get("startedAt")) and ended["exitCode"] not in _STOPPED_CODES:
            break
        if event.reason == "FailedPostStartHook":
            text = f"{container} was stopped because its postStart hook failed"
            hint = "correct lifecycle.postStart"
            return await container.cause(severity, "HookFailed", text, event.message, history, hint=hint)
        if event.reason == "Killing" and (probe := _probe_that_caused_kill(container, event, events)):
            text = f"{container} was stopped after its {probe} probe failed"
            hint = "correct the probe or the application; if it starts slowly, "
            hint += "add a startupProbe" if probe == "liveness" else "raise failureThreshold"
            hint = compose_habits.probe_hint(container.spec.get(f"{probe}Probe") or {}) or hint
            evidence = _probe_evidence(container, probe, events)
            return await container.cause(severity, "ProbeFailed", text, *evidence, history, hint=hint)
    started, finished = seconds_or_zero(ended.get("startedAt")), seconds_or_zero(ended.get("finishedAt"))
    for event in events:
        if event.reason == "Killing" and started <= event.time <= finished + 1:
            text = f"{container} was stopped by its node"
            return await container.cause(severity, "ContainerStopped", text, event.message, history)
    return None


def _probe_that_caused_kill(container: Container, killing: Event, events: list[Event]) -> str:
    """The probe that led to the Event `killing`, or "".

    With the restart policy Never, a kubelet stops the whole pod and gives no reason in the Event. So a probe that
    failed at about the same time counts as the reason.
    """
    if match := re.search(r"failed (liveness|startup) probe", killing.message):
        return match[1]
    if container.restart_policy == "Never":
        for event in events:
            match = re.match(r"(Liveness|Startup) probe failed", event.message)
            if match and abs(killing.time - event.time) <= REACTION_SECONDS:
                return match[1].lower()
    return ""


async def _running_causes(container: Container, running: Object, last: Object | None) -> list[Cause]:
    inquiry, status, since = container.inquiry, container.status, running.get("startedAt")
    works = status.get("ready") and not container.is_init
    has_failed = last and (last["exitCode"] or not container.is_init)
    if last and has_failed and is_crash_loop(status, inquiry.now):
        return [await _termination_cause(container, last, "error")]
    if last and has_failed and has_restarted_recently(status, inquiry.now):
        causes = [await _termination_cause(container, last, "warning")]
    else:
        causes = []
    if works:
        return causes
    runs = f"in pod {name_of(container.pod)}, it has run for {inquiry.age(since)}"
    if container.is_init:
        hint = f"see what it waits for: {container.logs_command(previous=False)}"
        is_task = controller_of(container.pod).get("kind") == "Job"  # A Job's main work may be in an init container.
        severity = "progressing" if is_task else inquiry.severity(since, START_SECONDS)
        cause = await container.cause(severity, "Initializing", f"{container} has not finished", runs, hint=hint)
        await container.add_log(cause, previous=False)
        is_explained = cause.is_new and await _explain_compose_habit(container, cause)
        if is_explained and inquiry.seconds_since(since) >= _HOPELESS_WAIT_SECONDS:
            cause.severity = "error"
        return [*causes, cause]
    probe = "startup" if "startupProbe" in container.spec and not status.get("started") else "readiness"
    if (settings := container.spec.get(f"{probe}Probe")) is None:
        return causes
    grace_seconds = _probe_deadline_seconds(settings)
    unready_since = seconds_or_zero(condition(container.pod, "Ready").get("lastTransitionTime"))
    was_ready = unready_since > seconds_or_zero(since)
    if probe == "readiness" and "startupProbe" in container.spec:  # readiness probes wait for the startup probe
        grace_seconds += 0 if was_ready else _probe_deadline_seconds(container.spec["startupProbe"])
    if inquiry.severity(since, grace_seconds) == "progressing":
        text = f"{container} has not passed its {probe} probe yet"
        cause = await container.cause("progressing", "Starting", text)
    else:
        text, hint = f"{container} fails its {probe} probe", "correct the probe or the application"
        cause = await container.cause("error", "ProbeFailed", text, hint=hint)
        may_be_booting = probe == "readiness" and not was_ready and inquiry.seconds_since(since) < _BOOT_SECONDS
        are_others_booting = cause.is_new or MAY_BE_BOOTING in cause.fields
        cause.fields = {MAY_BE_BOOTING: "true"} if may_be_booting and are_others_booting else {}
        await container.add_log(cause, previous=False)
        if cause.is_new:
            await _explain_compose_habit(container, cause)
    if cause.is_new:
        cause.evidence[:0] = [*_probe_evidence(container, probe, await container.events()), runs]
        cause.hint = compose_habits.probe_hint(settings) or cause.hint
        await _explain_closed_port(container, probe, cause)
    return [*causes, cause]


async def _explain_closed_port(container: Container, probe: str, cause: Cause) -> None:
    """If the probe cannot connect, add where the pod listens instead."""
    if not (port := probed_port(container.spec, probe)):
        return
    pod = PodIndex(container.inquiry.now).add(container.pod)
    listeners = (await container.inquiry.nodes.facts(pod)).listeners or []
    sockets = [each for each in listeners if each.protocol == "TCP"]
    bound = [each for each in sockets if each.port == port]
    if sockets and all(each.is_loopback for each in bound):
        cause.evidence.append(describe_listeners(pod, sockets))
        cause.hint = LOOPBACK_HINT if bound else "let the probe use a port that the pod listens on"


def _probe_deadline_seconds(probe: Object) -> int:
    """How long a container may take to pass the probe."""
    return int(probe.get("initialDelaySeconds", 0) + probe["periodSeconds"] * (probe["failureThreshold"] + 1))


def _probe_evidence(container: Container, probe: str, events: list[Event]) -> list[str]:
    settings = container.spec.get(f"{probe}Probe") or {}
    if request := settings.get("httpGet"):
        action = f"gets {request.get('path', '/')} on port {request['port']}"
    elif target := settings.get("tcpSocket") or settings.get("grpc"):
        action = f"connects to port {target['port']}"
    else:
        action = f"runs: {' '.join(at(settings, 'exec', 'command') or ())}"
    failures = (each for each in events if each.reason == "Unhealthy" and each.message.lower().startswith(probe))
    failure = next(failures, None)
    latest = f"{container.inquiry.ago(failure.time)}: {failure.message.rstrip(':')}" if failure else ""
    return [f"the probe {action}", latest]
