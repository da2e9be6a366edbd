"""The latency of /livez, Lease updates and gets, while another user sends the most expensive requests.

usage: python -m bench.limits.isolation [--peer] [--seconds N] [PART_OF_A_NAME]

The heavy user may do everything in one namespace, and sends each workload on many connections from its own process.
Each probe is due every 10 ms, and its latency counts from that time, so that a stall delays all probes within it.
Prints a line for each workload, and last all of them as JSON. Exits with 1 if a p99 reaches 100 ms or a probe fails.
"""

import argparse
import contextlib
import http.client
import json
import multiprocessing
import os
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path

from bench.limits import shapes
from bench.limits.api import Request, Session, User, encode, post
from bench.limits.shapes import MAPS, MERGE, NAMESPACE, PROTOBUF, SHAPES
from tests.support.peer import Peer
from tests.support.processes import exit_on_sigterm
from tests.support.sides import Knarr, Side

CONNECTIONS = 32
SECONDS = 5
INTERVAL_SECONDS = 0.01
P99_MS_MAX = 100
PROBES = ("livez", "lease", "get")
LEASES = "/apis/coordination.k8s.io/v1/namespaces/other/leases"


def stored_writes(name: str) -> list[Request]:
    """The server fills in the name, so each request stores another megabyte."""
    return [Request("POST", MAPS, encode({"metadata": {"generateName": name}, "data": {"a": "x" * 1_000_000}}))]


def large_objects(name: str) -> list[Request]:
    return [shapes.config_map(f"{name}-{number}", 40_000, {"labels": {name: ""}}) for number in range(10)]


def small_patch(name: str) -> list[Request]:
    return [shapes.config_map(name, 40_000), shapes.patch(f"{MAPS}/{name}", MERGE, {"data": {"b": ""}})]


def list_as_yaml(name: str) -> list[Request]:
    return [*large_objects(name), Request("GET", f"{MAPS}?labelSelector={name}", accept="application/yaml")]


def watch_as_protobuf(name: str) -> list[Request]:
    return [
        *large_objects(name),
        Request("GET", f"{MAPS}?labelSelector={name}&watch=1&timeoutSeconds=1", accept=PROTOBUF),
    ]


def sized(shape: str, items: int) -> Callable[[str], list[Request]]:
    return lambda name: SHAPES[shape](name, items)


WORKLOADS: dict[str, Callable[[str], list[Request]]] = {
    "CEL rules at their cost limit": shapes.expensive_rules,
    "10,000 invalid containers in 30 KB": sized("pod with many invalid containers", 10_000),
    "50,000 containers": sized("pod with many containers", 50_000),
    "role with 20,000 rules": sized("role with many rules", 20_000),
    "JSON patch with 10,000 operations": sized("json patch that deletes keys", 40_000),
    "apply of 40,000 keys": sized("apply that replaces keys", 40_000),
    "small patch of a large object": small_patch,
    "get of a large object as YAML": sized("get as yaml", 40_000),
    "5,000 selector terms, 40,000 labels": sized("selector against many labels", 40_000),
    "list of large objects as YAML": list_as_yaml,
    "watch of large objects as protobuf": watch_as_protobuf,
    "stored writes of 1 MB": stored_writes,
}


@dataclass(frozen=True)
class Outcome:
    """codes: of the heavy user's responses."""

    workload: str
    p99_ms: dict[str, float]
    failed_probes: int
    codes: dict[int, int]


def load(user: User, request: Request, until: float) -> Counter[int]:
    """Runs in the heavy user's process."""
    http.client._MAXHEADERS = 1_000  # type: ignore[attr-defined]  # each warning is a header

    def repeat(_: int) -> Counter[int]:
        codes: Counter[int] = Counter()
        with contextlib.closing(Session(user)) as session:
            while time.monotonic() < until:
                codes[session.send(request)[0]] += 1
        return codes

    with ThreadPoolExecutor(CONNECTIONS) as threads:
        return sum(threads.map(repeat, range(CONNECTIONS)), Counter())


def renewal(lease: bytes) -> Request:
    renewed = json.loads(lease)
    renewed["spec"]["renewTime"] = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    return Request("PUT", f"{LEASES}/probe", encode(renewed))


def probe(user: User, kind: str, begin: float, seconds: float) -> tuple[float, int]:
    """The p99 in milliseconds, and the number of failures."""
    latencies, failed = [], 0
    read = Request("GET", "/livez" if kind == "livez" else f"{LEASES}/probe")
    with contextlib.closing(Session(user)) as session:
        body = session.require(read)
        due, count = begin, int(seconds / INTERVAL_SECONDS)
        while len(latencies) < count:
            time.sleep(max(0, due - time.monotonic()))
            sent = time.monotonic()
            code, response = session.send(renewal(body) if kind == "lease" else read)
            body, failed = (response, failed) if code == 200 else (body, failed + 1)
            # One request stands for all probes that became due before it was sent.
            while due <= sent:
                latencies.append(time.monotonic() - due)
                due += INTERVAL_SECONDS
    return sorted(latencies)[len(latencies) * 99 // 100] * 1000, failed


def outcomes(side: Side, seconds: float, only: str = "") -> Iterator[Outcome]:
    admin = Session(User(side.address, side.port, side.pki))
    heavy, other = admin.tenant(NAMESPACE), admin.tenant("other")
    admin.require(post(LEASES, "probe", spec={"holderIdentity": "probe"}))
    chosen = {label: workload for label, workload in WORKLOADS.items() if only in label}
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process, ThreadPoolExecutor() as threads:
        process.submit(os.getpid).result()
        for number, label in enumerate(("no load", *chosen)):
            requests = chosen[label](f"w{number}") if label in chosen else []
            for step in requests[:-1]:
                admin.require(step)
            begin = time.monotonic() + 1
            codes = process.submit(load, heavy, requests[-1], begin + seconds) if requests else None
            probes = {kind: threads.submit(probe, other, kind, begin, seconds) for kind in PROBES}
            p99 = {kind: round(result.result()[0], 1) for kind, result in probes.items()}
            failed = sum(result.result()[1] for result in probes.values())
            yield Outcome(label, p99, failed, dict(codes.result()) if codes else {})
    admin.close()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--peer", action="store_true", help="measure kube-apiserver")
    parser.add_argument("--seconds", type=float, default=SECONDS, help="for each workload")
    parser.add_argument("only", nargs="?", default="")
    arguments = parser.parse_args()
    found = []
    exit_on_sigterm()
    with tempfile.TemporaryDirectory(prefix="knarr-isolation-") as directory:
        side = (Peer if arguments.peer else Knarr)(Path(directory) / "cluster")
        with side.running():
            for one in outcomes(side, arguments.seconds, arguments.only):
                found.append(one)
                latencies = "".join(f"{kind} {ms:7.1f} ms  " for kind, ms in one.p99_ms.items())
                print(f"{latencies}{one.failed_probes} failed  {one.workload} {one.codes}", flush=True)
    print(json.dumps([asdict(one) for one in found]))
    return int(any(one.failed_probes or max(one.p99_ms.values()) >= P99_MS_MAX for one in found))


if __name__ == "__main__":
    sys.exit(main())
