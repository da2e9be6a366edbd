"""Starts a container: pulls its image, and creates its log directory, hosts file and termination message file."""

import asyncio
import os
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from knarr.conventions.loaded_images import COPY_PENDING
from knarr.kits import tree

from ..devices.allocations import Allocation, variables, with_cdi_devices, with_devices
from ..devices.manager import DeviceManager, LazyClaims
from ..host.cgroups import Cgroups
from ..host.files import read_or_empty
from ..images.pull import ImageError, ImagePuller, RecordEvent
from ..images.repeated_pulls import LastPull, after_pull
from ..pools import Pools
from ..runtime import Container, ContainerSpec, Image, Mount, Runtime, RuntimeCallError, Sandbox, SandboxSpec
from ..user_namespaces.manager import UserNamespaces, has_user_namespace
from ..volumes import MountLost, PodVolumes
from ..volumes.errors import ImageMountError
from . import env_files, isolation
from .env import ConfigError, is_binary
from .podspec import (
    CONTAINER_NAME,
    POD_UID,
    TERMINATION_PATH,
    TERMINATION_POLICY,
    NodeFacts,
    container_spec,
    hosts_file,
    hosts_path,
    log_dir,
    pod_dir,
    sandbox_spec,
    termination_file,
)
from .redaction import Redactor
from .resources import container_huge_pages
from .security import sandbox_security, with_groups
lazy from ..server.logs import last_lines

if TYPE_CHECKING:
    from . import v1

MESSAGE_BYTES_MAX = 4096
FALLBACK_BYTES_MAX, FALLBACK_LINES_MAX = 2048, 80
HOSTS = "/etc/hosts"


class StartFailed(Exception):
    """The container could not be started."""

    def __init__(self, reason: str, message: str, retry_at: float = 0.0, container_id: str = "") -> None:
        # Truncate: the message may quote the pod's data, and goes into the status.
        message = message[:MESSAGE_BYTES_MAX]
        super().__init__(message)
        self.reason, self.message = reason, message
        self.retry_at = retry_at  # a Unix time, or 0 for the default
        self.container_id = container_id  # "" if the container was not created


class SandboxUnusable(StartFailed):
    """No container can start in this sandbox, but a new sandbox may work."""


class _PullNeeded(Exception):
    """The start must be repeated with a pull, so that the container gets the current image.

    Raised if a retry skipped the pull, and the container's invalid configuration has since become valid.
    """


