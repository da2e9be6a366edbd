"""The interface between the agent and a container runtime: values and one protocol.

Knows sandboxes, containers, images and their states. Does not know pod specs, the API or policy: `pods/step.py`
decides what to start and when. Implementations: `cri` (any CRI endpoint), `docker`, and `hollow` (simulates
containers). All of them must pass `tests/cluster/agent/test_runtime.py`.

Times are integers, nanoseconds since the epoch, and 0 means "not yet", as in the CRI.
"""

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import Enum
from typing import Literal, Protocol

CgroupDriver = Literal["cgroupfs", "systemd"]


class RuntimeCallError(Exception):
    """A call failed or timed out. `details` is the runtime's message without a prefix. `not_found` means that the
    container, sandbox or image does not exist. `code` is the status of a gRPC call, such as Unimplemented, or ""."""

    def __init__(
        self, message: str, *, details: str = "", code: str = "", not_found: bool = False, timed_out: bool = False
    ) -> None:
        super().__init__(message)
        self.details = details or message
        self.code = code
        self.not_found = not_found
        self.timed_out = timed_out


@contextmanager
def ignore_not_found() -> Iterator[None]:
    """Suppress the error for a container, sandbox or image that does not exist."""
    try:
        yield
    except RuntimeCallError as error:
        if not error.not_found:
            raise


class ImagePullError(RuntimeCallError):
    """The image could not be pulled."""


class ContainerState(Enum):
    CREATED = "created"
    RUNNING = "running"
    EXITED = "exited"
    UNKNOWN = "unknown"


@dataclass(frozen=True, kw_only=True)
class HandlerFeatures:
    """What the handler of a RuntimeClass supports."""

    recursive_readonly: bool = False
    user_namespaces: bool = False


@dataclass(frozen=True)
class RuntimeInfo:
    """The status and features of a runtime."""

    name: str
    version: str
    ready: bool = True
    network_ready: bool = True
    message: str = ""  # why the runtime or its network is not ready
    cgroup_driver: CgroupDriver = "cgroupfs"  # With "systemd", a cgroup_parent must be the path of a slice.
    recursive_readonly: bool = False  # The runtime's default handler supports recursive read-only mounts.
    selinux: bool = False  # The runtime applies SELinux labels to containers.
    strict_groups: bool = False  # The runtime obeys supplementalGroupsPolicy.
    cdi: bool = False  # The runtime obeys `cdi_devices`.
    handler_features: Mapping[str, HandlerFeatures] = field(default_factory=dict, hash=False)  # "" is the default.


@dataclass(frozen=True)
class Namespaces:
    """The Linux namespaces that a container shares with the host or with other containers."""

    host_network: bool = False
    host_pid: bool = False
    host_ipc: bool = False
    share_process: bool = False  # The pod's containers have one PID namespace.
    target: str = ""  # the id of the container whose PID namespace this one joins
    host_ids: range | None = None  # the host uids and gids that the pod's user namespace maps to, if it has one


@dataclass(frozen=True)
class PortMapping:
    protocol: str
    container_port: int
    host_port: int
    host_ip: str = ""


@dataclass(frozen=True)
class Limits:
    """The values of a cgroup. 0 means no limit."""

    cpu_shares: int = 0  # 2 to 262144
    cpu_quota: int = 0  # microseconds per cpu_period
    cpu_period: int = 0
    memory: int = 0  # bytes
    oom_score_adj: int = 0
    unified: Mapping[str, str] = field(default_factory=dict)
    # The limit in bytes, by page size. In this field, 0 forbids pages of that size.
    huge_pages: Mapping[int, int] = field(default_factory=dict, kw_only=True)


@dataclass(frozen=True)
class SELinuxLabel:
    """An SELinux label. The runtime fills in the empty parts."""

    user: str = ""
    role: str = ""
    type: str = ""
    level: str = ""


@dataclass(frozen=True)
class Security:
    """The security settings of a container or sandbox."""

    user: int | None = None  # None keeps the image's user.
    group: int | None = None
    username: str = ""
    supplemental_groups: tuple[int, ...] = ()
    supplemental_groups_strict: bool = False
    privileged: bool = False
    readonly_rootfs: bool = False
    no_new_privs: bool = False
    add_capabilities: tuple[str, ...] = ()
    drop_capabilities: tuple[str, ...] = ()
    seccomp: str = "Unconfined"  # "RuntimeDefault", "Unconfined" or "Localhost:PATH"
    masked_paths: tuple[str, ...] = ()
    readonly_paths: tuple[str, ...] = ()
    apparmor: str = ""  # like seccomp, with "Localhost:NAME"; "" lets the runtime decide
    selinux: SELinuxLabel | None = None


@dataclass(frozen=True)
class Mount:
    """A host path mounted into a container."""

    container_path: str
    host_path: str
    readonly: bool = False
    propagation: str = "None"  # "None", "HostToContainer" or "Bidirectional"
    recursive_readonly: bool = False
    selinux_relabel: bool = False
    idmapped: bool = True  # In a user namespace, the mount's files show the owners that they have on the host.


@dataclass(frozen=True)
class Device:
    """A host device in a container."""

    container_path: str
    host_path: str
    permissions: str = "rwm"  # any of "r" (read), "w" (write) and "m" (mknod)


@dataclass(frozen=True)
class SandboxSpec:
    name: str
    namespace: str
    uid: str
    attempt: int
    hostname: str = ""
    log_directory: str = ""
    dns_servers: tuple[str, ...] = ()
    dns_searches: tuple[str, ...] = ()
    dns_options: tuple[str, ...] = ()
    ports: tuple[PortMapping, ...] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    cgroup_parent: str = ""
    namespaces: Namespaces = Namespaces()
    security: Security = Security()
    sysctls: Mapping[str, str] = field(default_factory=dict)
    limits: Limits = Limits()
    runtime_handler: str = ""
    overhead: Limits = Limits()


