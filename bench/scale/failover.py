"""Three masters under hollow nodes of the agent's profile. While pods come and go, the leader's server is killed, and
then each master is restarted in turn, as for an upgrade.

The scenario and a writer of this module reach the masters through a forwarder, as the clients on a host do.
"""

import json
import re
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from ipaddress import IPv4Address
from itertools import pairwise
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from knarr import _core
from knarr.client.pages import read_items
from knarr.load.host import PORT_RANGE

from bench.masters import COMMAND, Group, Host, three
from bench.scale import usage
from bench.scale.churning import CALM_SECONDS
from bench.scale.runs import Row, load
from tests.support.etcds import etcd
from tests.support.http2 import Connection
from tests.support.programs import ROOT

SCENARIO = Path(__file__).with_name("churning.py")
FLAGS = ("--cluster-cidr", "100.64.0.0/10", "--node-cidr-mask-size", "26")
SOURCE_PORTS = "10000 60999"  # above the masters' ports. The default range would limit the nodes' connections.
# Some virtual machines evict idle pages although memory is free. etcd then stalls when it reads or compacts old keys.
ETCD_FLAGS = ("--memory-mlock",)
# The last node returns to a master 90 s after that serves again. Before a restart, the hand-over takes up to a minute.
KILL_SECONDS, RESTART_SECONDS = 105, 155
PODS_LOADED_PER_SECOND = 4_000  # by a master and its controllers that start on the busy cores
SETTLING_SECONDS, MEASURED_SECONDS = 20, 30  # the two parts of the quiet time
WRITE_SECONDS = 0.05
CHECK_SECONDS = 120  # for a page of the last checks, if the masters have not recovered
PROBE = "/api/v1/namespaces/default/configmaps"


class Writer:
    """Writes 20 times a second, and records when each successful write began and ended."""

    def __init__(self, connect: Callable[..., Connection]) -> None:
        self.writes: list[tuple[float, float]] = []
        self._names: set[str] = set()
        self._connect = connect
        self._ended = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        thread = threading.Thread(target=self._run)
        thread.start()
        try:
            yield
        finally:
            self._ended.set()
            thread.join()

    def _run(self) -> None:
        body = json.dumps({"metadata": {"generateName": "probe-"}}).encode()
        while not self._ended.wait(WRITE_SECONDS):
            with suppress(OSError), self._connect() as connection:  # the pause in `writes` shows the failure
                while not self._ended.is_set():
                    began = time.monotonic()
                    status, created = connection.request("POST", PROBE, body)[:2]
                    if status == 201:
                        self.writes.append((began, time.monotonic()))
                        self._names.add(json.loads(created)["metadata"]["name"])
                    time.sleep(WRITE_SECONDS)

    def count_lost(self) -> int:
        """The acknowledged writes that the cluster no longer has."""
        with self._connect(timeout=CHECK_SECONDS) as connection:
            return len(self._names - {each["metadata"]["name"] for each in list_items(connection, PROBE)})

    def longest_pause(self, since: float, until: float) -> float:
        ends = [since, *(ended for _, ended in self.writes if since < ended < until), until]
        return max(later - earlier for earlier, later in pairwise(ends))


def connections(host: Host) -> int:
    """The established TCP connections of a master's API. Source: proc(5)."""
    local = f"{int.from_bytes(IPv4Address(host.address).packed, sys.byteorder):08X}:{host.port:04X}"
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines())
    return sum(row[1] == local and row[3] == "01" for row in rows)


def list_items(connection: Connection, path: str, **query: str) -> Iterable[Any]:
    def get(page: dict[str, str]) -> Any:
        return json.loads(connection.request("GET", f"{path}?{urlencode(page)}")[1])

    return read_items(get, query)


def were_not_ready(connect: Callable[..., Connection], since: str) -> int:
    """The hollow nodes that are not Ready, or whose condition has changed after this time."""
    with connect(timeout=CHECK_SECONDS) as connection:
        nodes = list_items(connection, "/api/v1/nodes", labelSelector="knarr.dev/load")
        ready = (each for node in nodes for each in node["status"]["conditions"] if each["type"] == "Ready")
        return sum(each["status"] != "True" or each["lastTransitionTime"] > since for each in ready)


def last_miss(result: dict[str, Any], since: float, until: float) -> float:
    """Seconds from `since` to the end of the last second in which requests missed their service level. The times are
    those of the result."""
    missed = [
        at + 1 - since
        for call in result["calls"]
        for at, _, p99 in call["seconds"]
        if call["limit_ms"] and since - 1 < at < until - 1 and (p99 is None or p99 > call["limit_ms"])
    ]
    return max(missed, default=0.0)


def plan_faults(pods: int, restarts: int) -> list[float]:
    """The seconds from the start of the churn until each restart, and until the end of the last recovery."""
    loading = pods / PODS_LOADED_PER_SECOND
    first = CALM_SECONDS + KILL_SECONDS + loading
    return [first + number * (RESTART_SECONDS + loading) for number in range(restarts + 1)]


def restart(host: Host) -> float:
    """Returns the seconds that it took."""
    began = time.monotonic()
    host.knarr("down")
    stopped = time.monotonic()
    host.knarr("up", "--detach", "--config=/dev/null")
    print(f"{host.name}: down in {stopped - began:.0f} s, up in {time.monotonic() - stopped:.0f} s", file=sys.stderr)
    return time.monotonic() - began


