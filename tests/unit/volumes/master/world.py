"""A cluster in one event loop for the tasks on volumes: the real runner, and the agents' real jobs and directories.

The API, the pods, the connections to the agents, rsync and restic are stand-ins. A snapshot is a JSON file with the
volume's files. Each write to the API and each job is a step, before which a test can interfere.
"""

import asyncio
import base64
import hashlib
import json
import os
import shutil
import time
from dataclasses import replace
from functools import cache
from types import SimpleNamespace

from knarr.client.errors import ServiceUnavailable
from knarr.client.resources import CONFIG_MAPS, NAMESPACES, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from knarr.cluster.config import resolve_config
from knarr.cluster.refusal import Refusal
from knarr.kits import restic
from knarr.kits.objects import name_of
from knarr.kits.text.timestamps import format_time
from knarr.volumes.conventions.backups import PROVISIONED_BY, BackupResult
from knarr.volumes.disk import changes
from knarr.volumes.disk.holds import Holds
from knarr.volumes.disk.local_volumes import Lineage, LocalVolumes, Record
from knarr.volumes.disk.sizes import VolumeSizes
from knarr.volumes.master import agents, binding, context, objects, runner, tasks
from knarr.volumes.master.repository import Repository, ResticFailed
from knarr.volumes.node.inventory import VolumeInventory
from knarr.volumes.node.jobs import jobs, transfer
from knarr.volumes.node.jobs.job import Job, JobError
from knarr.volumes.node.jobs.node import Node

from tests.support.memory_api import READS, MemoryApi

CLAIM = "shop/data"
CLUSTER = "0123456789"
STOP_SECONDS = 1.0


class Killed(Exception):
    """The runner's process is dead, so nothing that it still tries has an effect."""


@cache
def _base_config():
    return resolve_config("/nonexistent", {"node_name": "master", "node_ip": "127.0.0.1", "cluster_id": CLUSTER})


class Api(MemoryApi):
    """It also plays the volume binder, the provisioner, the pods' controller and the proxy to the nodes."""

    def __init__(self, world):
        super().__init__()
        self._world = world
        self.term = 1

    async def before(self, verb, resource, name):
        if self._world.is_runner_dead:
            raise Killed
        if verb not in READS:
            await self._world.step(f"{verb} {resource.plural} {'' if resource is CONFIG_MAPS else name}".strip())
        await super().before(verb, resource, name)

    async def create(self, resource, body, namespace=""):
        if resource is PERSISTENT_VOLUMES:
            metadata = body["metadata"] | {"finalizers": [*body["metadata"]["finalizers"], "protection"]}
            body = body | {"metadata": metadata, "status": {"phase": "Bound"}}
        return await super().create(resource, body, namespace)

    async def delete(self, resource, name, namespace="", **options):
        item = await super().delete(resource, name, namespace, **options)
        if resource is PERSISTENT_VOLUMES:
            assert item["spec"]["persistentVolumeReclaimPolicy"] == "Retain", "the provisioner would delete the data"
        if resource is PODS and self.find(PODS, name, namespace):
            asyncio.get_running_loop().call_later(STOP_SECONDS, self._world.stop_pod, item)
        return item

    async def request(self, method, path, params, **options):
        if path.endswith("/leadership"):
            return json.dumps({"term": self.term})
        if "/proxy/" not in path:
            return await super().request(method, path, params=params, **options)
        name = path.split("/")[4]
        if error := self._world.hosts[name].error:
            raise error
        host = self._world.hosts[name]
        inventory = VolumeInventory(host.volumes, VolumeSizes(), host.retention_seconds, host.measure)
        report = await inventory.read(params["sizes"] == "true")
        return json.dumps(report)


