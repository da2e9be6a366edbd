"""Goal: the agent decides as kubelet does. Method: `sh tests/manual.sh kubelet --record` has run pods on a real
kubelet. The agent's code gets the same pods, with a simulated runtime and without mounting. Its requests to the
runtime, its files, its cgroup values and its statuses must be kubelet's, except for the differences in
tests/peers/kubelet/kept.py."""

import asyncio
import json
import math
import os
import stat
from dataclasses import replace
from pathlib import Path

import pytest
from google.protobuf.message import Message
from knarr.agent.host import mounts
from knarr.agent.images.pull import ImagePuller
from knarr.agent.pods import isolation, resize, step
from knarr.agent.pods.admission import admit
from knarr.agent.pods.container_start import ContainerStarter, StartFailed
from knarr.agent.pods.env import Sources
from knarr.agent.pods.observed import Failure, ObservedState, ProbeState, Rejection
from knarr.agent.pods.podspec import NodeFacts, every_container
from knarr.agent.pods.resources import container_limits, pod_limits
from knarr.agent.pods.status import RESIZE_CONDITIONS, RESTARTING_ALL, Host, is_node_owned, pod_status
from knarr.agent.pools import Pools
from knarr.agent.runtime import Container, ContainerState, Image, Sandbox
from knarr.agent.runtime.cri import container_config, sandbox_config
from knarr.agent.runtime.hollow import HollowRuntime
from knarr.agent.volumes import Context, PodVolumes, Token, unused_volumes
from knarr.kits.text.quantity import quantity
from knarr.kits.text.timestamps import seconds_or_zero

from tests.peers.kubelet.cases import all_cases
from tests.peers.kubelet.cases.base import (
    HOST,
    IMAGES,
    NAMESPACE,
    NODE,
    NODE_IP,
    OBJECTS,
    POD_IP,
    RESOLV_CONF,
    SCRATCH,
    TIME,
)
from tests.peers.kubelet.compare import comparable_status, differences, digest, recorded
from tests.peers.kubelet.kept import MEMORY_UNLIMITED, OTHER_OUTCOMES
from tests.peers.kubelet.observe import comparable_request, files, with_constants

API_SERVICE = {
    "metadata": {"name": "kubernetes", "namespace": "default"},
    "spec": {"clusterIP": "10.96.0.1", "ports": [{"name": "https", "port": 443}]},
}
API_AUDIENCE = "https://kubernetes.default.svc.cluster.local"
ROOT_CA = {"data": {"ca.crt": "-----BEGIN CERTIFICATE"}}
STATUS_FIELDS = ("initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses")


def observations():
    """Each with its case's name, and the status before it."""
    for name, case in recorded().items():
        before = {}
        for observation in case["steps"]:
            yield name, observation, before
            before = observation["pod"]["status"]


def entries(status):
    return {entry["name"]: entry for field in STATUS_FIELDS for entry in status.get(field, ())}


def test_the_recording_is_of_the_current_cases_and_complete():
    assert {name: case["digest"] for name, case in recorded().items()} == {n: digest(c) for n, c in all_cases().items()}
    assert len(recorded()) >= 300
    assert [name for name, observation, _ in observations() if "never reached" in observation] == []


# Requests and files


class RecordingRuntime(HollowRuntime):
    """Has the images of the cases. specs: what containers were created with, by name."""

    def __init__(self):
        super().__init__()
        self.specs = {}

    async def image(self, reference):
        config = IMAGES.get(reference) or IMAGES.get(f"docker.io/library/{reference}")
        user = (config or {}).get("User", "").partition(":")[0]
        owner = {"uid": int(user)} if user.isdigit() else {"username": user}
        return Image("sha256:ID", **owner) if config else None

    async def create_container(self, sandbox_id, spec, sandbox):
        self.specs[spec.name] = spec
        if content := dict(spec.env).get("ENV_FILE"):  # what this container's script does
            await asyncio.to_thread(Path(spec.mounts[0].host_path, "env").write_text, content)
        return await super().create_container(sandbox_id, spec, sandbox)


def as_json(value):
    """A message as Go encodes it: numbers for enums, and no fields that have their default."""
    if isinstance(value, Message):
        return {field.name: as_json(each) for field, each in value.ListFields()}
    if isinstance(value, bytes):  # containerd reads it as a string
        return value.decode(errors="replace")
    if isinstance(value, str | int):
        return value
    return dict(value) if hasattr(value, "items") else [as_json(each) for each in value]


