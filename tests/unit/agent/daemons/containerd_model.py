"""containerd, its shims and its programs as the agent sees them. No process is started or signalled."""

import asyncio
import os
import subprocess
import tomllib
from pathlib import Path
from types import SimpleNamespace

from knarr.agent import AgentConfig
from knarr.agent.daemons import configuration, containerd, cri_wait, drop_ins
from knarr.agent.host import programs
from knarr.agent.runtime import RuntimeCallError
from knarr.containerd import Error

from tests.unit.network.fakes.host import Replaced


class FakeProcess:
    def __init__(self, pid, arguments, config=""):
        self.pid = self.started = pid
        self.arguments = arguments
        self.config = config
        self._ended = asyncio.Event()

    def alive(self):
        return not self._ended.is_set()

    def busy_seconds(self):
        return 0.0

    def signal(self, _number):
        self._ended.set()

    def wait(self, _seconds):
        return not self.alive()

    async def stop(self, _seconds):
        self._ended.set()

    async def ended(self):
        await self._ended.wait()


class ContainerdModel:
    """Words in its configuration make it fail: `unparsable` in the dump, `fatal` at the start, `podless` in pods."""

    def __init__(self, directory, patch):
        self.directory = directory
        self.processes = []
        self.images = []
        self.clients = self.flushes = 0
        self.trials = []
        self.pod_failure = self.cri_failure = self.load_failure = ""
        self.mounts = []
        self.boot = "first"
        self.write("bin/containerd", "bin/runc", "bin/containerd-shim-runc-v2", "proc/self/mounts", "proc/self/status")
        self.config = AgentConfig(kubeconfig=directory, node_name="n", node_ip="192.0.2.1", data_dir=directory / "data")
        (self.config.cni_dir / "bin").mkdir(parents=True)
        (self.config.cni_dir / "bin" / ".knarr-copies").touch()
        patch.setenv("PATH", str(directory / "bin"))
        patch.setattr(drop_ins, "INSTALLER_DIRECTORIES", ())
        fake_subprocess = Replaced(subprocess, run=self._run, Popen=self._spawn)
        for module in (containerd, configuration, programs):
            patch.setattr(module, "subprocess", fake_subprocess)
        patch.setattr(cri_wait, "CriRuntime", self._connect)
        edges = {
            "CriRuntime": self._connect,
            "Client": self._connect,
            "TrialPod": lambda *arguments, handler: SimpleNamespace(run=lambda: self._try_pod(arguments[2], handler)),
            "Process": SimpleNamespace(of=lambda pid: self.processes[pid]),
            "Path": lambda path: directory / path[1:] if path.startswith("/proc/") else Path(path),
            "LogFilter": lambda path: SimpleNamespace(start=lambda: path.open("ab"), finish=lambda: None),
            "find_by_arguments": self._find,
            "socket_dir": lambda *_: directory / "run",
            "boot_id": lambda: self.boot,
            "mount_points": lambda _: self.mounts,
            "flush_images": self._flush,
            "is_in_user_namespace": lambda: False,
            "pause_archive": lambda name: SimpleNamespace(write=lambda path: path.write_text(name)),
            "write_atomic": lambda path, data, *_, **__: _write(path, data),
            "SHIM_SOCKETS": directory / "shims",
            "SYSTEMD_RUNNING": directory / "systemd",
        }
        for name, fake in edges.items():
            patch.setattr(containerd, name, fake)
        patch.setattr(configuration, "write_atomic", edges["write_atomic"])

    def write(self, *names, text=""):
        for name in names:
            _write(self.directory / name, text.encode())
            (self.directory / name).chmod(0o755)

    @property
    def daemons(self):
        return [each for each in self.processes if each.config]

    @property
    def daemon(self):
        """The only running containerd, or None."""
        (process,) = [each for each in self.daemons if each.alive()] or [None]
        return process

    def add_shim(self, sandbox, namespace="k8s.io", program="/bin/containerd-shim-runc-v2"):
        arguments = [
            program,
            "-namespace",
            namespace,
            "-id",
            sandbox,
            "-address",
            f"{self.directory}/run/containerd.sock",
        ]
        self.processes.append(shim := FakeProcess(len(self.processes), arguments))
        self.write(f"proc/{shim.pid}/cmdline", text="\0".join(arguments))
        return shim

    def _find(self, *arguments):
        return [each for each in self.processes if each.alive() and {*map(os.fsdecode, arguments)} <= {*each.arguments}]

    def _spawn(self, command, stdout, env, **_):
        assert self.daemon is None and "NOTIFY_SOCKET" not in env
        assert not (self.directory / "run" / "containerd.sock").exists() and (self.config.cni_dir / "net.d").is_dir()
        self.processes.append(process := FakeProcess(len(self.processes), command, Path(command[2]).read_text()))
        (self.directory / "run" / "containerd.sock").touch()
        stdout.write(b"starting containerd\n")
        if "fatal" in process.config:
            stdout.write(b"level=fatal it is fatal\n")
            process.signal(9)
        return SimpleNamespace(pid=process.pid)

    def _run(self, command, **_):
        Path(command[0]).stat()
        text = Path(command[2]).read_text() if "dump" in command else ""
        if "unparsable" in text:
            return subprocess.CompletedProcess(command, 1, "", "a warning\nit is unparsable\n")
        known = {name: value for name, value in tomllib.loads(text).items() if name != "unknown"}
        return subprocess.CompletedProcess(command, 0, drop_ins.to_toml(known), "")

    async def _try_pod(self, driver, handler):
        self.trials.append((driver, handler))
        return "it is podless" if "podless" in self.daemon.config else self.pod_failure

    def _flush(self, _directory):
        self.flushes += 1

    def _connect(self, *_):
        self.clients += 1
        return self

    async def info(self):
        if self.daemon is None or self.cri_failure:
            raise RuntimeCallError(self.cri_failure or "connection refused", code=self.cri_failure)

    async def image(self, name):
        return name if name in self.images else None

    async def load(self, archive):
        if self.load_failure:
            raise Error(self.load_failure)
        self.images.append(archive.read_text())

    async def close(self):
        self.clients -= 1

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        await self.close()


def _write(path, data):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)
