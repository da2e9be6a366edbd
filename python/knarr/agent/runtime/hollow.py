"""A simulated runtime: sandboxes and containers are only records, and pods become Ready. It needs no root.

It is for tests and load: the real agent with real API traffic, but without network, images or processes. Every image
exists, every exec succeeds, and every probe finds its port open. Init containers terminate at once. Others run until
they are stopped, or until the pod's annotations say so: `knarr.dev/exit-code` sets the exit code, and
`knarr.dev/exit-after` the seconds after the start. Each container uses a thousandth of a core and 8 MiB, unless the
annotations `knarr.dev/cpu` and `knarr.dev/memory` set other amounts; these may change while it runs.
"""

import asyncio
import hashlib
import itertools
import time
import uuid
import zlib
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import replace
from fractions import Fraction
from ipaddress import ip_network
from typing import Final

from knarr.kits.text.quantity import quantity

from . import (
    Container,
    ContainerSpec,
    ContainerState,
    ContainerStats,
    ExecResult,
    Filesystem,
    Image,
    Limits,
    RuntimeCallError,
    RuntimeInfo,
    Sandbox,
    SandboxSpec,
)

EXIT_CODE: Final = "knarr.dev/exit-code"
EXIT_AFTER: Final = "knarr.dev/exit-after"
CPU: Final = "knarr.dev/cpu"
MEMORY: Final = "knarr.dev/memory"
CPU_USED, MEMORY_USED = Fraction(1, 1000), Fraction(8 << 20)