def objects_of(name, kind):
    every = (each for each in (*OBJECTS, *all_cases()[name].objects) if each["kind"] == kind)
    return {
        each["metadata"]["name"]: each | {"metadata": each["metadata"] | {"namespace": NAMESPACE}} for each in every
    }


def facts_of(name, directory):
    node = recorded()[name]["node"]
    services = (API_SERVICE, *objects_of(name, "Service").values())
    addresses = (NODE_IP if all_cases()[name].pod["spec"].get("hostNetwork") else POD_IP,)
    objects = objects_of(name, "ConfigMap"), objects_of(name, "Secret")
    return NodeFacts(
        instance=node["instance"],
        name=NODE,
        ips=(NODE_IP,),
        memory_capacity=int(quantity(node["capacity"]["memory"])),
        pods_dir=directory / "node" / "agent" / "pods",
        logs_dir=directory / "node" / "agent" / "logs",
        cluster_dns=("10.96.0.10",),
        resolv_conf=RESOLV_CONF,
        sources=Sources(*objects, services, node["allocatable"], addresses, (NODE_IP,)),
    )


class Kernel:
    """Stands in for the calls that need root. It remembers owners by inode, and the sources of bind mounts."""

    def __init__(self):
        self.users, self.groups, self.bound = {}, {}, {}

    def chown(self, path, uid, gid, **options):
        inode = os.stat(path, **options).st_ino
        if uid != -1:
            self.users[inode] = uid
        if gid not in (-1, os.getegid()):
            self.groups[inode] = gid

    def mount(self, source, target, kind="", flags=0, data=""):
        if kind == "tmpfs":
            os.chmod(target, int(dict(each.partition("=")[::2] for each in data.split(",")).get("mode", "1777"), 8))
        elif flags & mounts.MS_BIND:
            self.bound[str(target)] = Path(source).resolve()

    def source(self, path):
        return self.bound.get(path, Path(path))

    def owner(self, path):
        inode = path.lstat().st_ino
        inherited = self.owner(path.parent)[1] if path.parent.stat().st_mode & stat.S_ISGID else 0
        return self.users.get(inode, 0), self.groups.get(inode, inherited)


@pytest.fixture
def kernel(monkeypatch):
    kernel = Kernel()
    monkeypatch.setattr(os, "chown", kernel.chown)
    monkeypatch.setattr(os, "fchown", kernel.chown)
    monkeypatch.setattr(mounts, "mount", kernel.mount)
    monkeypatch.setattr(isolation, "_host_support", isolation.IsolationSupport)
    umask = os.umask(0o022)
    yield kernel
    os.umask(umask)


@pytest.mark.parametrize("area", sorted({name.partition("-")[0] for name in all_cases()} - {"rejected"}))
async def test_containers_get_kubelets_requests_and_files(area, tmp_path, kernel):
    found = [
        f"{name}: {difference}"
        for name in recorded()
        if name.startswith(f"{area}-")
        async for compared in start(name, tmp_path / name, kernel)
        for difference in differences(name, *compared)
    ]
    assert not found, "\n".join(found)


