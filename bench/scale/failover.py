"""Faults of three masters under the scenario `workloads`. Each phase ends once the cluster has settled.

`measure` changes the workloads, restarts each master in turn as for an upgrade, and then loses the leader's host.
`measure_costs` loses a follower of a quiet cluster, which shows the cost of a node's move without other work.
"""

import asyncio
import math
import os
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path

from knarr.load.scenario import Change
from knarr.load.slo import POD_START, SERVICE_AGE

from bench.scale import usage
from bench.scale.cluster import LoadedCluster, Setup, loaded_cluster, say, wait_for_controllers, wait_until
from bench.scale.hosts import Master
from bench.scale.runs import Row
from bench.scale.writer import CHECK_SECONDS, Writer, list_items
from tests.support import processes

CHURN = Change(rate=10, duration=3600)  # It is cancelled after the last fault.
CALM_SECONDS = 10  # The levels must hold for this long before the next fault, and after the last.
BASELINE_SECONDS = 10
SETTLING_SECONDS_MAX = 240
RETURNED_SHARE_MIN = 0.9  # of the nodes that a master had before its restart


def measure(directory: Path, setup: Setup, has_restarts: bool) -> list[Row]:
    return asyncio.run(_measure(directory, setup, lambda cluster: _cause_faults(cluster, has_restarts)))


def measure_costs(directory: Path, setup: Setup) -> list[Row]:
    return asyncio.run(_measure(directory, setup, _lose_follower))


async def _measure(directory: Path, setup: Setup, faults: Callable[[LoadedCluster], Awaitable[list[Row]]]) -> list[Row]:
    async with loaded_cluster(directory, setup) as cluster:
        await _wait_for_standbys(cluster)
        since = datetime.now(UTC)
        rows: list[Row] = [
            ("pods", "", cluster.steps.observer.pods.there),
            ("shared their connections", "nodes", cluster.nodes.budget.sharing_nodes),
            *await usage.measure(cluster),
        ]
        say(f"before the faults: {rows}")  # in case they end the run
        rows += await faults(cluster)
        say(f"after the faults: {rows}")
        say(f"failed requests: {dict(cluster.steps.recorder.errors)}; {cluster.steps.board.last_error()}")
        harness = processes.resident_bytes([os.getpid(), *(child.pid for child in cluster.nodes.children)])
        say(f"the harness has {harness >> 20} MiB")
        return [*rows, ("were NotReady at any time", "nodes", await asyncio.to_thread(_were_not_ready, cluster, since))]


def _were_not_ready(cluster: LoadedCluster, since: datetime) -> int:
    """The hollow nodes that are not Ready, or whose condition has changed after this time."""
    with cluster.connect(CHECK_SECONDS) as connection:
        nodes = list_items(connection, "/api/v1/nodes", labelSelector="knarr.dev/load")
        ready = (each for node in nodes for each in node["status"]["conditions"] if each["type"] == "Ready")
        return sum(
            each["status"] != "True" or datetime.fromisoformat(each["lastTransitionTime"]) > since for each in ready
        )


async def _wait_for_standbys(cluster: LoadedCluster) -> None:
    await wait_until("all nodes have a standby", lambda: not cluster.nodes.without_standby, SETTLING_SECONDS_MAX)


async def _wait_for_calm(cluster: LoadedCluster) -> None:
    """Wait until the levels have held for a while, and nothing is overdue."""
    steps, began = cluster.steps, time.monotonic()

    def is_calm() -> bool:
        now = time.monotonic()
        if now < began + CALM_SECONDS or cluster.levels.misses(now - CALM_SECONDS):
            return False
        has_late_services = steps.service_age is not None and steps.service_age.oldest > steps.service_age.limit
        return not has_late_services and not steps.starts.count_waiting(now - CALM_SECONDS)

    if not await wait_until("the service levels hold", is_calm, SETTLING_SECONDS_MAX, interval=1):
        overdue = steps.starts.count_waiting(time.monotonic() - CALM_SECONDS)
        say(f"{overdue} pods are overdue; seconds with misses: {cluster.levels.misses(began)}")


async def _restart(cluster: LoadedCluster, master: Master) -> float:
    """Returns the seconds that the commands took."""
    began, least = time.monotonic(), RETURNED_SHARE_MIN * cluster.nodes_at(master)
    cluster.balancer.masters = [each for each in cluster.masters if each != master]
    await asyncio.to_thread(master.knarr, "down")
    say(f"{master.name} is down")
    await asyncio.to_thread(master.knarr, "up", "--detach", "--config=/dev/null")
    say(f"{master.name} is up")
    seconds = time.monotonic() - began
    await wait_until("it has nodes again", lambda: cluster.nodes_at(master) >= least, SETTLING_SECONDS_MAX)
    say(f"nodes at the masters: {dict(cluster.nodes.nodes_by_server)}")
    await _wait_for_standbys(cluster)
    await wait_for_controllers([master], SETTLING_SECONDS_MAX)
    await _wait_for_calm(cluster)
    return seconds


