"""Runs pods on Docker Engine, by implementing the CRI's sandboxes and containers with the Engine's API.

Only containers with this runtime's label are seen, stopped or removed. An image counts as pinned if somebody else
pulled or built it. So the node never removes such an image to free disk space.
"""

import asyncio
import contextlib
import logging
import os
import socket
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from knarr.containerd import full_name
from knarr.kits.system import netns, process
from knarr.network.family import family_of

from .. import (
    CgroupDriver,
    Container,
    ContainerSpec,
    ContainerStats,
    ExecResult,
    Filesystem,
    Image,
    ImagePullError,
    Limits,
    RuntimeCallError,
    RuntimeInfo,
    Sandbox,
    SandboxSpec,
    ignore_not_found,
)
from ..commands import Commands, Request
from ..image_names import digest_name
from ..pull_watch import PullStalled
from . import convert
from .convert import CONTAINER, KIND, SANDBOX, Machine
from .engine import CALL_SECONDS, STDOUT, Connection, Engine, quote_image_name
from .plugins import Plugins
from .pulled_images import PulledImages
from .pulls import Pulls
from .streams import EXEC_FAILED_PREFIX, Process, StreamingServer, forward_ports, run_command
from .unified import apply_unified

log = logging.getLogger(__name__)

Mirrors = Callable[[str], Sequence[tuple[str, Mapping[str, str] | None]]]
INFO_SECONDS = 30.0
OUTPUT_BYTES_MAX = 64 << 10
"""How much is kept of each stream of a probe or hook. The rest is read and discarded."""
EXIT_CODE_SECONDS = (0.0, 0.01, 0.05, 0.2, 0.5, 1.0, 2.0, 4.0, 8.0, 16.0)
"""The delays between polls for an exit code, which the Engine records shortly after the output has ended."""