async def start(name, directory, kernel):
    """Starts the case's pod in this directory. Yields (path, kubelet's value, knarr's value)."""

    def moved(value):
        return json.loads(json.dumps(value).replace(str(SCRATCH), str(directory)))

    def constant(value):
        return with_constants(value, {str(directory): str(SCRATCH)})

    async def token(audience, lifetime):
        lifetime = 365 * 86400 if lifetime == 3607 else lifetime  # the server extends a pod's usual token
        account = f"system:serviceaccount:{NAMESPACE}:{pod['spec']['serviceAccountName']}"
        return Token(f"TOKEN {account} {[audience or API_AUDIENCE]} {lifetime} UID", math.inf)

    async def volume_of(claim):
        return moved(objects_of(name, "PersistentVolume")[claim])

    expected = recorded()[name]["steps"][0]
    pod, facts = moved(expected["pod"]), facts_of(name, directory)
    (directory / HOST.name / name).mkdir(parents=True)
    (directory / HOST.name / name).chmod(0o777)
    sources = replace(facts.sources, config_maps={**facts.sources.config_maps, "kube-root-ca.crt": ROOT_CA})
    volumes = PodVolumes(Context(pod, facts.pods_dir / "UID", lambda: sources, token, volume_of))
    errors = constant(await volumes.setup(unused_volumes(pod)))
    failed_mounts = [
        event.partition(" failed for volume ")[2] for event in expected["events"] if "SetUp failed" in event
    ]
    yield "volume errors", failed_mounts, [f'"{volume}" : {text}' for volume, text in errors.items()]
    if "sandbox" not in expected:
        return
    runtime = RecordingRuntime()
    starter = ContainerStarter(runtime, ImagePuller(runtime), volumes, Pools())
    starter.prepare_pod(pod, facts)
    box = starter.sandbox_request(pod, facts, 0)
    yield "sandbox request", expected["sandbox"]["request"], constant(as_json(sandbox_config(box)))
    sandbox = replace(await runtime.sandbox(await runtime.run_sandbox(box)), ips=facts.sources.pod_ips)
    for container in every_container(pod):
        entry, path = entries(pod["status"])[container["name"]], f"containers {container['name']}"
        waiting, kubelet = entry["state"].get("waiting", {}), expected["containers"].get(container["name"])
        if kubelet is None and waiting.get("reason") in (None, "PodInitializing", "CreateContainerError"):
            continue  # it is removed or never ran, its turn has not come, or containerd rejected it
        restarts = entry["restartCount"]
        try:
            await starter.start(pod, container, sandbox, restarts, restarts, facts, lambda *_: None)
        except StartFailed as failed:
            path = f"status containerStatuses {container['name']} state waiting"
            yield path, constant(waiting), constant({"reason": failed.reason, "message": failed.message})
    for container_name, spec in runtime.specs.items():
        path, kubelet = f"containers {container_name}", expected["containers"][container_name]
        yield f"{path} request", kubelet["request"], constant(comparable_request(as_json(container_config(spec))))
        for mount in spec.mounts:
            if "files" in kubelet and shows_only_what_the_node_wrote(pod, mount, spec.mounts):
                tree = constant(files(kernel.source(mount.host_path), kernel.owner))
                yield f"{path} files {mount.container_path}", kubelet["files"][mount.container_path], tree


def shows_only_what_the_node_wrote(pod, mount, every_mount):
    if mount.container_path == "/etc/hosts":
        return not pod["spec"].get("hostNetwork")
    has_script = any(each.get("command", ["sleep"])[0] == "sh" for each in every_container(pod))
    has_inner = any(Path(mount.container_path) in Path(each.container_path).parents for each in every_mount)
    is_created = mount.host_path != "/dev/null" and os.path.exists(mount.host_path)  # containerd creates a missing one
    return not has_script and not has_inner and is_created


# Cgroups


