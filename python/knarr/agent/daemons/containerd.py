"""A containerd that knarr runs itself: its configuration, process and supervision.

All of its files are in `data_dir/agent/containerd` (root, state, opt, sockets), so it does not affect the machine's
own containerd. The only exception is a path that containerd hard-codes: its shims create sockets in /run/containerd/s.
Their names are hashes of this containerd's address.

The process survives a crash of the agent. The next agent finds it by its command line and adopts it. Containers run
in shims, so they survive containerd itself. containerd's state is cleared at the first start after a reboot.

A slow host can lose a sandbox. If a connection to a pod's shim takes over 100 ms, containerd 1.7 starts a second shim
for that pod. When containerd next starts, it ends the pod's sandbox.
"""

import asyncio
import contextlib
import hashlib
import json
import logging
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

from knarr.containerd import Client, Error
from knarr.containerd.archive import host_architectures
from knarr.kits.patience import patient_timeout
from knarr.kits.system.memory import allowing_huge_pages
from knarr.kits.system.paths import socket_dir, write_atomic
from knarr.kits.system.presence import exists, is_dir
from knarr.kits.system.process import Process, boot_id, find_by_arguments
from knarr.kits.system.user_namespace import is_in_user_namespace
from knarr.kits.tasks import report_healthy, supervise
lazy from knarr._core import PAUSE
lazy from knarr.kits.oci import (
    Archive,  # loads `tarfile`
    add_file,  # loads `tarfile`
)

from ..config import AgentConfig, instance_id
from ..errors import AgentError
from ..host import cni, cni_plugins
from ..host.files import read_or_empty
from ..host.mounts import mount_points
from ..runtime import CgroupDriver, RuntimeCallError
from ..runtime.cri import CALL_SECONDS, CriRuntime
from ..runtime.disk import flush_images
from ..runtime.trial import TrialPod, is_inconclusive
from . import drop_ins
from .configuration import CONFIG, Configuration
from .cri_wait import wait_for_cri
from .log_filter import LogFilter

log = logging.getLogger(__name__)

STOP_SECONDS = 10.0
NAMESPACE = "k8s.io"
SHIM_SOCKETS = Path("/run/containerd/s")
CAP_SYS_RESOURCE = 24
OVERLAYFS_TYPE = "overlay"
SYSTEMD_RUNNING = Path("/run/systemd/system")
DISABLED_PLUGINS = (
    "io.containerd.internal.v1.tracing",
    "io.containerd.tracing.processor.v1.otlp",
    "io.containerd.snapshotter.v1.btrfs",
    "io.containerd.snapshotter.v1.zfs",
    "io.containerd.snapshotter.v1.devmapper",
    "io.containerd.snapshotter.v1.aufs",
)