def wait_for_step(file: Path, run: Future[dict[str, Any]]) -> float:
    """Returns when the step began."""
    while not file.exists():
        if run.done():
            run.result()  # raises the reason, if it has one
            raise SystemExit(f"error: the run ended before the step {file.name}")
        time.sleep(0.2)
    return float(file.read_text())


def sleep_until(moment: float) -> None:
    time.sleep(max(0.0, moment - time.monotonic()))


def measure(
    directory: Path,
    nodes: int,
    pods: int,
    *,
    on_etcd: bool = False,
    has_history: bool = True,
    command: str = COMMAND,
    has_restarts: bool = True,
) -> list[Row]:
    """pods: on each node. command: the masters' `knarr`. has_restarts: otherwise the kill is the only fault."""
    with ExitStack() as stack:
        stack.callback(PORT_RANGE.write_text, PORT_RANGE.read_text())
        PORT_RANGE.write_text(SOURCE_PORTS)
        members = [(f"127.80.1.{number}", ()) for number in (1, 2, 3)]
        store = stack.enter_context(etcd(directory / "etcd", members, ETCD_FLAGS)).flags if on_etcd else ()
        disabled = () if has_history else ("--disable", "history")
        group = stack.enter_context(three(directory, (*FLAGS, *store, *disabled), command))
        group.leader()
        first = group.masters[0]
        forwarder = _core.Forwarder((first.data_dir / "pki" / "ca.crt").read_bytes())
        forwarder.set_masters([f"{host.address}:{host.port}" for host in group.masters])
        port, kubeconfig = forwarder.serve("127.0.0.1", 0), directory / "kubeconfig"
        admin = (first.data_dir / "admin.conf").read_text()
        kubeconfig.write_text(re.sub(r"server: \S+", f"server: https://127.0.0.1:{port}", admin))
        restarted = group.masters if has_restarts else []
        due = plan_faults(nodes * pods, len(restarted))
        environment = {
            "SCALE_NODES": str(nodes),
            "SCALE_PODS": str(pods),
            "SCALE_NOTES": str(directory),
            "SCALE_SECONDS": str(due[-1] + CALM_SECONDS),
            "PYTHONPATH": str(ROOT),
        }
        pool = ThreadPoolExecutor(1)
        stack.callback(pool.shutdown, wait=False)  # after an error, the run ends with its cluster
        run = pool.submit(load, kubeconfig, [str(SCENARIO)], environment)
        sleep_until(wait_for_step(directory / "quiet", run) + SETTLING_SECONDS)
        used = usage.measure(group, MEASURED_SECONDS, on_etcd)
        print(f"before the faults: {used}", file=sys.stderr)  # in case they end the run
        (directory / "quiet").unlink()
        began = wait_for_step(directory / "churn", run)
        connect = partial(Connection, "127.0.0.1", port, first.data_dir / "pki")
        rows = cause_faults(group, restarted, connect, began, due, run)
        sharing = ("shared their connections", "nodes", run.result()["sharing_nodes"])
        return [("pods", "", nodes * pods), sharing, *used, *rows]


def cause_faults(
    group: Group,
    restarted: list[Host],
    connect: Callable[..., Connection],
    began: float,
    due: list[float],
    run: Future[dict[str, Any]],
) -> list[Row]:
    """The scenario kills the leader. began: when its churn began. due: see `plan_faults`."""
    since, writer, times = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"), Writer(connect), []
    restarts = []
    with writer.running():
        for host, seconds in zip(restarted, due[:-1], strict=True):
            sleep_until(began + seconds)
            times.append(time.monotonic())
            restarts.append(restart(host))
        sleep_until(began + due[-1])
        times.append(time.monotonic())
    counts, not_ready = [connections(host) for host in group.masters], were_not_ready(connect, since)
    lost = writer.count_lost()
    print(f"after the faults: {not_ready} nodes were NotReady, {lost} writes are lost", file=sys.stderr)
    result = run.result()
    offset = next(step["at"] for step in result["steps"] if step["step"].startswith("churn")) - began
    [kill] = result["faults"]
    times.insert(0, kill["at"] - offset)
    pauses = [writer.longest_pause(*period) for period in pairwise(times)]
    misses = [last_miss(result, start + offset, end + offset) for start, end in pairwise(times)]
    print(f"for each fault: pauses {pauses}, misses {misses}; failed requests: {result['errors']}", file=sys.stderr)
    rows: list[Row] = [
        ("leader killed: longest pause of writes", "s", pauses[0]),
        ("leader killed: until the service levels hold for good", "s", misses[0]),
    ]
    if restarted:
        rows += [
            ("each master restarted: longest `knarr down` and `knarr up`", "s", max(restarts)),
            ("each master restarted: longest pause of writes", "s", max(pauses[1:])),
            ("each master restarted: until the service levels hold for good", "s", max(misses[1:])),
        ]
    return [
        *rows,
        ("were NotReady at any time", "nodes", not_ready),
        ("acknowledged, and then lost", "writes", lost),
        ("connections at the end: the master with the fewest", "%", 100 * min(counts) / sum(counts)),
        ("connections at the end: the master with the most", "%", 100 * max(counts) / sum(counts)),
    ]