def cgroup_values(limits):
    """As the kernel shows them, with cgroup v1 and pages of 4 KiB."""
    return {
        "cpu.shares": str(limits.cpu_shares),
        "cpu.cfs_quota_us": str(limits.cpu_quota or -1),
        "memory.limit_in_bytes": str(limits.memory // 4096 * 4096 or MEMORY_UNLIMITED),
    }


def test_cgroups_have_kubelets_values_also_after_a_resize():
    found, count = [], 0
    for name, observation, _ in observations():
        pod = resize.with_allocated_resources(observation["pod"], resize.allocated_resources(observation["pod"]))
        is_resized = any("ResizeCompleted" in event for event in observation["events"])
        groups = {"cgroup": (observation, pod_limits(pod))}
        for container in every_container(pod):
            kubelet = observation.get("containers", {}).get(container["name"], {})
            is_updated = is_resized and not entries(pod["status"])[container["name"]]["restartCount"]
            spec = resize.for_update(container) if is_updated else container
            groups[f"containers {container['name']} cgroup"] = kubelet, container_limits(pod, spec, 1 << 30)
        for path, (kubelet, limits) in groups.items():
            if "cgroup" in kubelet:
                actual, count = cgroup_values(limits), count + 1
                expected = {file: kubelet["cgroup"][file] for file in actual}
                found += (f"{name}: {each}" for each in differences(name, path, expected, actual))
    assert not found, "\n".join(found)
    assert count > 600


# Statuses and decisions


def observed_of(observation, pod):
    """The runtime's records, and what else a worker would know: results of probes, messages and failed starts."""
    status = observation["pod"]["status"]
    known, now = entries(status), int(seconds_or_zero(TIME) * 1e9)
    containers, probes = {}, {}
    for record in observation["runtime"]["containers"]:
        entry = known[record["name"]]
        ends = [each["terminated"] for each in (entry["state"], entry["lastState"]) if "terminated" in each]
        container = Container(
            **{
                key: record[key]
                for key in ("id", "sandbox_id", "name", "attempt", "exit_code", "reason", "image", "image_ref")
            },
            state=ContainerState(record["state"]),
            created_at=now,
            started_at=now * record["started"],
            finished_at=now * (record["state"] == "exited"),
            message=next(
                (end.get("message", "") for end in ends if end.get("containerID", "").endswith(record["id"])), ""
            ),
        )
        containers[container.name] = (container, *containers.get(container.name, ()))
        probes[container.id] = ProbeState(entry.get("started", True), entry["ready"])
    superseded = set()
    for name, entry in known.items():  # kubelet removes these records, and the agent keeps them
        last, runs = entry["lastState"].get("terminated"), containers.get(name, ())
        if last and len(runs) == 1 and runs[0].attempt and "waiting" not in entry["state"]:
            ended = {"state": ContainerState.EXITED, "exit_code": last["exitCode"], "reason": last["reason"]}
            attempt = runs[0].attempt - 1
            containers[name] += (replace(runs[0], id=f"{name}-{attempt}", attempt=attempt, finished_at=now, **ended),)
            if last["reason"] == RESTARTING_ALL["reason"]:
                superseded.add(containers[name][1].id)
    resizing = tuple(each for each in status.get("conditions", ()) if each["type"] in RESIZE_CONDITIONS)
    specs = {each["name"]: each for each in every_container(pod)}
    waiting = {name: entry["state"]["waiting"] for name, entry in known.items() if "waiting" in entry["state"]}
    sandboxes = [
        Sandbox(each["id"], "", NAMESPACE, "UID", each["attempt"], each["ready"], now, (POD_IP,))
        for each in reversed(observation["runtime"]["sandboxes"])
    ]
    has_ended = status["phase"] in ("Succeeded", "Failed")
    return ObservedState(
        sandboxes=tuple(sandboxes),
        containers=containers,
        probes=probes,
        failures={
            name: Failure(each["reason"], each["message"], math.inf)
            for name, each in waiting.items()
            if "message" in each
        },
        rejection=Rejection(status["reason"], status["message"]) if "reason" in status else None,
        volumes_failed=not sandboxes and not has_ended,
        cleaned=has_ended,
        superseded=frozenset(superseded),
        resources={runs[0].id: resize.effective_resources(pod, specs[name]) for name, runs in containers.items()},
        totals=resize.status_totals(pod if resizing else observation["pod"]),
        resize=resizing,
    )


def test_the_runtimes_state_gives_kubelets_status_and_no_further_action():
    found = []
    for name, observation, before in observations():
        if "runtime" not in observation:
            continue
        expected = observation["pod"]["status"]
        foreign = [each for each in expected.get("conditions", ()) if not is_node_owned(each)]
        own = [each for each in before.get("conditions", ()) if is_node_owned(each)]
        pod = resize.with_allocated_resources(observation["pod"], resize.allocated_resources(observation["pod"]))
        pod = pod | {"status": before | {"conditions": [*own, *foreign]}}
        observed = observed_of(observation, pod)
        status = pod_status(pod, observed, Host((NODE_IP,)), seconds_or_zero(TIME))
        found += (
            f"{name}: {each}" for each in differences(name, "status", *map(comparable_status, (expected, status)))
        )
        actions = step.step(pod | {"status": status}, observed, seconds_or_zero(TIME)).actions
        found += (
            f"{name}: {each}" for each in actions if not isinstance(each, step.RemoveContainer | step.RemoveSandbox)
        )
    assert not found, "\n".join(found)


def test_the_node_admits_and_rejects_the_pods_that_kubelet_does():
    found = []
    for name, case in recorded().items():
        pod = case["steps"][0]["pod"]
        rejection = admit(pod, {"metadata": {"name": NODE}, "status": {"allocatable": case["node"]["allocatable"]}}, ())
        actual = rejection and [rejection.reason, f"Pod was rejected: {rejection.message}"]
        is_rejected = "containerStatuses" not in pod["status"] and name not in OTHER_OUTCOMES
        expected = [pod["status"]["reason"], pod["status"]["message"]] if is_rejected else None
        found += (f"{name}: {each}" for each in differences(name, "admission", expected, actual))
    assert not found, "\n".join(found)