class ContainerStarter:
    """Starts the containers of one pod."""

    def __init__(
        self,
        runtime: Runtime,
        images: ImagePuller,
        volumes: PodVolumes,
        pools: Pools,
        devices: DeviceManager | None = None,
        user_namespaces: UserNamespaces | None = None,
        claims: LazyClaims | None = None,
    ) -> None:
        self._claims = claims
        self._pools, self._devices, self._user_namespaces = pools, devices, user_namespaces
        self._creating = asyncio.Lock()  # One request at a time: each may have megabytes of variables.
        self._holding_env_files = asyncio.Lock()  # Only one container's files are in memory at a time.
        self._runtime, self._images, self._volumes = runtime, images, volumes
        self._sandbox_request: SandboxSpec | None = None
        self._last_pulls: dict[str, LastPull] = {}  # by container name; removed once the container is created
        self._misconfigured: set[str] = set()  # the names of containers whose last request could not be built

    def sandbox_request(self, pod: v1.Pod, facts: NodeFacts, attempt: int) -> SandboxSpec:
        """Return the sandbox's request. It is cached, so that its containers are created with the same values."""
        if self._sandbox_request is None or self._sandbox_request.attempt != attempt:
            self._sandbox_request = sandbox_spec(pod, facts, attempt)
        return self._sandbox_request

    def prepare_pod(self, pod: v1.Pod, facts: NodeFacts) -> None:
        """Create the folders that the sandbox needs."""
        if not facts.real:
            return
        log_dir(facts, pod).mkdir(parents=True, exist_ok=True)
        pod_dir(facts, pod).mkdir(parents=True, exist_ok=True)

    async def run_sandbox(self, pod: v1.Pod, spec: SandboxSpec) -> str:
        """Reserve the pod's ids and devices, and start its sandbox. Raises RuntimeCallError, OSError."""
        if self._user_namespaces is not None and has_user_namespace(pod):
            spec = await self._user_namespaces.assign(spec)
        if self._devices is not None:
            await self._devices.prepare_pod(pod, self._volumes.disk)
        with self._starting(spec):
            return await self._runtime.run_sandbox(spec)

    def _starting(self, spec: SandboxSpec) -> AbstractContextManager[None]:
        return nullcontext() if self._user_namespaces is None else self._user_namespaces.starting(spec)

    async def _with_user_namespace(self, pod: v1.Pod, sandbox: Sandbox, spec: SandboxSpec) -> SandboxSpec:
        if self._user_namespaces is None or not has_user_namespace(pod):
            return spec
        spec = await self._user_namespaces.assign(spec)
        if not self._user_namespaces.is_assigned(sandbox):
            await self._runtime.stop_sandbox(sandbox.id)
            raise ConfigError("the sandbox is not in the pod's user namespace, and will be replaced")
        return spec

    async def start(
        self,
        pod: v1.Pod,
        container: v1.Container,
        sandbox: Sandbox,
        attempt: int,
        restarts: int,
        facts: NodeFacts,
        record_event: RecordEvent,
        target: str = "",
    ) -> Container:
        """Pull the image, then create, start and return the container. Records Events. Raises StartFailed.

        target: the id of the container whose PID namespace the new container joins.
        """
        start = partial(
            self._start,
            pod,
            container,
            sandbox,
            attempt=attempt,
            restarts=restarts,
            facts=facts,
            record_event=record_event,
            target=target,
        )
        last = self._last_pulls.get(container["name"])
        if last is not None and last.is_recent(container, asyncio.get_running_loop().time()):
            with suppress(_PullNeeded):
                return await start(skips_pull=True)
        return await start(skips_pull=False)

    async def _start(
        self,
        pod: v1.Pod,
        container: v1.Container,
        sandbox: Sandbox,
        attempt: int,
        restarts: int,
        facts: NodeFacts,
        record_event: RecordEvent,
        target: str,
        skips_pull: bool,
    ) -> Container:
        name = container["name"]
        # Recompute `security`: a privileged ephemeral container starts only if the sandbox request is privileged.
        sandbox_request = replace(self.sandbox_request(pod, facts, sandbox.attempt), security=sandbox_security(pod))
        sandbox_request = replace(sandbox_request, runtime_handler=sandbox.runtime_handler)
        try:
            names = dict.fromkeys(each.get("name", "") for each in pod["spec"].get("imagePullSecrets") or ())
            secrets = [facts.sources.secrets.get(each) for each in names]

            async def pull(source: v1.Container, record: RecordEvent) -> tuple[str, Image | None]:
                return await self._images.ensure(pod["metadata"]["uid"], source, sandbox_request, secrets, record)

            await self._volumes.mount_images(container, pull)
            if skips_pull:
                reference, image = await pull({**container, "imagePullPolicy": "IfNotPresent"}, record_event)
            else:
                reference, image = await pull(container, record_event)
                now = asyncio.get_running_loop().time()
                self._last_pulls[name] = after_pull(self._last_pulls.get(name), container, now)
            await self._volumes.fill_from_image(container, reference)
        except ImageError as error:
            missing = ", ".join(each for each in names if each and facts.sources.secrets.get(each) is None)
            if missing and error.reason == "ErrImagePull":
                text = f"Unable to retrieve some image pull secrets ({missing}); attempting to pull the image"
                record_event("Warning", "FailedToRetrieveImagePullSecret", f"{text} may not succeed.")
            if error.reason != COPY_PENDING:
                record_event("Warning", "Failed", f"Error: {error.reason}")
            raise StartFailed(error.reason, error.message, error.retry_at) from None
        except (ConfigError, ImageMountError) as error:
            raise _report_config_error(error, record_event) from None

        redactor = Redactor(container, facts.sources.secrets)
        was_misconfigured = name in self._misconfigured
        self._misconfigured.add(name)
        devices: dict[str, Allocation] = {}
        claimed_devices: list[str] = []
        try:
            sandbox_request = await self._with_user_namespace(pod, sandbox, sandbox_request)
            if self._devices is not None:
                devices = await self._devices.prepare_container(pod, container["name"], self._volumes.disk)
                facts = replace(facts, sources=replace(facts.sources, device_variables=variables(devices)))
            if self._claims and (claims := self._claims.for_pod(pod)):
                claimed_devices = await claims.cdi_devices(pod, container)
        except (OSError, RuntimeCallError) as error:
            raise _report_config_error(error, record_event) from None

        async def build_spec(mounts: tuple[Mount, ...], facts: NodeFacts) -> ContainerSpec:
            async with self._pools.loop_seconds.computing():
                spec = container_spec(
                    pod=pod,
                    container=container,
                    attempt=attempt,
                    restarts=restarts,
                    image_id=reference,
                    image=image,
                    mounts=mounts,
                    node=facts,
                )
            spec = replace(spec, block_volumes=self._volumes.container_devices(container))
            security = with_groups(spec.security, self._volumes.groups())
            namespaces = replace(spec.namespaces, target=target, host_ids=sandbox_request.namespaces.host_ids)
            spec = with_devices(replace(spec, namespaces=namespaces, security=security), devices)
            spec = with_cdi_devices(spec, claimed_devices)
            if facts.real:
                support = await isolation.detect_support(self._runtime, container, spec, sandbox.runtime_handler)
                spec = isolation.enforce(pod, container, spec, support)
                if spec.security.selinux is not None and not support.runtime_selinux:
                    record_event(
                        "Warning", "SELinuxDisabled", "seLinuxOptions have no effect: this node does not use SELinux"
                    )
            return spec

        async def create(facts: NodeFacts) -> str:
            prepared = await self._prepare_mounts(pod, container, sandbox, attempt, facts)
            async with self._creating, self._pools.creations.hold():
                spec = await build_spec(prepared, facts)
                self._misconfigured.discard(name)
                if skips_pull and was_misconfigured:
                    raise _PullNeeded
                return await self._validate_and_create(sandbox.id, spec, sandbox_request, record_event, redactor)

        try:
            wanted = facts.real and env_files.references(container)
            async with self._holding_env_files if wanted else nullcontext():
                container_id = await create(await self._with_env_files(facts, container) if wanted else facts)
        except (OSError, RuntimeCallError, ImageMountError) as error:
            raise _report_config_error(error, record_event) from None
        self._last_pulls.pop(name, None)
        record_event("Normal", "Created", "Container created")
        try:
            with self._starting(sandbox_request):
                await self._runtime.start_container(container_id)
        except RuntimeCallError as error:
            text = redactor.start_error(error.details)
            record_event("Warning", "Failed", f"Error: {text}")
            raise StartFailed("RunContainerError", text, container_id=container_id) from None
        if facts.real and (pages := container_huge_pages(pod, container)):
            group = f"{sandbox_request.cgroup_parent}/{container_id}"
            await asyncio.to_thread(Cgroups.detect().limit_container_huge_pages, group, pages)
        record_event("Normal", "Started", "Container started")
        return await self._runtime.container(container_id)

    async def _with_env_files(self, facts: NodeFacts, container: v1.Container) -> NodeFacts:
        references = env_files.references(container)
        contents = await self._volumes.disk.run(lambda: env_files.read(references, self._volumes.path_of))
        async with self._pools.loop_seconds.computing():
            files = {name: env_files.resolve(*contents[name], refs) for name, refs in references.items()}
        return replace(facts, sources=replace(facts.sources, env_files=files))

    async def _validate_and_create(
        self,
        sandbox_id: str,
        spec: ContainerSpec,
        sandbox_request: SandboxSpec,
        record_event: RecordEvent,
        redactor: Redactor,
    ) -> str:
        """Check the command, create the container and return its id. Raises StartFailed."""
        if any(map(is_binary, (*spec.command, *spec.args))):
            text = "the command refers to an environment variable that is not valid UTF-8"
        elif invalid := next((name for name, value in spec.env if "\0" in value), None):
            text = f"the environment variable {invalid} contains a null byte"
        else:
            try:
                return await self._create(sandbox_id, spec, sandbox_request)
            except RuntimeCallError as error:
                text = redactor.start_error(error.details)
        record_event("Warning", "Failed", f"Error: {text}")
        raise StartFailed("CreateContainerError", text)

    async def _create(self, sandbox_id: str, spec: ContainerSpec, sandbox_request: SandboxSpec) -> str:
        """Create a container. If an earlier call left a container with this name, remove that and retry."""
        try:
            return await self._runtime.create_container(sandbox_id, spec, sandbox_request)
        except RuntimeCallError as error:
            if "is reserved for" not in str(error):
                raise
            # Find the container by labels. An id in the error text is untrusted, because it may come from the spec.
            own = await self._runtime.containers({POD_UID: sandbox_request.uid, CONTAINER_NAME: spec.name})
            stale = next((container for container in own if container.attempt == spec.attempt), None)
            if stale is None:
                raise
            await self._runtime.remove_container(stale.id)
            return await self._runtime.create_container(sandbox_id, spec, sandbox_request)

    async def _prepare_mounts(
        self, pod: v1.Pod, container: v1.Container, sandbox: Sandbox, attempt: int, facts: NodeFacts
    ) -> tuple[Mount, ...]:
        if not facts.real:
            return self._volumes.container_mounts(container, facts.sources)

        def prepare() -> tuple[Mount, ...]:
            (log_dir(facts, pod) / container["name"]).mkdir(parents=True, exist_ok=True)
            files = [_termination_mount(pod, container, attempt, facts)]
            if all("/" + mount["mountPath"].strip("/") != HOSTS for mount in container.get("volumeMounts") or ()):
                files.insert(0, _hosts_mount(pod, sandbox, facts))
            return self._volumes.container_mounts(container, facts.sources, files)

        return await self._volumes.disk.run(prepare)


