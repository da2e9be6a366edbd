"""The same API requests to Kubernetes and to knarr: their rate and the server's CPU time. The client is kload."""

import json
import os
import subprocess
import threading
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Protocol

from bench.harness.results import Figure, Unavailable, column
from tests.support import objects, processes
from tests.support.etcds import etcd
from tests.support.http2 import Connection
from tests.support.peer import Peer
from tests.support.programs import ROOT, go
from tests.support.sides import Knarr, Side

ON_ETCD = "knarr on etcd"
STARTS = 3
WORKLOAD_SECONDS_MAX = 1800


@dataclass(frozen=True)
class Workload:
    """mode: kload's. unit: what is counted. prefix: of the names of pods and Leases. is_unique: the pods all
    differ, instead of being replicas. uses_client_go: instead of raw JSON."""

    label: str
    mode: str
    requests: int
    in_flight: int = 32
    watchers: int = 0
    unit: str = "request"
    prefix: str = "p"
    is_unique: bool = False
    uses_client_go: bool = False


def client_go_writes(in_flight: int, requests: int, prefix: str) -> tuple[Workload, ...]:
    """Creates of pods that differ, patches of their status, and renewals of Leases."""
    labels = {"create": "create a pod", "patch": "patch its status", "lease": "update a Lease"}
    common = Workload("", "", requests, in_flight, prefix=prefix, is_unique=True, uses_client_go=True)
    return tuple(
        replace(common, label=f"client-go, {in_flight} in flight: {label}", mode=mode) for mode, label in labels.items()
    )


# in this order: the later ones use the pods of the first
WORKLOADS = (
    Workload("create a pod", "create", 5000),
    Workload("get a pod", "get", 25_000),
    Workload("list 5,000 pods", "list", 60, 4, unit="item"),
    Workload("patch a pod's status", "patch", 4000),
    Workload("create a pod that is no replica", "create", 5000, prefix="u", is_unique=True),
    Workload("update a Lease", "lease", 8000),
    Workload("create a custom resource with ten CEL rules", "custom", 5000),
    Workload("watch, 200 watchers", "watch", 1000, 16, 200, "event"),
    Workload("watch, 1,000 watchers", "watch", 400, 16, 1000, "event"),
    *client_go_writes(32, 5000, "many"),
    *client_go_writes(1, 2000, "lone"),
)


@dataclass(frozen=True)
class Rate:
    """server_us: CPU time of server and store for each unit. sleeps: how often their threads went to sleep, for each
    unit. reopened: watches that the server closed."""

    per_s: float
    median_ms: float
    server_us: float
    sleeps: float
    reopened: int


class Server(Protocol):
    """What `run` needs of a `Side`."""

    @property
    def name(self) -> str: ...
    @property
    def url(self) -> str: ...
    @property
    def pki(self) -> Path: ...
    def connect(self) -> Connection: ...
    def serving(self) -> list[int]: ...


@cache
def kload() -> Path:
    built = ROOT / ".cache" / "programs" / "kload"
    command: list[str | Path] = [go(), "build", "-buildvcs=false", "-ldflags=-s -w", "-o", built]
    subprocess.run(command, cwd=ROOT / "bench/harness/kload", env=os.environ | {"CGO_ENABLED": "0"}, check=True)
    return built


def count_sleeps(pids: list[int]) -> int:
    """The voluntary context switches of all threads."""
    total = 0
    for status in (each for pid in pids for each in Path(f"/proc/{pid}/task").glob("*/status")):
        with suppress(FileNotFoundError, ProcessLookupError):  # the thread has ended
            total += int(status.read_text().partition("\nvoluntary_ctxt_switches:")[2].split()[0])
    return total


def run(side: Server, workload: Workload) -> Rate:
    """Raises Unavailable if a request fails."""
    with side.connect() as client:
        objects.prepare_namespace(client)
    pod = objects.unique_pod("NAME") if workload.is_unique else objects.pod(0)
    pod["metadata"]["name"] = "NAME"
    command: list[str | Path] = [
        kload(), f"-server={side.url}", f"-pki={side.pki}", f"-namespace={objects.NAMESPACE}",
        f"-pod={json.dumps(pod, separators=(',', ':'))}", f"-prefix={workload.prefix}",
        f"-requests={workload.requests}", f"-in-flight={workload.in_flight}", f"-watchers={workload.watchers}",
        f"-client-go={workload.uses_client_go}", workload.mode,
    ]  # fmt: skip
    pids = side.serving()
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as load:
        assert load.stdin and load.stdout
        deadline = threading.Timer(WORKLOAD_SECONDS_MAX, load.kill)
        deadline.start()
        try:
            ready, before = load.stdout.readline(), sum(map(processes.cpu_precise, pids))
            sleeps_before = count_sleeps(pids)
            if ready:
                print(file=load.stdin, flush=True)
            line, used = load.stdout.readline(), sum(map(processes.cpu_precise, pids)) - before
            sleeps = count_sleeps(pids) - sleeps_before
        finally:
            deadline.cancel()
            load.kill()
    if not line:
        raise Unavailable(f"{side.name}: {workload.label}: the load client failed")
    result = json.loads(line)
    count = result["count"]
    return Rate(
        per_s=count / result["seconds"],
        median_ms=result["median_seconds"] * 1e3,
        server_us=used / count * 1e6,
        sleeps=sleeps / count,
        reopened=result["reopened"],
    )


def rates(side: Side, name: str) -> list[Figure]:
    """All workloads on a server without pods, as the column of this name."""
    measured = {workload: run(side, workload) for workload in WORKLOADS}
    rows = [(each.label, f"{each.unit}s/s", rate.per_s) for each, rate in measured.items()]
    rows += [(f"{each.label}: server CPU", f"us/{each.unit}", rate.server_us) for each, rate in measured.items()]
    rows.append(("watches that the server closed", "", sum(rate.reopened for rate in measured.values())))
    return column(name, rows)


def measure(directory: Path) -> list[Figure]:
    kload()
    figures = []
    for make in (Peer, Knarr):
        starts = []
        for number in range(STARTS):
            with make(directory / f"{make.name}-{number}").running() as side:
                starts.append((side.ready_s, side.working_s))
                if number < STARTS - 1:
                    continue
                ready, working = map(processes.median, zip(*starts, strict=True))
                rows = [("start until /readyz", "s", ready), ("start until pods can be created", "s", working)]
                kinds = side.kinds()
                figures += column(side.name, rows) + rates(side, side.name)
                size = processes.resident_bytes(side.serving()) / processes.MB
                rows = [("memory of server and store afterwards", "MB", size), ("kinds served", "", kinds)]
                figures += column(side.name, rows)
    with etcd(directory / "etcd") as store, Knarr(directory / "on-etcd", store.flags).running() as side:
        # Only the rates: this side's CPU time would lack that of etcd.
        return figures + [figure for figure in rates(side, ON_ETCD) if figure.unit.endswith("/s")]