class Containerd:
    """The paths and the process of the containerd in a data directory."""

    def __init__(self, config: AgentConfig, binary: str = "containerd") -> None:
        self._config = config
        self._binary = binary
        self.dir = config.data_dir / "agent" / "containerd"
        self.run_dir = socket_dir(self.dir, "containerd.sock.ttrpc", Path("/run"))
        self.socket = self.run_dir / "containerd.sock"
        self.config_file = config.data_dir / CONFIG
        self.cni_conf_dir = cni.conf_dir(config)
        self._pid_file = self.dir / "containerd.pid"
        self._process: Process | None = None
        self._log_filter = LogFilter(self.dir / "containerd.log")
        self._stopping = False
        self._systemd_cgroup: bool | None = None
        self._starting = asyncio.Lock()
        self.configuration = Configuration(
            config.data_dir, binary, self.render, self._run_with, self._try_pod, lambda: cni_plugins.directory(config)
        )

    @property
    def endpoint(self) -> str:
        return f"unix://{self.socket}"

    async def start(self, *, keep_pods: bool = True) -> None:
        """Adopt or start containerd, and wait until its CRI responds.

        A containerd whose program or configuration has changed is restarted. Raises AgentError. With `keep_pods`, the
        error is also raised if starting containerd would lose the running pods.
        """
        async with self._starting:
            self._process = self.running()
            if self._systemd_cgroup is None:  # Choose the cgroup driver once: the agent reads it only at startup.
                if self._process is None and shutil.which("runc") is None:
                    raise AgentError("runc is not installed", "apt-get install runc")
                await asyncio.to_thread(self._prepare_first_start)
            if keep_pods and self._process is None:
                await asyncio.to_thread(self.configuration.require_default_runtime)
            await self.configuration.apply(is_running=self._process is not None)

    async def _run_with(self, text: str, identity: str) -> None:
        record = self.dir / "started-with"
        if self._process is not None and self._process.alive() and read_or_empty(record) == identity:
            self._write_pid_file(self._process)
        else:
            # Write the files first. If the disk is full or read-only, the write fails while containerd still runs.
            write_atomic(record, b"", durable=False)
            write_atomic(self.config_file, text.encode(), 0o600)
            if self._process is not None:
                log.info("restarting containerd, because its program or configuration has changed")
                await self._process.stop(STOP_SECONDS)
            self._spawn()
            write_atomic(record, identity.encode(), durable=False)
        try:
            await self._wait_until_ready()
            await self.ensure_sandbox_image()
        except AgentError:
            if self._process is not None:
                await self._process.stop(STOP_SECONDS)
            self._process = None
            raise

    async def _try_pod(self) -> str:
        if missing := [name for name in self.default_programs() if not shutil.which(name)]:
            return f"{missing[0]} is not installed"
        failure = await self.try_handler(self.host_network_handler())
        return "" if is_inconclusive(failure) else failure

    async def try_handler(self, handler: str) -> str:
        """Start a trial pod in the host's network with this runtime handler. Returns why that failed, or ""."""
        driver: CgroupDriver = "systemd" if self._systemd_cgroup else "cgroupfs"
        config = self._config
        runtime = CriRuntime(self.endpoint)
        try:
            return await TrialPod(runtime, instance_id(config), driver, config.sandbox_image, handler=handler).run()
        finally:
            await runtime.close()

    def default_programs(self) -> list[str]:
        """The programs that start a pod without a RuntimeClass."""
        return drop_ins.programs(drop_ins.default_handler(self.configuration.active))

    def host_network_handler(self) -> str:
        """A handler that can run a pod in the host's network. Handlers that use virtual machines cannot do that."""
        return (
            "" if drop_ins.default_handler(self.configuration.active)["runtime_type"] == drop_ins.RUNC_TYPE else "runc"
        )

    async def supervise(self) -> None:
        """Restart containerd whenever it exits. Returns after `stop`."""
        # Not critical: a quick restart harms no pod, and a longer outage makes the node NotReady anyway.
        await supervise("containerd", self._run, critical=False)

    async def _run(self) -> None:
        if self._stopping:
            return
        if self._process is None:
            await self.start()
            report_healthy()
        while (process := self._process) is not None:
            await process.ended()
            async with self._starting:  # `start` may be replacing the process.
                if self._process == process:
                    self._process = None
        if not self._stopping:
            raise AgentError(f"containerd ended; {self._log_hint()}")

    async def stop_if_restartable(self) -> None:
        """Stop containerd if a new containerd could take over its containers. Otherwise leave the process running for
        the next agent to adopt."""
        self._stopping = True
        if obstacle := await asyncio.to_thread(lambda: self.shims() and self.configuration.restart_obstacle()):
            log.warning("containerd keeps running", extra={"reason": obstacle})
        else:
            await self.stop()

    async def stop(self) -> None:
        """Stop the process; shims and containers keep running."""
        self._stopping = True
        process = self._process if self._process is not None and self._process.alive() else self.running()
        if process is not None:
            await process.stop(STOP_SECONDS)
        self._process = None
        await asyncio.to_thread(self._log_filter.finish)
        for path in (self._pid_file, self.socket, Path(f"{self.socket}.ttrpc")):
            path.unlink(missing_ok=True)

    def kill_shims(self) -> None:
        """Kill this containerd's leftover shims. Shims are left over if containerd exited while starting them, or
        if its data was deleted. Blocks."""
        for shim, sandbox in self.shims():
            shim.signal(signal.SIGKILL)
            self.remove_shim_socket(sandbox)

    def shims(self, namespace: str = "") -> list[tuple[Process, str]]:
        """The running shims of this containerd, in one namespace or all, each with the id of its sandbox. Blocks."""
        shims = []
        for process in find_by_arguments(b"-address", os.fsencode(self.socket)):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The process has exited.
                program, *arguments = Path(f"/proc/{process.pid}/cmdline").read_bytes().split(b"\0")
                is_selected = not namespace or (b"-namespace", namespace.encode()) in pairwise(arguments)
                if os.path.basename(program).startswith(b"containerd-shim") and is_selected:
                    shims.append((process, os.fsdecode(arguments[arguments.index(b"-id") + 1])))
        return shims

    def validate_drop_ins(self) -> list[str]:
        """Check the drop-ins without starting anything, and return their mistakes. Blocks. Raises AgentError."""
        self._process = self.running()
        self._choose_cgroup_driver()
        return self.configuration.validate()

    def _choose_cgroup_driver(self) -> bool:
        """Choose the cgroup driver. Returns whether pods may be running, in which case the driver stays unchanged."""
        in_use = self._process is not None or bool(self.shims() or mount_points(self.dir / "state"))
        if in_use:
            self._systemd_cgroup = exists(self.config_file) and "SystemdCgroup = true" in self.config_file.read_text()
        else:
            self._systemd_cgroup = is_dir(SYSTEMD_RUNNING)
        return in_use

    def _prepare_first_start(self) -> None:
        """Choose the cgroup driver, and clear up after a reboot. Running pods keep their state."""
        in_use = self._choose_cgroup_driver()
        record = self.dir / "boot-id"
        if not exists(record) or record.read_text(errors="replace") != boot_id():
            if not in_use:
                self._clear_state()
            self.dir.mkdir(parents=True, exist_ok=True)
            write_atomic(record, boot_id().encode())

    def _clear_state(self) -> None:
        """Remove the state directories of containerd and runc, whose process ids are stale after a reboot."""
        for directory in (self.dir / "state", self.dir / "runc"):
            if exists(directory):
                shutil.rmtree(directory)

    def remove_shim_socket(self, sandbox: str) -> None:
        """Remove the socket of a killed shim. Source: containerd's runtime/v2/shim, SocketAddress."""
        name = hashlib.sha256(f"{self.socket}/{NAMESPACE}/{sandbox}".encode()).hexdigest()
        (SHIM_SOCKETS / name).unlink(missing_ok=True)

    def running(self) -> Process | None:
        """The running containerd of this data directory, whoever started it. It is found by its command line, because
        its starter may have been killed before it wrote the pid file."""
        processes = find_by_arguments(b"--config", os.fsencode(self.config_file))
        return processes[0] if processes else None

    def _write_pid_file(self, process: Process) -> None:
        write_atomic(self._pid_file, f"{process.pid} {process.started}\n".encode())

    def _spawn(self) -> None:
        binary = shutil.which(self._binary)
        if binary is None:
            raise AgentError("containerd is not installed", "apt-get install containerd runc, or use --cri ENDPOINT")
        for folder in (self.dir, self.cni_conf_dir):
            folder.mkdir(parents=True, exist_ok=True)
        self.run_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.socket.unlink(missing_ok=True)
        with self._log_filter.start() as output, allowing_huge_pages():
            child = subprocess.Popen(
                [binary, "--config", str(self.config_file)],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd="/",
                # Drop NOTIFY_SOCKET, or systemd would take containerd's notifications for knarr's.
                env={name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"},
                start_new_session=True,
                # Containers' root directories get this umask. A stricter value would lock out users other than root.
                umask=0o022,
            )
        # The Popen object is not kept: `Process` reaps the process, and it may outlive this program.
        child.returncode = 0
        self._process = Process.of(child.pid)
        if self._process is None:
            raise AgentError(f"containerd ended immediately; see {self.dir / 'containerd.log'}")
        self._write_pid_file(self._process)

    async def _wait_until_ready(self) -> None:
        try:
            await wait_for_cri(self.endpoint, self._process)
        except AgentError as error:
            raise AgentError(error.message, self._log_hint()) from None

    async def ensure_sandbox_image(self) -> None:
        """Load the sandbox image if it is missing, since no registry has it. Raises AgentError."""
        runtime = CriRuntime(self.endpoint)
        try:
            image = await runtime.image(self._config.sandbox_image)
        except RuntimeCallError as error:
            raise AgentError(f"containerd could not list its images: {error}", self._log_hint()) from None
        finally:
            await runtime.close()
        if image is None:
            with pause_archive_file(self._config.sandbox_image) as archive:
                try:
                    async with patient_timeout(CALL_SECONDS, "the sandbox image"):
                        await load_images(self.endpoint, archive, snapshotter(self.dir))
                except TimeoutError:
                    raise AgentError("loading the sandbox image timed out", self._log_hint()) from None
            await asyncio.to_thread(flush_images, str(self.dir / "root"))

    def _log_hint(self) -> str:
        if self._process is None or not self._process.alive():
            self._log_filter.finish()
        last_run = read_or_empty(self.dir / "containerd.log").rpartition("starting containerd")[2]
        errors = re.findall(
            r"(?m)(?:level=(?:fatal|error) |^containerd: |failed to load plugin.*?(?=error=.*(?i:cri)))(.*)", last_run
        )
        errors = re.findall(r"invalid (?:plugin|cri image) config: (.*?)\"(?: \w+=|\n)", last_run)[:1] or errors
        return f"its log is {self.dir / 'containerd.log'}" + (f", which ends with: {errors[-1]}" if errors else "")

    def render(self) -> str:
        """Render knarr's own settings in format version 2, which containerd 1.5 to 2.x can read."""
        q = json.dumps
        snapshotter_name = snapshotter(self.dir)
        root = str(self.dir / "root")
        state = str(self.dir / "state")
        cri = 'plugins."io.containerd.grpc.v1.cri"'
        lines = [
            "version = 2",
            f"root = {q(root)}",
            f"state = {q(state)}",
            f"disabled_plugins = {q(DISABLED_PLUGINS)}",
            # Raise these timeouts, whose defaults are between 2 and 5 s. If a shim responds late while containerd
            # starts, containerd kills the shim's containers.
            "[timeouts]",
            *(f'  "io.containerd.timeout.{name}" = "20s"' for name in ("shim.load", "shim.cleanup", "task.state")),
            "[grpc]",
            f"  address = {q(str(self.socket))}",
            "[ttrpc]",
            f"  address = {q(str(self.socket) + '.ttrpc')}",
            '[plugins."io.containerd.internal.v1.opt"]',
            f"  path = {q(str(self.dir / 'opt'))}",
            # Disable NRI (on by default since 2.0). It would take /run/nri/nri.sock from the machine's containerd.
            '[plugins."io.containerd.nri.v1.nri"]',
            "  disable = true",
            f"[{cri}]",
            f"  sandbox_image = {q(self._config.sandbox_image)}",
            f"  restrict_oom_score_adj = {q(not may_lower_oom_score())}",
            # In a user namespace, root usually may not load the default AppArmor profile, so no container would start.
            *(["  disable_apparmor = true"] if is_in_user_namespace() else []),
            '  stream_server_address = "127.0.0.1"',
            '  stream_server_port = "0"',
            "  enable_cdi = true",  # containerd 1.6 ignores this option. Since 2.0, it is on by default.
            f"[{cri}.cni]",
            f"  bin_dir = {q(cni_plugins.directory(self._config))}",
            f"  conf_dir = {q(str(self.cni_conf_dir))}",
            f"[{cri}.registry]",
            f"  config_path = {q(str(self.dir / 'certs.d'))}",
            f"[{cri}.containerd]",
            f"  snapshotter = {q(snapshotter_name)}",
            '  default_runtime_name = "runc"',
            f"[{cri}.containerd.runtimes.runc]",
            '  runtime_type = "io.containerd.runc.v2"',
            f"[{cri}.containerd.runtimes.runc.options]",
            f"  SystemdCgroup = {q(bool(self._systemd_cgroup))}",
            f"  Root = {q(str(self.dir / 'runc'))}",
        ]
        if snapshotter_name != "overlayfs":  # Since 2.1, pulls support only overlayfs by default.
            lines += [
                '[[plugins."io.containerd.transfer.v1.local".unpack_config]]',
                f'  platform = "linux/{host_architectures()[0]}"',
                f"  snapshotter = {q(snapshotter_name)}",
            ]
        return "\n".join(lines) + "\n"


def may_lower_oom_score() -> bool:
    """Whether this process may lower OOM scores, which requires CAP_SYS_RESOURCE in the host's own user namespace."""
    if is_in_user_namespace():
        return False
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith("CapEff:"):
            return bool(int(line.split()[1], 16) >> CAP_SYS_RESOURCE & 1)
    return False


def snapshotter(folder: Path) -> str:
    """Return "overlayfs", or "native" if the directory is itself on overlayfs, as inside a container.
    The native snapshotter copies each layer."""
    best = ("", "")
    target = str(folder.resolve())
    for line in Path("/proc/self/mounts").read_text().splitlines():
        _, point, kind, *_ = line.split()
        inside = point == "/" or target == point or target.startswith(point + "/")
        if inside and len(point) >= len(best[0]):
            best = (point, kind)
    return "native" if best[1] == OVERLAYFS_TYPE else "overlayfs"


def pause_archive(name: str) -> Archive:
    """Build the sandbox image. It contains only the pause program, which is part of the core."""
    archive = Archive()
    layer = archive.layer(lambda tar: add_file(tar, "pause", PAUSE))
    archive.image(name, [layer], Entrypoint=["/pause"], User="65535:65535")
    return archive


@contextlib.contextmanager
def pause_archive_file(name: str) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="knarr-pause-") as scratch:
        pause_archive(name).write(path := Path(scratch) / "pause.tar")
        yield path


def import_images(endpoint: str, archive: Path) -> None:
    """Load an image archive into the runtime's Kubernetes namespace. Blocks. Raises AgentError."""
    asyncio.run(load_images(endpoint, archive))


async def load_images(endpoint: str, archive: Path, snapshotter_name: str = "overlayfs") -> None:
    """The async version of `import_images`. Raises AgentError."""
    async with Client(endpoint, NAMESPACE, snapshotter_name) as client:
        try:
            await client.load(archive)
        except Error as error:
            raise AgentError(f"cannot import {archive}: {error}") from None