class HollowRuntime:
    """Simulates containers. cluster_cidr: the range of the pods' addresses, which are not reachable.
    node: its name selects the first address, so that nodes rarely overlap.
    annotations: returns a pod's current annotations by uid, or None.
    pod_cidrs: returns the node's ranges. If one is IPv6, new pods also get an address from it."""

    def __init__(
        self,
        cluster_cidr: str = "10.244.0.0/16",
        node: str = "",
        annotations: Callable[[str], Mapping[str, str] | None] = lambda uid: None,
        pod_cidrs: Callable[[], Sequence[str]] = tuple,
    ) -> None:
        self._pod_cidrs = pod_cidrs
        self._ipv6_numbers = itertools.count()
        self._annotations = annotations
        self._cpu_samples: dict[str, tuple[int, int]] = {}  # each container's last sample time and CPU time
        self._sandboxes: dict[str, Sandbox] = {}
        self._sandbox_keys: set[tuple[str, int]] = set()  # each sandbox's pod uid and attempt
        self._containers: dict[str, Container] = {}
        self._planned_exits: dict[str, tuple[float, int]] = {}
        self._events: asyncio.Queue[str] = asyncio.Queue()
        network = ip_network(cluster_cidr)
        begin = zlib.crc32(node.encode())
        self._addresses = (str(network[i % max(network.num_addresses - 4, 1) + 2]) for i in itertools.count(begin))

    def _ipv6_addresses(self) -> list[str]:
        networks = [ip_network(each) for each in self._pod_cidrs() if ":" in each]
        return [str(each[next(self._ipv6_numbers) % max(each.num_addresses - 2, 1) + 2]) for each in networks]

    async def info(self) -> RuntimeInfo:
        return RuntimeInfo("hollow", "1")

    async def run_sandbox(self, spec: SandboxSpec) -> str:
        if (spec.uid, spec.attempt) in self._sandbox_keys:
            raise RuntimeCallError(f"sandbox {spec.name} attempt {spec.attempt} exists")
        ips = () if spec.namespaces.host_network else (next(self._addresses), *self._ipv6_addresses())
        made = Sandbox(
            id=uuid.uuid4().hex,
            name=spec.name,
            namespace=spec.namespace,
            uid=spec.uid,
            attempt=spec.attempt,
            ready=True,
            created_at=time.time_ns(),
            ips=ips,
            labels=dict(spec.labels),
            annotations=dict(spec.annotations),
        )
        self._sandboxes[made.id] = made
        self._sandbox_keys.add((made.uid, made.attempt))
        return made.id

    async def stop_sandbox(self, sandbox_id: str) -> None:
        found = self._sandboxes.get(sandbox_id)
        if found is None:
            return
        for container in [c for c in self._containers.values() if c.sandbox_id == sandbox_id]:
            await self.stop_container(container.id, 0)
        self._sandboxes[sandbox_id] = replace(found, ready=False)

    async def remove_sandbox(self, sandbox_id: str) -> None:
        await self.stop_sandbox(sandbox_id)
        gone = self._sandboxes.pop(sandbox_id, None)
        if gone is not None:
            self._sandbox_keys.discard((gone.uid, gone.attempt))
        for container in [c for c in self._containers.values() if c.sandbox_id == sandbox_id]:
            await self.remove_container(container.id)

    async def sandbox(self, sandbox_id: str) -> Sandbox:
        if sandbox_id not in self._sandboxes:
            raise RuntimeCallError(f"sandbox {sandbox_id} not found", not_found=True)
        return self._sandboxes[sandbox_id]

    async def sandboxes(self, labels: Mapping[str, str] | None = None) -> Sequence[Sandbox]:
        return [replace(s, ips=()) for s in self._sandboxes.values() if _matches_labels(s.labels, labels)]

    async def create_container(self, sandbox_id: str, spec: ContainerSpec, sandbox: SandboxSpec) -> str:
        if not (await self.sandbox(sandbox_id)).ready:
            raise RuntimeCallError(f"sandbox {sandbox_id} is not running")
        made = Container(
            id=uuid.uuid4().hex,
            sandbox_id=sandbox_id,
            name=spec.name,
            attempt=spec.attempt,
            state=ContainerState.CREATED,
            created_at=time.time_ns(),
            image=spec.image_name or spec.image,
            image_ref=spec.image,
            labels=dict(spec.labels),
            annotations=dict(spec.annotations),
            log_path=spec.log_path,
        )
        ends = _planned_exit(spec, sandbox)
        if ends is not None:
            self._planned_exits[made.id] = ends
        self._containers[made.id] = made
        return made.id

    async def start_container(self, container_id: str) -> None:
        found = await self.container(container_id)
        if found.state is not ContainerState.CREATED:
            raise RuntimeCallError(f"container {container_id} is {found.state.value}, not created")
        self._containers[container_id] = replace(found, state=ContainerState.RUNNING, started_at=time.time_ns())
        if container_id in self._planned_exits:
            seconds, code = self._planned_exits.pop(container_id)
            asyncio.get_running_loop().call_later(seconds, self._exit, container_id, code)

    async def update_container(self, container_id: str, limits: Limits) -> None:
        await self.container(container_id)

    async def stop_container(self, container_id: str, grace_seconds: int) -> None:
        self._exit(container_id, 0)

    def _exit(self, container_id: str, code: int) -> None:
        found = self._containers.get(container_id)
        if found is None or found.state is not ContainerState.RUNNING:
            return
        reason = "Error" if code else "Completed"
        self._containers[container_id] = replace(
            found, state=ContainerState.EXITED, finished_at=time.time_ns(), exit_code=code, reason=reason
        )
        self._events.put_nowait(container_id)

    async def remove_container(self, container_id: str) -> None:
        await self.stop_container(container_id, 0)
        self._planned_exits.pop(container_id, None)
        self._cpu_samples.pop(container_id, None)
        self._containers.pop(container_id, None)

    async def container(self, container_id: str) -> Container:
        if container_id not in self._containers:
            raise RuntimeCallError(f"container {container_id} not found", not_found=True)
        return self._containers[container_id]

    async def containers(self, labels: Mapping[str, str] | None = None) -> Sequence[Container]:
        return [c for c in self._containers.values() if _matches_labels(c.labels, labels)]

    async def exec_sync(self, container_id: str, command: Sequence[str], timeout_seconds: int) -> ExecResult:
        if (await self.container(container_id)).state is not ContainerState.RUNNING:
            raise RuntimeCallError(f"container {container_id} is not running")
        return ExecResult(0, b"", b"")

    async def exec_url(
        self, container_id: str, command: Sequence[str], *, tty: bool, stdin: bool, stdout: bool, stderr: bool
    ) -> str:
        raise RuntimeCallError("the hollow runtime cannot run commands")

    async def attach_url(self, container_id: str, *, tty: bool, stdin: bool, stdout: bool, stderr: bool) -> str:
        raise RuntimeCallError("the hollow runtime has no processes to attach to")

    async def port_forward_url(self, sandbox_id: str, ports: Sequence[int]) -> str:
        raise RuntimeCallError("the hollow runtime has no network to forward to")

    async def reopen_log(self, container_id: str) -> None:
        await self.container(container_id)

    async def image(self, reference: str) -> Image | None:
        digest = hashlib.sha256(reference.encode()).hexdigest()
        return Image(id=f"sha256:{digest}", tags=(reference,), size=0)

    async def images(self) -> Sequence[Image]:
        return []

    async def pull_image(self, reference: str, auth: Mapping[str, str] | None, sandbox: SandboxSpec) -> str:
        found = await self.image(reference)
        return found.id if found is not None else reference

    async def remove_image(self, reference: str) -> None:
        return

    async def image_filesystem(self) -> Filesystem | None:
        return None

    async def stats(self) -> Sequence[ContainerStats]:
        now = time.time_ns()
        running = (c for c in self._containers.values() if c.state is ContainerState.RUNNING)
        return [self._simulate_stats(container, now) for container in running]

    def _simulate_stats(self, container: Container, now: int) -> ContainerStats:
        sandbox = self._sandboxes[container.sandbox_id]
        annotations = self._annotations(sandbox.uid)
        annotations = sandbox.annotations if annotations is None else annotations
        cpu, memory = (
            _annotated_quantity(annotations, CPU, CPU_USED),
            int(_annotated_quantity(annotations, MEMORY, MEMORY_USED)),
        )
        before, used = self._cpu_samples.get(container.id, (container.started_at, 0))
        used += int((now - before) * cpu)
        self._cpu_samples[container.id] = (now, used)
        return ContainerStats(container.id, now, used, memory, memory, 0, int(cpu * 1_000_000_000))

    async def probe_tcp(self, host: str, port: int, timeout_seconds: float) -> bool | None:
        return True

    async def events(self) -> AsyncIterator[str]:
        while True:
            yield await self._events.get()

    async def close(self) -> None:
        return


def _planned_exit(spec: ContainerSpec, sandbox: SandboxSpec) -> tuple[float, int] | None:
    """Return the seconds until a container exits, and its exit code. None means that it runs until it is stopped."""
    if spec.role == "init":
        return 0.0, 0
    code = sandbox.annotations.get(EXIT_CODE)
    if code is None or spec.role == "sidecar":
        return None
    try:
        return float(sandbox.annotations.get(EXIT_AFTER, "0")), int(code)
    except ValueError as error:
        raise RuntimeCallError(f"annotations {EXIT_CODE} and {EXIT_AFTER}: {error}") from None


def _annotated_quantity(annotations: Mapping[str, str], name: str, default: Fraction) -> Fraction:
    """Return the quantity in an annotation, or the default if it is missing or invalid."""
    try:
        return max(quantity(annotations[name]), Fraction(0)) if name in annotations else default
    except ValueError:
        return default


def _matches_labels(labels: Mapping[str, str], wanted: Mapping[str, str] | None) -> bool:
    return all(labels.get(k) == v for k, v in (wanted or {}).items())
