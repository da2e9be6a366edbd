"""A node with real volumes for the jobs. Its pods, its freezer and the programs that jobs start are stand-ins."""

import os
import time
from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace

from knarr.agent.pods.redaction import Redactor
from knarr.agent.runtime import ContainerState, ExecResult
from knarr.kits import restic
from knarr.volumes.disk import changes
from knarr.volumes.disk.holds import Holds
from knarr.volumes.disk.local_volumes import LocalVolumes, Record
from knarr.volumes.node.jobs import backup, jobs, transfer
from knarr.volumes.node.jobs.job import Job
from knarr.volumes.node.jobs.node import Node

CLAIM = "shop/data"


class Host:
    def __init__(self, root, monkeypatch):
        self.volumes = LocalVolumes(root)
        self.volumes.holds = Holds(lambda: time.monotonic())
        self.workers = []
        self.log = []  # what has happened, in order
        self.progress = []
        self.gates = {}  # those of the open ports, by key
        self.version = (0, 15)
        self.free_bytes = 500
        self.reserve_bytes = 50
        self.hook_result = ExecResult(0, b"", b"")
        self.freeze_error = None
        self.empty_cgroups = set()
        config = SimpleNamespace(node_name="a", data_dir=root, real=True)
        self.node = Node(
            config=config,
            volumes=self.volumes,
            runtime=self,
            cgroups=self,
            facts=dict,
            workers=self.workers.copy,
            measure=self._measure,
        )
        monkeypatch.setattr(os, "fsync", lambda _: None)
        monkeypatch.setattr(changes, "sync", self._sync)
        monkeypatch.setattr(restic, "require_version", self._version)
        monkeypatch.setattr(transfer, "find_program", str)
        monkeypatch.setattr(backup, "Freezer", SimpleNamespace(of=lambda _: self))
        monkeypatch.setattr(backup, "cgroup", lambda pod, _: pod["metadata"]["name"])
        monkeypatch.setattr(Job, "local_port", self._local_port)
        monkeypatch.setattr(Job, "report", self.progress.append)
        self.directory = self.add_volume("pvc-1")

    def add_volume(self, name):
        directory = self.volumes.open(self.volumes.default / name, Record(claim=CLAIM), False)
        (directory / "file").write_text(name)
        return directory

    def add_pod(self, name="db", volume="pvc-1", claim=CLAIM, is_running=True, **annotations):
        @contextmanager
        def pause_probes():
            self.log.append("pause probes")
            yield

        annotations = {f"knarr.dev/backup-{key.replace('_', '-')}": value for key, value in annotations.items()}
        spec = {"containers": [{"name": each} for each in ("main", "side", "dead")]}
        states = {"dead": ContainerState.EXITED, "side": ContainerState.RUNNING, "main": ContainerState.RUNNING}
        worker = SimpleNamespace(
            uid=f"uid-{name}",
            name=f"shop/{name}",
            namespace="shop",
            pod={"metadata": {"name": name, "annotations": annotations}, "spec": spec},
            containers={key: SimpleNamespace(id=key, name=key, state=state) for key, state in states.items()},
            is_running=lambda: is_running,
            uses_volume=lambda wanted, _claim: wanted == volume,
            redactor=lambda _name: Redactor({}, {}),
            names_claim=claim.__eq__,
            objects_changed=lambda: self.log.append(f"wake {name}"),
            probe_pause=SimpleNamespace(hold=pause_probes),
        )
        self.workers.append(worker)

    async def run(self, name, **request):
        return await jobs.JOBS[name](self.node, Job(request, {}))

    def is_held(self, name="pvc-1"):
        return self.volumes.holds.get(name) is not None

    async def exec_sync(self, container, command, _seconds):
        self.log.append((container, command))
        if isinstance(self.hook_result, Exception):
            raise self.hook_result
        return self.hook_result

    @asynccontextmanager
    async def freeze(self, paths):
        if self.freeze_error:
            raise self.freeze_error
        self.log.append(f"freeze {' '.join(paths)}")
        try:
            yield
        finally:
            self.log.append("thaw")

    def has_processes(self, path):
        return path not in self.empty_cgroups

    def _measure(self, _directory):
        space = {"available": self.free_bytes, "reserve": self.reserve_bytes, "floor": 50}
        return {"space": space, "inodes": dict.fromkeys(space, 0)}

    def _sync(self, _directory):
        self.log.append("sync")
        return 1 << 62

    async def _version(self, _host):
        return self.version

    @asynccontextmanager
    async def _local_port(self, key, gate=None):
        self.gates[key] = gate
        yield 1234