class DockerRuntime:
    """A Runtime over a Docker Engine.

    pause: the image of sandboxes, which must be present.
    folder: keeps the state that Docker has no field for.
    mirrors: returns a registry's mirrors with their logins.
    mirrored_path: converts an image's full name to its path on a mirror.
    """

    def __init__(
        self,
        engine: Engine,
        plugins: Plugins,
        pause: str,
        folder: Path,
        mirrors: Mirrors,
        machine: Machine,
        mirrored_path: Callable[[str], str] = lambda name: name.partition("/")[2],
    ) -> None:
        self._engine, self._plugins, self._pause = engine, plugins, pause
        self._mirrors, self._machine = mirrors, machine
        self._mirrored_path = mirrored_path
        self._pulled = PulledImages(folder)
        self._pulls = Pulls(engine)
        self._streams = StreamingServer()
        self._commands = Commands()
        self._releasing = asyncio.Lock()
        self._info: Mapping[str, Any] = {}
        self._version: object = None
        self._images_by_id: dict[str, Image] = {}
        self._cpu_samples: dict[str, tuple[int, int]] = {}

    async def info(self) -> RuntimeInfo:
        version = await self._engine.call("GET", "/version", timeout_seconds=INFO_SECONDS)
        if version != self._version:  # An upgraded Engine may no longer accept the API version in use.
            self._version, self._info = version, {}
            self._engine.forget_version()
        network = self._plugins.configured()
        return RuntimeInfo(
            "docker",
            version["Version"],
            network_ready=network,
            message="" if network else "cni config uninitialized",
            cgroup_driver=await self._cgroup_driver(),
            cdi=bool((await self._engine_info()).get("CDISpecDirs")),
            selinux="name=selinux" in ((await self._engine_info()).get("SecurityOptions") or ()),
        )

    # Sandboxes

    async def run_sandbox(self, spec: SandboxSpec) -> str:
        await self._disconnect_removed_sandboxes()
        parent = convert.docker_cgroup_parent(await self._cgroup_driver(), spec.cgroup_parent)
        document = convert.sandbox_document(spec, self._pause, parent, self._machine)
        sandbox_id = await self._create(convert.sandbox_name(spec), document)
        try:
            await self._engine.call("POST", f"/containers/{sandbox_id}/start")
            found = await self._inspect(sandbox_id)
            _write_resolv_conf(Path(found["ResolvConfPath"]), spec)
            if not spec.namespaces.host_network:
                await self._plugins.add(sandbox_id, spec, f"/proc/{found['State']['Pid']}/ns/net")
        except RuntimeCallError, asyncio.CancelledError:
            with contextlib.suppress(RuntimeCallError):  # the first error is the one to report
                await self.remove_sandbox(sandbox_id)
            raise
        return sandbox_id

    async def _disconnect_removed_sandboxes(self) -> None:
        """Free the addresses and host ports of sandboxes that were removed outside knarr, for example by
        `docker container prune`."""
        async with self._releasing:
            # Read the records before listing, or a sandbox created in between would look removed.
            connected = self._plugins.connected()
            for sandbox_id in connected - {each["Id"] for each in await self._list(SANDBOX)}:
                try:
                    await self._plugins.remove(sandbox_id, "")
                except RuntimeCallError as error:
                    log.warning("could not disconnect a removed sandbox", extra={"id": sandbox_id, "error": error})

    async def stop_sandbox(self, sandbox_id: str) -> None:
        """Stop the sandbox's containers, then disconnect and kill the sandbox."""
        found = await self._inspect(sandbox_id, missing_ok=True)
        await asyncio.gather(*(self.stop_container(each, 0) for each in await self._container_ids(sandbox_id)))
        pid = found["State"]["Pid"] if found is not None else 0
        await self._plugins.remove(sandbox_id, f"/proc/{pid}/ns/net" if pid else "")
        await self._call_ignoring_gone("POST", f"/containers/{sandbox_id}/kill")

    async def remove_sandbox(self, sandbox_id: str) -> None:
        await self.stop_sandbox(sandbox_id)
        await asyncio.gather(*map(self.remove_container, await self._container_ids(sandbox_id)))
        await self.remove_container(sandbox_id)

    async def sandbox(self, sandbox_id: str) -> Sandbox:
        found = await self._inspect(sandbox_id)
        running, created = found["State"]["Running"], convert.nanoseconds(found["Created"])
        ips = self._plugins.addresses(sandbox_id)
        return convert.sandbox(sandbox_id, found["Config"]["Labels"], running, created, ips)

    async def sandboxes(self, labels: Mapping[str, str] | None = None) -> Sequence[Sandbox]:
        return [
            convert.sandbox(each["Id"], each["Labels"], each["State"] == "running", each["Created"] * 1_000_000_000)
            for each in await self._list(SANDBOX, labels)
        ]

    async def _container_ids(self, sandbox_id: str) -> list[str]:
        listed = await self._list(CONTAINER)
        return [each["Id"] for each in listed if convert.metadata_from_labels(each["Labels"])["sandbox"] == sandbox_id]

    # Containers

    async def create_container(self, sandbox_id: str, spec: ContainerSpec, sandbox: SandboxSpec) -> str:
        if not (await self.sandbox(sandbox_id)).ready:
            raise RuntimeCallError(f"sandbox {sandbox_id} is not running")
        parent = convert.docker_cgroup_parent(await self._cgroup_driver(), sandbox.cgroup_parent)
        document = convert.container_document(sandbox_id, spec, sandbox, parent, self._machine)
        await asyncio.to_thread(_create_mount_sources, spec)
        return await self._create(convert.container_name(spec, sandbox), document)

    async def start_container(self, container_id: str) -> None:
        await self._engine.call("POST", f"/containers/{container_id}/start")
        found = await self._inspect(container_id)
        if path := convert.metadata_from_labels(found["Config"]["Labels"])["log"]:
            await asyncio.to_thread(_link_log, Path(path), found["LogPath"])
        if unified := convert.metadata_from_labels(found["Config"]["Labels"]).get("unified"):
            apply_unified(found["Id"], found["State"]["Pid"], unified)

    async def update_container(self, container_id: str, limits: Limits) -> None:
        await self._engine.call("POST", f"/containers/{container_id}/update", body=convert.limits(limits))
        if limits.unified:
            found = await self._inspect(container_id)
            apply_unified(found["Id"], found["State"]["Pid"], limits.unified)

    async def stop_container(self, container_id: str, grace_seconds: int) -> None:
        limit = grace_seconds + CALL_SECONDS
        await self._call_ignoring_gone("POST", f"/containers/{container_id}/stop", {"t": str(grace_seconds)}, limit)

    async def remove_container(self, container_id: str) -> None:
        """Remove a container and the anonymous volumes that its image declares."""
        if await self._inspect(container_id, missing_ok=True) is not None:
            await self._call_ignoring_gone("DELETE", f"/containers/{container_id}", {"v": "1", "force": "1"})
        self._cpu_samples.pop(container_id, None)

    async def container(self, container_id: str) -> Container:
        found = await self._inspect(container_id)
        path = convert.metadata_from_labels(found["Config"]["Labels"]).get("log")
        if path and found["LogPath"]:  # an agent may have died before it made the link
            await asyncio.to_thread(_link_if_missing, Path(path), found["LogPath"])
        requested = convert.metadata_from_labels(found["Config"]["Labels"])["image"]
        return convert.container(found, await self._image_reference(found["Image"], requested))

    async def containers(self, labels: Mapping[str, str] | None = None) -> Sequence[Container]:
        return [convert.container_from_list(each) for each in await self._list(CONTAINER, labels)]

    async def _list(self, kind: str, labels: Mapping[str, str] | None = None, size: bool = False) -> list[Any]:
        wanted = {KIND: kind, **(labels or {})}
        filters = {"label": [f"{name}={value}" for name, value in wanted.items()]}
        query = {"all": "1", "filters": filters, "size": "1" if size else "0"}
        found: list[Any] = await self._engine.call("GET", "/containers/json", query)
        return found

    async def _inspect(self, container_id: str, missing_ok: bool = False) -> Any:
        """Inspect a container. Raises RuntimeCallError unless it is knarr's."""
        try:
            found = await self._engine.call("GET", f"/containers/{container_id}/json")
        except RuntimeCallError as error:
            if missing_ok and error.not_found:
                return None
            raise
        if KIND not in (found["Config"]["Labels"] or {}):
            raise RuntimeCallError(f"container {container_id} is not one of knarr's")
        return found

    async def _create(self, name: str, document: Any) -> str:
        try:
            return str((await self._engine.call("POST", "/containers/create", {"name": name}, document))["Id"])
        except RuntimeCallError as error:
            taken = await self._inspect(name, missing_ok=True) if "already in use" in str(error) else None
            if taken is None:
                raise
            # Use containerd's message, which the agent recognizes.
            raise RuntimeCallError(f'name "{name}" is reserved for "{taken["Id"]}"') from None

    async def _engine_info(self) -> Mapping[str, Any]:
        """Return the Engine's /info. It is cached, because the Engine runs several programs to compute it."""
        if not self._info:
            self._info = await self._engine.call("GET", "/info")
        return self._info

    async def _cgroup_driver(self) -> CgroupDriver:
        return "systemd" if (await self._engine_info())["CgroupDriver"] == "systemd" else "cgroupfs"

    async def _call_ignoring_gone(
        self,
        method: str,
        path: str,
        query: Mapping[str, Any] | None = None,
        timeout_seconds: float = CALL_SECONDS,
    ) -> None:
        """Call the Engine, ignoring errors that mean the container is already stopped or removed."""
        try:
            await self._engine.call(method, path, query, timeout_seconds=timeout_seconds)
        except RuntimeCallError as error:
            if not error.not_found and "is not running" not in str(error) and "already in progress" not in str(error):
                raise

    # Processes

    async def exec_sync(self, container_id: str, command: Sequence[str], timeout_seconds: int) -> ExecResult:
        exec_id = await self._create_exec(container_id, command, {"AttachStdout": True, "AttachStderr": True})

        async def running() -> set[int]:
            pid = (await self._engine.call("GET", f"/exec/{exec_id}/json"))["Pid"]
            return {pid} if process.Process.of(pid) else set()

        return await self._commands.run(container_id, timeout_seconds, lambda: Request(self._run(exec_id), running))

    async def _run(self, exec_id: str) -> ExecResult:
        connection = await self._start_exec(exec_id, tty=False)
        stdout, stderr = bytearray(), bytearray()
        try:
            async for kind, data in connection.output(terminal=False):
                kept = stdout if kind == STDOUT else stderr
                kept += data[: OUTPUT_BYTES_MAX - len(kept)]
        finally:
            connection.close()
        if stdout.startswith(EXEC_FAILED_PREFIX):
            raise RuntimeCallError(stdout.decode(errors="replace").strip())
        return ExecResult(await self._wait_for_exit_code(exec_id), bytes(stdout), bytes(stderr))

    async def _create_exec(self, container_id: str, command: Sequence[str], options: Mapping[str, bool]) -> str:
        body = {"Cmd": list(command), **options}
        return str((await self._engine.call("POST", f"/containers/{container_id}/exec", body=body))["Id"])

    async def _start_exec(self, exec_id: str, tty: bool) -> Connection:
        return await self._engine.hijack(f"/exec/{exec_id}/start", body={"Detach": False, "Tty": tty})

    async def _wait_for_exit_code(self, exec_id: str) -> int:
        for delay in EXIT_CODE_SECONDS:
            await asyncio.sleep(delay)
            found = await self._engine.call("GET", f"/exec/{exec_id}/json")
            if not found["Running"] and found["ExitCode"] is not None:
                return int(found["ExitCode"])
        raise RuntimeCallError("the command's output has ended, but it still runs")

    async def exec_url(
        self, container_id: str, command: Sequence[str], *, tty: bool, stdin: bool, stdout: bool, stderr: bool
    ) -> str:
        await self._inspect(container_id)

        async def start() -> Process:
            attached = {"AttachStdin": stdin, "AttachStdout": stdout, "AttachStderr": stderr and not tty, "Tty": tty}
            exec_id = await self._create_exec(container_id, command, attached)
            connection = await self._start_exec(exec_id, tty)
            exit_code = partial(self._wait_for_exit_code, exec_id)
            return Process(connection, partial(self._resize_terminal, f"/exec/{exec_id}"), exit_code)

        return await self._streams.url(partial(run_command, _stream_names(tty, stdin, stdout, stderr), tty, start))

    async def attach_url(self, container_id: str, *, tty: bool, stdin: bool, stdout: bool, stderr: bool) -> str:
        await self._inspect(container_id)

        async def start() -> Process:
            requested = {"stdin": stdin, "stdout": stdout, "stderr": stderr and not tty}
            query = {"stream": "1", **{name: "1" for name, on in requested.items() if on}}
            connection = await self._engine.hijack(f"/containers/{container_id}/attach", query)

            async def code() -> int:
                return 0  # An attached client does not get the container's exit code.

            return Process(connection, partial(self._resize_terminal, f"/containers/{container_id}"), code)

        return await self._streams.url(partial(run_command, _stream_names(tty, stdin, stdout, stderr), tty, start))

    async def _resize_terminal(self, path: str, width: int, height: int) -> None:
        await self._engine.call("POST", f"{path}/resize", {"w": str(width), "h": str(height)})

    async def port_forward_url(self, sandbox_id: str, ports: Sequence[int]) -> str:
        pid = (await self._inspect(sandbox_id))["State"]["Pid"]
        if not pid:
            raise RuntimeCallError(f"sandbox {sandbox_id} is not running")

        async def connect_to(address: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
            made = await asyncio.to_thread(_socket_in_netns, pid, family_of(address).socket_family)
            try:
                await asyncio.get_running_loop().sock_connect(made, (address, port))
            except OSError:
                made.close()
                raise
            return await asyncio.open_connection(sock=made)

        async def connect(port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
            """Connect to a port in the pod. As with containerd, this works even if the program listens only on IPv6."""
            try:
                return await connect_to("127.0.0.1", port)
            except ConnectionRefusedError:
                with contextlib.suppress(OSError):
                    return await connect_to("::1", port)
                raise

        return await self._streams.url(partial(forward_ports, connect=connect))

    async def reopen_log(self, container_id: str) -> None:
        """Check that the container exists. There is nothing to reopen, because Docker rotates its logs itself."""
        await self._inspect(container_id)

    async def probe_tcp(self, host: str, port: int, timeout_seconds: float) -> bool | None:
        return None

    async def stats(self) -> Sequence[ContainerStats]:
        running = [each for each in await self._list(CONTAINER, size=True) if each["State"] == "running"]
        return [each for each in await asyncio.gather(*map(self._read_stats, running)) if each is not None]

    async def _read_stats(self, listed: Any) -> ContainerStats | None:
        """Read a container's stats, or return None if it has exited."""
        query = {"stream": "0", "one-shot": "1"}
        try:
            found = await self._engine.call("GET", f"/containers/{listed['Id']}/stats", query)
        except RuntimeCallError as error:
            if error.not_found:
                return None
            raise
        now, memory = time.time_ns(), found["memory_stats"]
        cpu, details = found["cpu_stats"]["cpu_usage"]["total_usage"], memory.get("stats") or {}
        if not memory.get("usage"):
            return None
        before, used = self._cpu_samples.get(listed["Id"], (now, cpu))
        self._cpu_samples[listed["Id"]] = (now, cpu)
        idle = details.get("total_inactive_file", details.get("inactive_file", 0))
        return ContainerStats(
            id=listed["Id"],
            at=now,
            cpu_ns=cpu,
            working_set=max(memory["usage"] - idle, 0),
            rss=details.get("total_rss", details.get("anon", 0)),
            writable=listed.get("SizeRw") or 0,
            nano_cores=(cpu - used) * 1_000_000_000 // max(now - before, 1),
        )

    # Images

    async def image(self, reference: str) -> Image | None:
        with ignore_not_found():
            found = await self._engine.describe_image(reference)
            return convert.image(found, found["Id"] not in self._pulled.ids())
        return None

    async def images(self) -> Sequence[Image]:
        own = self._pulled.ids()
        listed = {each["Id"]: each for each in await self._engine.call("GET", "/images/json")}
        self._images_by_id = {image_id: image for image_id, image in self._images_by_id.items() if image_id in listed}
        return [convert.image(each, image_id not in own) for image_id, each in listed.items()]

    async def _image_reference(self, image_id: str, requested: str) -> str:
        """Return an image's digest in the repository of `requested`, or its id if it has none."""
        if image_id not in self._images_by_id:
            self._images_by_id[image_id] = await self.image(image_id) or Image(image_id)
        return digest_name(self._images_by_id[image_id], requested)

    async def pull_image(self, reference: str, auth: Mapping[str, str] | None, sandbox: SandboxSpec) -> str:
        before = await self.image(reference)
        try:
            digest = "" if await self._pull_from_mirror(reference) else await self._pulls.run(reference, auth)
            found = await self.image(reference)
        except PullStalled:
            raise
        except RuntimeCallError as error:
            raise ImagePullError(str(error)) from None
        if found is None:
            raise ImagePullError(f"Docker pulled {reference}, but does not have it")
        if before is None or before.id != found.id:
            await self._engine.flush_images()
            self._pulled.add(found.id)
        if digest and "@" not in reference:
            self._pulled.set_digest(full_name(reference), digest, found.id)
        self._images_by_id.pop(found.id, None)
        return found.id

    async def _pull_from_mirror(self, reference: str) -> bool:
        """Pull the image under its name on a mirror, then retag it. Returns whether the pull succeeded.

        This is needed because Docker itself uses mirrors only for docker.io.
        """
        name = full_name(reference)
        if "@" in reference:  # Docker cannot retag an image to a name that contains a digest.
            return False
        for mirror, login in self._mirrors(name.partition("/")[0]):
            mirrored = f"{mirror}/{self._mirrored_path(name)}"
            # Skip a registry that is listed as its own mirror. Such an entry only tells containerd to use plain HTTP.
            if mirrored == name:
                continue
            was_present = await self.image(mirrored) is not None
            try:
                await self._pulls.run(mirrored, login)
            except RuntimeCallError as error:
                log.info("not pulled from a mirror", extra={"image": mirrored, "error": error})
                continue
            await self._engine.tag(mirrored, name)
            if not was_present:
                await self._call_ignoring_gone("DELETE", f"/images/{quote_image_name(mirrored)}")
            return True
        return False

    async def remove_image(self, reference: str) -> None:
        """Remove all tags of an image, which makes Docker delete it."""
        found = await self.image(reference)
        if found is None:
            return
        for name in found.tags or (found.id,):
            await self._engine.call("DELETE", f"/images/{quote_image_name(name)}")
        if not found.pinned:
            self._pulled.remove(found.id)

    async def image_filesystem(self) -> Filesystem | None:
        folder = await self._engine.image_directory()
        disk = os.statvfs(folder)
        return Filesystem(folder, (disk.f_blocks - disk.f_bfree) * disk.f_frsize, disk.f_files - disk.f_ffree)

    # Events

    async def events(self) -> AsyncIterator[str]:
        filters = {"type": ["container"], "event": ["die", "oom"], "label": [KIND]}
        async for event in self._engine.lines("GET", "/events", {"filters": filters}):
            yield event["Actor"]["ID"]
        raise RuntimeCallError("Docker ended its events")

    async def close(self) -> None:
        await self._commands.close()
        await self._streams.close()
        await self._engine.close()


def _stream_names(tty: bool, stdin: bool, stdout: bool, stderr: bool) -> set[str]:
    """The streams that a client opens."""
    wanted = {"error": True, "stdin": stdin, "stdout": stdout, "stderr": stderr and not tty, "resize": tty}
    return {name for name, on in wanted.items() if on}


def _socket_in_netns(pid: int, family: socket.AddressFamily) -> socket.socket:
    """Create a socket in a process's network namespace. The socket keeps that namespace in any thread."""
    descriptor = os.open(f"/proc/{pid}/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        with netns.inside_namespace(descriptor):
            made = socket.socket(family, socket.SOCK_STREAM)
    finally:
        os.close(descriptor)
    made.setblocking(False)
    return made


def _create_mount_sources(spec: ContainerSpec) -> None:
    """Create missing mount sources as directories, like a CRI runtime. Docker would reject a missing source."""
    for mount in spec.mounts:
        if not os.path.lexists(mount.host_path):
            os.makedirs(mount.host_path, exist_ok=True)


def _link_log(path: Path, target: str) -> None:
    """Link Docker's log file into the pod's log directory."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    with contextlib.suppress(FileExistsError):  # A concurrent `container` call has created the link.
        path.symlink_to(target)


def _link_if_missing(path: Path, target: str) -> None:
    with contextlib.suppress(OSError):
        path.symlink_to(target)


def _write_resolv_conf(path: Path, spec: SandboxSpec) -> None:
    """Write the sandbox's shared resolv.conf directly, because Docker's DNS options drop some values."""
    lines = [f"nameserver {server}" for server in spec.dns_servers]
    if spec.dns_searches:
        lines.append(f"search {' '.join(spec.dns_searches)}")
    if spec.dns_options:
        lines.append(f"options {' '.join(spec.dns_options)}")
    if lines:
        path.write_text("\n".join(lines) + "\n")