async def _lose(cluster: LoadedCluster, master: Master) -> tuple[float, list[Row]]:
    """Returns when the host was lost. The CPU time is what the other servers need beyond their regular work."""
    cluster.masters.remove(master)
    cluster.balancer.masters = cluster.masters
    cluster.balancer.disconnect_from(master)
    cores_before = await usage.cores(cluster, BASELINE_SECONDS, "server")
    moving, used = cluster.nodes_at(master), usage.cpu_seconds(cluster, "server")
    await asyncio.to_thread(master.lose)
    lost = time.monotonic()
    say(f"{master.name} is lost, with {moving} nodes")

    def have_moved() -> bool:
        by_server = cluster.nodes.nodes_by_server
        return by_server.total() == cluster.nodes.count and f"{master.address}:{master.port}" not in by_server

    await wait_until("all nodes have moved", have_moved, SETTLING_SECONDS_MAX)
    moved = time.monotonic() - lost, usage.cpu_seconds(cluster, "server") - used
    await _wait_for_standbys(cluster)
    settled = time.monotonic() - lost, usage.cpu_seconds(cluster, "server") - used
    regular_cores = (cores_before + await usage.cores(cluster, BASELINE_SECONDS, "server")) / 2

    def cost(seconds: float, cpu_seconds: float) -> float:
        return 1000 * (cpu_seconds - regular_cores * seconds) / max(1, moving)

    return lost, [
        ("host lost: moved", "nodes", moving),
        ("host lost: until all have moved", "s", moved[0]),
        ("host lost: CPU of the servers for each moved node", "ms", cost(*moved)),
        ("host lost: the same, until all nodes have a standby again", "ms", cost(*settled)),
    ]


async def _lose_follower(cluster: LoadedCluster) -> list[Row]:
    leader = await cluster.leader()
    return (await _lose(cluster, next(each for each in cluster.masters if each != leader)))[1]


async def _cause_faults(cluster: LoadedCluster, has_restarts: bool) -> list[Row]:
    writer, levels, times, restarts = Writer(cluster.connect), cluster.levels, [], []
    churn = asyncio.create_task(cluster.steps.run_step(CHURN))
    with writer.running():
        await _wait_for_calm(cluster)
        say(f"under churn, the masters use {await usage.cores(cluster, 3, *usage.ROLES):.2f} cores")
        for master in cluster.masters if has_restarts else ():
            times.append(time.monotonic())
            restarts.append(await _restart(cluster, master))
        times.append(time.monotonic())
        lost, moves = await _lose(cluster, await cluster.leader())
        await _wait_for_calm(cluster)
        ended = time.monotonic()
    churn.cancel()
    with suppress(asyncio.CancelledError):
        await churn  # Raises its error, if it has ended early.
    await cluster.steps.settle()
    cluster.steps.stop()  # What is still missing counts as failed.
    periods = list(pairwise(times))
    say(f"seconds with misses in the restarts: {[levels.misses(*each) for each in periods]}")
    say(f"seconds with misses after the loss: {levels.misses(lost, ended)}")
    rows: list[Row] = []
    if restarts:
        missed = sum(len(set().union(*levels.misses(*each).values())) for each in periods)
        rows += [
            ("each master restarted: longest `knarr down` and `knarr up`", "s", max(restarts)),
            ("each master restarted: longest pause of writes", "s", writer.longest_pause(times[0], times[-1]).seconds),
            ("each master restarted: the service levels were missed for", "s", missed),
        ]
    pause = writer.longest_pause(lost, ended)
    slowest = ("slowest start of a pod", POD_START), ("highest age of Services", SERVICE_AGE)
    return [
        *rows,
        ("host lost: until the service levels hold for good", "s", levels.last_miss(lost, ended)),
        ("host lost: longest pause of writes", "s", pause.seconds),
        ("host lost: that pause began after", "s", pause.began),
        *(
            (f"host lost: {what}", "s", seconds)
            for what, call in slowest
            if math.isfinite(seconds := levels.slowest(call, lost))
        ),
        *moves,
        ("pods that never started", "", cluster.steps.starts.counts["failed"]),
        ("acknowledged, and then lost", "writes", await asyncio.to_thread(writer.count_lost)),
    ]