class Host:
    """A node whose disk has `capacity` bytes. Its bin gives way below 15 %."""

    def __init__(self, volumes):
        self.volumes = volumes
        self.node = None
        self.error = None
        self.capacity = 1 << 40
        self.other_bytes = 0  # on the same disk, beside the volumes
        self.retention_seconds = 3 * 86400

    def available(self):
        files = (path for path in self.volumes.default.rglob("file"))
        return self.capacity - self.other_bytes - sum(path.stat().st_size for path in files)

    def measure(self, _directory):
        space = {"available": self.available(), "reserve": self.capacity * 15 // 100, "floor": self.capacity // 20}
        return {"space": space, "inodes": dict.fromkeys(space, 0)}


class _Pipe:
    """The writing end of a stream."""

    def __init__(self):
        self.reader = asyncio.StreamReader()
        self.write = self.reader.feed_data
        self.close = self.reader.feed_eof

    async def drain(self):
        pass


def channel_with(content=b""):
    """A channel from which `content` is read. Its writer's `reader` has what was written to it."""
    incoming = _Pipe()
    incoming.write(content)
    incoming.close()
    return agents.Channel(incoming.reader, _Pipe())


def rest_request(method, path, token, body=b"", header=""):
    secret = base64.b64encode(f"knarr:{token}".encode()).decode()
    head = f"{method} {path} HTTP/1.1\r\nAuthorization: Basic {secret}\r\nContent-Length: {len(body)}\r\n{header}\r\n"
    return head.encode() + body


def files_in(directory):
    return {path.name: path.read_text() for path in directory.iterdir()} if directory and directory.exists() else None


class World:
    def __init__(self, root, monkeypatch):
        self.root = root
        (root / "master").mkdir()
        self.config = replace(_base_config(), data_dir=str(root / "master"), volume_backup_dir=str(root / "backups"))
        self.api = Api(self)
        self.hosts = {}
        self.workers = {}  # the pods whose containers run, by uid
        self.steps = []
        self.interferences = {}  # by the text or the number of a step
        self.is_runner_dead = False
        self.events = []
        self.restic_commands = []
        self.restic_errors = {}  # by command
        self.outcome = {"consistency": "unchanged", "frozen_seconds": 0.0, "problem": ""}
        self._senders = {}  # by token
        self._replace_edges(monkeypatch)
        self.api.store(NAMESPACES, {"metadata": {"name": "shop"}})
        self.add_node("a")
        self.add_node("b")

    def _replace_edges(self, monkeypatch):
        async def version(_host):
            return restic.VERSION_MIN

        async def flush():
            self.events += [(each.type, each.reason) for each in recorded]
            recorded.clear()

        recorded = []
        monkeypatch.setattr(os, "fsync", lambda _: None)
        monkeypatch.setattr(changes, "sync", lambda _: time.time_ns())
        monkeypatch.setattr(transfer, "find_program", str)
        monkeypatch.setattr(restic, "require_version", version)
        monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=1 << 40, free=1 << 39))
        monkeypatch.setattr(context, "Recorder", lambda *_: SimpleNamespace(record=recorded.append, flush=flush))
        monkeypatch.setattr(agents, "client_context", lambda **_: SimpleNamespace(load_cert_chain=lambda *_: None))
        monkeypatch.setattr(agents.Agent, "_run", lambda agent, *job, **_: self._run_job(agent.name, *job))
        monkeypatch.setattr(Repository, "_restic", lambda repository, *words: self._restic(repository, *words))

    # Setting the scene

    def add_node(self, name):
        volumes = LocalVolumes(self.root / name)
        volumes.holds = Holds(lambda: time.monotonic())

        def workers():
            return [worker for worker in self.workers.values() if worker.node == name]

        config = SimpleNamespace(node_name=name)
        host = self.hosts[name] = Host(volumes)
        host.node = Node(config=config, volumes=volumes, runtime=None, cgroups=None, facts=None, workers=workers)
        volumes.default.parent.mkdir(exist_ok=True)
        metadata = {"name": name, "labels": {objects.HOSTNAME: name}}
        metadata["annotations"] = {binding.VOLUMES_DIRECTORY: str(volumes.default)}
        status = {"addresses": [{"type": "InternalIP", "address": "127.0.0.1"}]}
        status["daemonEndpoints"] = {"kubeletEndpoint": {"Port": 1}}
        self.api.store(NODES, {"metadata": metadata, "spec": {}, "status": status})
        self.set_ready(name, True)

    def set_ready(self, name, is_ready):
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": format_time(time.time())}
        conditions = [{"type": "DiskPressure", "status": "True"}, ready]
        self.api.change(NODES, name, {"status": {"conditions": conditions}})
        self.hosts[name].error = None if is_ready else ServiceUnavailable(503, "", "no route")

    def add_claim(self, claim=CLAIM, node="a", content="first", name=""):
        """A bound claim whose volume pvc-NAME has the file `file`. With the node None, it is unbound."""
        namespace, short = claim.split("/")
        name = name or f"pvc-{short}"
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}}
        spec |= {"storageClassName": "local-path"} | ({"volumeName": name} if node else {})
        stored = self.api.store(
            PERSISTENT_VOLUME_CLAIMS, {"metadata": {"namespace": namespace, "name": short}, "spec": spec}
        )
        if node:
            volume_spec = {
                "accessModes": spec["accessModes"],
                "capacity": {"storage": "2Gi"},
                "claimRef": {"namespace": namespace, "name": short, "uid": stored["metadata"]["uid"]},
                "persistentVolumeReclaimPolicy": "Delete",
                "storageClassName": "local-path",
            }
            volume = {"metadata": {"name": name, "annotations": dict([PROVISIONED_BY])}, "spec": volume_spec}
            placed = binding.placed_on(volume, self.api.find(NODES, node))
            self.api.store(PERSISTENT_VOLUMES, placed | {"status": {"phase": "Bound"}})
            volumes = self.hosts[node].volumes
            (volumes.open(volumes.default / name, Record.of(volume_spec), False) / "file").write_text(content)

    def forget_claim(self, claim=CLAIM):
        """Remove the objects but not the directory, as the restore of an older snapshot does."""
        self.api.remove(PERSISTENT_VOLUMES, name_of(self.volume(claim)))
        self.api.remove(PERSISTENT_VOLUME_CLAIMS, *reversed(claim.split("/")))

    def delete_claim(self, claim=CLAIM):
        """Returns the id of its entry in the bin."""
        volume = self.volume(claim)
        self.forget_claim(claim)
        volumes = self.hosts[objects.host_of(volume)].volumes
        before = {entry.id for entry in volumes.bin.entries()}
        volumes.remove(name_of(volume), to_bin=True)
        (entry,) = {entry.id for entry in volumes.bin.entries()} - before
        return entry

    def add_pod(self, name="db", node="a", claims=(CLAIM,), has_controller=True, is_running=True, **spec):
        """A running pod writes the file `last` when it stops."""
        volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": each.split("/")[1]}} for each in claims]
        owners = [{"kind": "StatefulSet", "name": "db", "uid": "1", "controller": True}] if has_controller else []
        metadata = {"namespace": "shop", "name": name, "ownerReferences": owners, "finalizers": ["grace-period"]}
        spec |= {"volumes": volumes, "containers": []} | ({"nodeName": node} if node else {})
        pod = self.api.store(PODS, {"metadata": metadata, "spec": spec, "status": {"phase": "Running"}})
        if is_running:
            names = [name_of(self.volume(each)) for each in claims]
            local = self.hosts[node].volumes
            for volume in map(self.volume, claims):
                if local.copies(name_of(volume)) and not local.holds.get(name_of(volume)):
                    local.open(local.default / name_of(volume), Record.of(volume["spec"]).used_by(pod), True)
            self.workers[pod["metadata"]["uid"]] = SimpleNamespace(
                uid=pod["metadata"]["uid"],
                pod=pod,
                node=node,
                volumes=names,
                uses_volume=lambda volume, _claim: volume in names,
                names_claim=lambda _claim: False,
            )

    def stop_pod(self, pod):
        """Its successor is bound to the same node, and waits there."""
        if self.api.find(PODS, name_of(pod), "shop"):
            self.api.remove(PODS, name_of(pod), "shop")
        if worker := self.workers.pop(pod["metadata"]["uid"], None):
            for name in worker.volumes:
                (self.hosts[worker.node].volumes.locate(name) / "last").write_text("words")
            self.add_pod(f"{name_of(pod)}-next", worker.node, sorted(objects.claims_of(pod)), is_running=False)

    def at(self, step, action, seconds=0.0):
        """Call `action` once before a step, which then takes this long."""
        self.interferences[step] = action, seconds

    def fail(self, step, error):
        def action():
            raise error

        self.at(step, action)

    def kill_runner(self):
        self.is_runner_dead = True

    def cancel_tasks(self):
        for task in self.api.all(CONFIG_MAPS):
            self.api.change(CONFIG_MAPS, name_of(task), {"data": {"cancel": "true"}}, tasks.NAMESPACE)

    # Running tasks

    async def run(self, operation, claims=(CLAIM,), **options):
        """Returns the task's last state."""
        task = await tasks.create_task(self.api, tasks.Request(operation, list(claims), options))
        self.steps.clear()
        return await self.finish(task)

    async def finish(self, task):
        """A killed runner gets a successor."""
        while True:
            try:
                await runner.run_task(self.config, self.api, task.id)
                return tasks.Task.parse(self.api.find(CONFIG_MAPS, task.name, tasks.NAMESPACE)).state
            except Killed:
                self.is_runner_dead = False

    async def restore(self, claim=CLAIM, of=CLAIM, source="", node="", stop_pods=False, **options):
        return await self.run("restore", [claim], of=of, node=node, stop_pods=stop_pods, **{"from": source}, **options)

    async def back_up(self, *claims):
        await asyncio.sleep(60)
        return await self.run("backup", claims or [CLAIM])

    async def serve_tasks(self):
        """In place of the masters' service."""
        while True:
            for task in await tasks.list_tasks(self.api):
                if not task.has_ended:
                    await self.finish(task)
            await asyncio.sleep(0.5)

    async def step(self, text):
        self.steps.append(text)
        for key in (text, len(self.steps)):
            if key in self.interferences:
                action, seconds = self.interferences.pop(key)
                action()
                await asyncio.sleep(seconds)
        if self.is_runner_dead:
            raise Killed

    # Looking at the result

    def volume(self, claim=CLAIM):
        stored = self.api.find(PERSISTENT_VOLUME_CLAIMS, *reversed(claim.split("/")))
        return stored and self.api.find(PERSISTENT_VOLUMES, stored["spec"].get("volumeName"))

    def directory(self, claim=CLAIM):
        """Where a pod would find the claim's data. Raises OSError if it would have to wait."""
        volume = self.volume(claim)
        volumes = self.hosts[objects.host_of(volume)].volumes
        return volumes.open(volumes.default / name_of(volume), Record.of(volume["spec"]), True)

    def data(self, claim=CLAIM):
        """The node of a claim, and its files."""
        return objects.host_of(self.volume(claim)), files_in(self.directory(claim))

    def write(self, content, claim=CLAIM):
        """File times lag behind the clock by up to a tick, and the fake `sync` leaves no margin for that."""
        began = time.time_ns()
        (path := self.directory(claim) / "file").write_text(content)
        while path.stat().st_ctime_ns < began:
            path.touch()

    def bin(self, node):
        return [(entry.reason, files_in(entry.path)) for entry in self.hosts[node].volumes.bin.entries()]

    def directories(self, node):
        return sorted(path.name for path in self.hosts[node].volumes.default.glob("pvc-*"))

    def held(self):
        return [
            name for host in self.hosts.values() for name in host.volumes.holds._holds if host.volumes.holds.get(name)
        ]

    def pods(self):
        return [name_of(pod) for pod in self.api.all(PODS) if "deletionTimestamp" not in pod["metadata"]]

    def result(self, claim=CLAIM):
        return BackupResult.of(self.volume(claim))

    def snapshots(self, claim=CLAIM):
        """Oldest first. An empty file stands for a damaged one, which restic leaves out."""
        stored = (self.root / "backups" / claim / "snapshots").glob("*")
        snapshots = [json.loads(path.read_bytes()) | {"id": path.name} for path in stored if path.stat().st_size]
        return sorted(snapshots, key=lambda each: each["time"])

    # The stand-ins

    async def _run_job(self, node, name, request, on_progress=None, on_channel=None):
        await self.step(f"{name} on {node}")
        host = self.hosts[node]
        if host.error:
            raise agents.NodeUnreachable(f"node {node} is down")
        request = json.loads(json.dumps(request))
        try:
            if stand_in := getattr(self, f"_job_{name}", None):
                return await stand_in(host, request, on_progress, on_channel)
            return await jobs.JOBS[name](host.node, Job(request, {}))
        except JobError as error:
            raise Refusal(str(error), error.hint) from None

    async def _job_send(self, host, request, _on_progress, on_channel):
        self._senders[request["token"]] = await host.node.directory_of(request["source"])
        await on_channel("receiver", channel_with(b"files"))

    async def _job_receive(self, host, request, on_progress, on_channel):
        copy = host.volumes.begin_copy(request["entry"], request["claim"])
        await on_channel("sender", channel := channel_with())
        assert await channel.writer.reader.read() == b"files"
        shutil.copytree(self._senders[request["token"]], copy, dirs_exist_ok=True)
        on_progress("copying")
        await self.step(f"end of the {'last' if request['final'] else 'first'} pass")

    async def _job_backup(self, host, request, on_progress, on_channel):
        snapshots = {}
        for volume in request["volumes"]:
            name = volume["name"]
            directory = await host.node.directory_of(name)
            lineage = Lineage.of(directory, host.volumes.record(name))
            tags = [
                *volume["tags"],
                f"origin={lineage.origin}",
                f"series={lineage.series}",
            ]
            tags.append(f"used={max(2048, sum(map(len, files_in(directory).values())))}")
            snapshot = {"time": format_time(time.time()), "hostname": host.node.name, "files": files_in(directory)}
            body = json.dumps(snapshot | {"tags": [*tags, f"consistency={self.outcome['consistency']}"]}).encode()
            snapshots[name] = hashlib.sha256(body).hexdigest()
            for kind in ("locks", "data", "snapshots"):
                await on_channel(
                    name, channel_with(rest_request("POST", f"/{kind}/{snapshots[name]}", request["token"], body))
                )
        on_progress("reading")
        await self.step("end of the backup")
        return self.outcome | {"snapshots": snapshots}

    async def _job_fetch(self, host, request, _on_progress, on_channel):
        channel = channel_with(rest_request("GET", f"/data/{request['snapshot']}", request["token"]))
        await on_channel("repository", channel)
        channel.writer.close()
        snapshot = json.loads((await channel.writer.reader.read()).partition(b"\r\n\r\n")[2])
        copy = host.volumes.begin_copy(request["entry"], request["claim"])
        for name, content in snapshot["files"].items():
            (copy / name).write_text(content)
        await self.step("end of the fetch")

    async def _restic(self, repository, command, *arguments):
        self.restic_commands.append(f"{command} all" if "--read-data" in arguments else command)
        if error := self.restic_errors.get(command):
            raise ResticFailed(error, "try it") if isinstance(error, str) else error
        directory = self.root / "backups" / repository.claim
        if command == "init":
            directory.mkdir(parents=True, exist_ok=True)
            (directory / "config").touch()
        for name in arguments[2:] if command == "forget" else ():
            (directory / "snapshots" / name).unlink()
        return json.dumps(self.snapshots(repository.claim)) if command == "snapshots" else ""