@dataclass(frozen=True)
class ContainerSpec:
    """The request for a container."""

    name: str
    attempt: int
    image: str
    # An "init" container exits before the main containers start. A "sidecar" outlives the main containers.
    role: Literal["main", "init", "sidecar"] = "main"
    image_name: str = ""
    command: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    working_dir: str = ""
    env: tuple[tuple[str, str], ...] = ()  # A Secret's bytes that are not UTF-8 are escaped with "surrogateescape".
    mounts: tuple[Mount, ...] = ()
    devices: tuple[str, ...] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    log_path: str = ""
    stdin: bool = False
    stdin_once: bool = False
    tty: bool = False
    limits: Limits = Limits()
    security: Security = Security()
    namespaces: Namespaces = Namespaces()
    block_volumes: tuple[Device, ...] = ()
    plugin_devices: tuple[Device, ...] = ()
    cdi_devices: tuple[str, ...] = ()  # names of the Container Device Interface, such as "nvidia.com/gpu=0"

    @property
    def all_devices(self) -> tuple[Device, ...]:
        return (*(Device(path, path) for path in self.devices), *self.plugin_devices, *self.block_volumes)


@dataclass(frozen=True)
class Sandbox:
    """A sandbox as the runtime sees it. `ips` is empty with hostNetwork and in the results of list calls."""

    id: str
    name: str
    namespace: str
    uid: str
    attempt: int
    ready: bool
    created_at: int
    ips: tuple[str, ...] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    runtime_handler: str = ""


@dataclass(frozen=True)
class Container:
    """A container as the runtime sees it. Fields after `annotations` are filled by `container()` only."""

    id: str
    sandbox_id: str
    name: str
    attempt: int
    state: ContainerState
    created_at: int
    image: str = ""
    image_ref: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    started_at: int = 0
    finished_at: int = 0
    exit_code: int = 0
    reason: str = ""
    message: str = ""
    log_path: str = ""
    user: tuple[int, int, tuple[int, ...]] | None = None


@dataclass(frozen=True)
class Image:
    """An image in the runtime. Its USER is in either `uid` or `username`."""

    id: str  # the digest of the image's configuration
    tags: tuple[str, ...] = ()
    digests: tuple[str, ...] = ()
    size: int = 0
    uid: int | None = None
    username: str = ""
    pinned: bool = False  # The image must not be removed.


@dataclass(frozen=True)
class ExecResult:
    code: int
    stdout: bytes
    stderr: bytes


@dataclass(frozen=True)
class ContainerStats:
    """The usage of one container. Sizes are in bytes."""

    id: str
    at: int
    cpu_ns: int  # the CPU time since the container's start
    working_set: int
    rss: int
    writable: int  # the size of the container's writable layer
    nano_cores: int = 0  # the current CPU usage, in billionths of a core
    writable_inodes: int = 0


@dataclass(frozen=True)
class Filesystem:
    mountpoint: str
    used_bytes: int
    inodes_used: int


class Runtime(Protocol):
    """A container runtime. Any call may raise RuntimeCallError. Stopping or removing a missing object succeeds."""

    async def info(self) -> RuntimeInfo: ...
    async def run_sandbox(self, spec: SandboxSpec) -> str: ...
    async def stop_sandbox(self, sandbox_id: str) -> None: ...
    async def remove_sandbox(self, sandbox_id: str) -> None: ...
    async def sandbox(self, sandbox_id: str) -> Sandbox: ...
    async def sandboxes(self, labels: Mapping[str, str] | None = None) -> Sequence[Sandbox]: ...
    async def create_container(self, sandbox_id: str, spec: ContainerSpec, sandbox: SandboxSpec) -> str: ...
    async def start_container(self, container_id: str) -> None: ...
    async def update_container(self, container_id: str, limits: Limits) -> None:
        """Change the limits of a running container. A value of 0 leaves that limit unchanged."""

    async def stop_container(self, container_id: str, grace_seconds: int) -> None: ...
    async def remove_container(self, container_id: str) -> None: ...
    async def container(self, container_id: str) -> Container: ...
    async def containers(self, labels: Mapping[str, str] | None = None) -> Sequence[Container]: ...
    async def exec_sync(self, container_id: str, command: Sequence[str], timeout_seconds: int) -> ExecResult: ...
    async def exec_url(
        self, container_id: str, command: Sequence[str], *, tty: bool, stdin: bool, stdout: bool, stderr: bool
    ) -> str: ...
    async def attach_url(self, container_id: str, *, tty: bool, stdin: bool, stdout: bool, stderr: bool) -> str: ...
    async def port_forward_url(self, sandbox_id: str, ports: Sequence[int]) -> str: ...
    async def reopen_log(self, container_id: str) -> None: ...
    async def image(self, reference: str) -> Image | None: ...
    async def images(self) -> Sequence[Image]: ...
    async def pull_image(self, reference: str, auth: Mapping[str, str] | None, sandbox: SandboxSpec) -> str: ...
    async def remove_image(self, reference: str) -> None: ...
    async def image_filesystem(self) -> Filesystem | None: ...
    async def stats(self) -> Sequence[ContainerStats]: ...
    async def probe_tcp(self, host: str, port: int, timeout_seconds: float) -> bool | None:
        """Simulate a probe of a pod without a network. Returns None if the caller must connect itself."""

    def events(self) -> AsyncIterator[str]:
        """Yield the ids of containers that exit. Ends at once if the runtime has no events."""

    async def close(self) -> None: ...