def _report_config_error(error: Exception, record_event: RecordEvent) -> StartFailed:
    if isinstance(error, MountLost):
        record_event("Warning", "FailedMount", str(error))
    else:
        record_event("Warning", "Failed", f"Error: {error}")
    reason = "CreateContainerError" if isinstance(error, ImageMountError) else "CreateContainerConfigError"
    return StartFailed(reason, str(error))


def _hosts_mount(pod: v1.Pod, sandbox: Sandbox, facts: NodeFacts) -> Mount:
    path = hosts_path(facts, pod)
    host_file = read_or_empty(HOSTS) if pod["spec"].get("hostNetwork") else ""
    # Written in place, because the pod's running containers have mounted this file.
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK, 0o644), "wb") as file:
        file.write(hosts_file(pod, sandbox.ips, facts.cluster_domain, host_file).encode())
        file.truncate()
        os.fchmod(file.fileno(), 0o644)
    return Mount(HOSTS, str(path), selinux_relabel=True)


def _termination_mount(pod: v1.Pod, container: v1.Container, attempt: int, facts: NodeFacts) -> Mount:
    path = termination_file(facts, pod, container["name"], attempt)
    path.parent.mkdir(parents=True, exist_ok=True)
    tree.remove(path)
    # The container may run as any user, and no other container mounts this file.
    tree.create_file(path, b"", 0o666)
    return Mount(container.get("terminationMessagePath") or "/dev/termination-log", str(path), selinux_relabel=True)


def read_termination_message(facts: NodeFacts, pod: v1.Pod, container: Container) -> str:
    """Return a container's termination message. With FallbackToLogsOnError, a container that failed without a
    message gets the end of its log."""
    if TERMINATION_PATH not in container.annotations:
        return ""
    file = termination_file(facts, pod, container.name, container.attempt)
    try:
        with tree.open_file(file) as opened:
            opened.seek(max(opened.seek(0, os.SEEK_END) - MESSAGE_BYTES_MAX, 0))
            data = opened.read(MESSAGE_BYTES_MAX)
    except OSError:
        data = b""
    if data or container.exit_code == 0 or container.annotations.get(TERMINATION_POLICY) != "FallbackToLogsOnError":
        return data.decode(errors="replace")
    return _read_log_tail(log_path(facts, pod, container))


def _read_log_tail(path: Path) -> str:
    try:
        text = b"".join(last_lines(path, FALLBACK_LINES_MAX))
    except OSError:
        return ""
    return text[-FALLBACK_BYTES_MAX:].decode(errors="replace")


def log_path(facts: NodeFacts, pod: v1.Pod, container: Container) -> Path:
    return log_dir(facts, pod) / container.name / f"{container.attempt}.log"
