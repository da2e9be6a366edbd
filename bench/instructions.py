"""Counts the instructions that the API server executes for each of the common requests, and compares them with
instructions.json. It fails if a count is more than 5 % higher.

The server runs under Valgrind's callgrind, which needs no hardware counters and leaves out the kernel. Requests are
sent one at a time, so that other load on the machine does not change how they are batched.
"""

import argparse
import json
import platform
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from tests.support import objects
from tests.support.http2 import Connection, Request
from tests.support.processes import exit_on_sigterm
from tests.support.servers import Composed

RECORDED = Path(__file__).with_suffix(".json")
TOLERANCE = 0.05
ROUNDS = 8
REQUESTS = 40  # Rounds are short, so that most miss the packing of history, which runs every few seconds.
GETS, LISTS, RENEWALS = 5, 10, 4  # of each object
WATCHERS, WATCHED_WRITES = 200, 10
CORE = f"/api/v1/namespaces/{objects.NAMESPACE}"

Work = Callable[[], int]
"""Sends the requests that are counted. Returns the number of requests, items or events."""


def send(client: Connection, requests: Sequence[Request]) -> int:
    outcome = client.many(requests, 1)
    assert not outcome.failed, outcome.first_error
    return len(requests)


def pod_paths() -> list[str]:
    return [f"{CORE}/pods/{objects.pod(number, 'r0')['metadata']['name']}" for number in range(REQUESTS)]


def create(client: Connection, turn: int) -> Work:
    """Their labels differ, so each takes the normal path."""
    return lambda: send(client, [objects.create_pod(number, f"r{turn}") for number in range(REQUESTS)])


def create_replica(client: Connection, turn: int) -> Work:
    """The first two of each second take the normal path."""
    replica = objects.pod(0)
    replica["metadata"] = {"generateName": f"replica{turn}-", "labels": {"app": "replica"}}
    return lambda: send(client, [objects.create(replica)] * REQUESTS)


def get(client: Connection, _turn: int) -> Work:
    return lambda: send(client, [Request("GET", path) for path in pod_paths()] * GETS)


def list_pods(client: Connection, _turn: int) -> Work:
    path = f"{CORE}/pods?resourceVersion=0"
    items = len(json.loads(client.request("GET", path)[1])["items"])
    return lambda: items * send(client, [Request("GET", path)] * LISTS)


def patch(client: Connection, turn: int) -> Work:
    body = json.dumps({"status": {"phase": "Running", "message": f"m{turn}"}}).encode()
    strategic = "application/strategic-merge-patch+json"
    return lambda: send(client, [Request("PATCH", f"{path}/status", body, strategic) for path in pod_paths()])


def renew(client: Connection, turn: int) -> Work:
    """As in `rates`, one update in four is a Lease's first, which cannot take the fast path."""

    def write(method: str, path: str, name: str, version: str) -> str:
        lease = objects.lease(name, objects.now())
        lease["metadata"]["resourceVersion"] = version
        code, body = client.request(method, path, json.dumps(lease, separators=(",", ":")).encode())
        assert code in (200, 201), body
        return str(json.loads(body)["metadata"]["resourceVersion"])

    def work() -> int:
        for name in names * RENEWALS:
            versions[name] = write("PUT", f"{objects.LEASES}/{name}", name, versions[name])
        return len(names) * RENEWALS

    names = [f"l{turn}-{number}" for number in range(REQUESTS // RENEWALS)]
    versions = {name: write("POST", objects.LEASES, name, "") for name in names}
    return work


def watch(client: Connection, turn: int) -> Work:
    events = 0

    def receive(data: bytes) -> None:
        nonlocal events
        events += data.count(b"\n")

    def write(number: int) -> None:
        metadata = {"name": f"w{turn}-{number}", "labels": {"run": str(turn)}}
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"key": "value"}}
        send(client, [Request("POST", f"{CORE}/configmaps", json.dumps(body).encode())])
        client.until(lambda: events >= (number + 1) * WATCHERS)

    def work() -> int:
        for number in range(WATCHED_WRITES):
            write(number)
        return events

    for _ in range(WATCHERS):
        client.watch(f"{CORE}/configmaps?watch=1&labelSelector=run%3D{turn}", receive)
    return work


# In this order, because the later ones use the pods of the first.
WORKLOADS = {
    "create a pod": create,
    "get a pod": get,
    "listed item": list_pods,
    "patch a pod's status": patch,
    "update a Lease": renew,
    "watch event": watch,
    "create a replica": create_replica,
}


def callgrind(directory: Path) -> list[str]:
    """The command that runs a server whose folder is in this directory."""
    return ["valgrind", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={directory}/callgrind"]


def control(server: Composed, *command: str) -> None:
    subprocess.run(["vgdb", f"--pid={server.pid}", "--max-invoke-ms=10", *command], check=True, capture_output=True)


def count(server: Composed, work: Work, profile: Path) -> int:
    """The instructions for each unit of the work. Saves callgrind's output as `profile`."""
    control(server, "zero")
    units = work()
    control(server, "dump")
    (dump,) = server.folder.parent.glob("callgrind.*")
    (total,) = re.findall(rb"^totals: (\d+)", dump.read_bytes(), re.MULTILINE)
    shutil.move(dump, profile)
    return int(total) // units


def measure(directory: Path, profiles: Path) -> dict[str, int]:
    """The lowest count of several rounds, because periodic work may fall into any. The first only fills caches."""
    counts = {}
    with Composed(directory / "server", wrapper=callgrind(directory)) as server:
        with server.connect() as client:
            objects.prepare_namespace(client)
        control(server, "instrumentation", "on")
        for label, prepare in WORKLOADS.items():
            rounds = []
            for turn in range(ROUNDS):
                with server.connect() as client:
                    send(client, [Request("GET", CORE)])  # completes the handshake
                    rounds.append(count(server, prepare(client, turn), profiles / f"{prepare.__name__}.out"))
            print(f"{label}: {', '.join(map(str, rounds))}", file=sys.stderr, flush=True)
            counts[label] = min(rounds[1:])
    return counts


def compare(counts: Mapping[str, int], recorded: Mapping[str, int]) -> int:
    """Print both. Returns the exit code."""
    print(f"{'':22}{'instructions':>14}{'recorded':>12}{'change':>9}")
    for label, found in counts.items():
        print(f"{label:22}{found:14,}{recorded[label]:12,}{found / recorded[label] - 1:+9.1%}")
    higher = [label for label, found in counts.items() if found > recorded[label] * (1 + TOLERANCE)]
    if higher:
        print(f"error: more than {TOLERANCE:.0%} above the recorded count: {', '.join(higher)}", file=sys.stderr)
        print("hint: find the cause with --profiles, or accept the cost with --record", file=sys.stderr)
    return 1 if higher else 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="sh tests/manual.sh instructions", description=__doc__)
    parser.add_argument("--record", action="store_true", help="write the counts to bench/instructions.json")
    parser.add_argument("--profiles", type=Path, metavar="DIR", help="keep the profiles, for callgrind_annotate")
    options = parser.parse_args()
    recorded, machine = json.loads(RECORDED.read_bytes()), platform.machine()
    if machine not in recorded and not options.record:
        parser.error(f"no counts are recorded for {machine}; run with --record first")
    exit_on_sigterm()
    with tempfile.TemporaryDirectory(prefix="knarr-instructions-") as directory:
        profiles = options.profiles or Path(directory)
        profiles.mkdir(parents=True, exist_ok=True)
        counts = measure(Path(directory), profiles)
    if options.record:
        recorded[machine] = counts
        RECORDED.write_text(json.dumps(recorded, indent=2) + "\n")
    return compare(counts, recorded[machine])


if __name__ == "__main__":
    sys.exit(main())
