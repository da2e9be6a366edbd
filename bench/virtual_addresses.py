"""How long clients of virtual addresses fail when the holder is lost. Needs root.

In each round, one master holds all addresses, leads the Raft group and runs a pod of the Services. ROUNDS=N: another
number of rounds for each fault. The table has the worst.
"""

import os
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path

from bench.harness.results import Figure, Unavailable
from tests.support.clusters import eventually, run
from tests.support.hosts import HostCluster
from tests.support.sides import local_images
from tests.support.virtual_addresses import Site, cut_off, frozen, site

ROUNDS, WATCH_SECONDS, PAUSE_SECONDS, REQUEST_SECONDS, SETTLE_SECONDS = 1, 9.0, 0.05, 0.25, 3.0
TARGETS = {"API": (200, 6443), "Service": (201, 80), "Service, Local": (202, 80)}
DROP_IP = """table ip fault {
    chain in { type filter hook prerouting priority raw; iifname eth0 drop; }
    chain out { type filter hook postrouting priority raw; oifname eth0 drop; }
}"""

Fault = Callable[[HostCluster], AbstractContextManager[None]]


@contextmanager
def dead(host: HostCluster) -> Iterator[None]:
    with cut_off(host), frozen(host):
        yield


@contextmanager
def filtered(host: HostCluster) -> Iterator[None]:
    assert run(*host.prefix, "nft", "-f", "-", stdin=DROP_IP).code == 0
    try:
        yield
    finally:
        run(*host.prefix, "nft", "delete table ip fault")


@contextmanager
def stopped(host: HostCluster) -> Iterator[None]:
    assert host.down().code == 0
    yield
    assert host.up().code == 0


FAULTS: dict[str, Fault] = {
    "dies": dead,
    "is cut off": cut_off,
    "answers only ARP": filtered,
    "has frozen processes": frozen,
    "runs `knarr down`": stopped,
}


def failing_seconds(works: Callable[[], object]) -> float:
    """The time from the start of the first failure to the end of the last."""
    end, failures = time.monotonic() + WATCH_SECONDS, []
    while (began := time.monotonic()) < end:
        if not works():
            failures += [began, time.monotonic()]
        time.sleep(PAUSE_SECONDS)
    return failures[-1] - failures[0] if failures else 0.0


def leads(host: HostCluster) -> bool:
    return bool(host.http("GET", "/knarr/v1/members")[1]["standing"]["leads"])


def prepare_victim(web: Site) -> HostCluster:
    """Disturb the other masters until one has the lead and all addresses."""
    while True:
        eventually(lambda: {web.fetch(201) for _ in range(10)} == {each.node for each in web.masters})
        time.sleep(SETTLE_SECONDS)
        victim = eventually(lambda: web.holders(201))[0]
        others = [each for at, _ in TARGETS.values() for each in web.holders(at) if each is not victim]
        if others:
            with frozen(others[0]):
                time.sleep(2 * SETTLE_SECONDS)
        elif leads(victim):
            return victim
        else:
            with frozen(eventually(lambda: list(filter(leads, web.masters)))[0], ("server",)):
                time.sleep(SETTLE_SECONDS)


def one_round(web: Site, fault: Fault) -> dict[str, float]:
    victim = prepare_victim(web)
    with ThreadPoolExecutor(len(TARGETS) + 1) as threads:
        watched = {
            name: threads.submit(failing_seconds, partial(web.fetch, *target, REQUEST_SECONDS))
            for name, target in TARGETS.items()
        }
        watched["on two hosts"] = threads.submit(
            failing_seconds, lambda: all(len(web.holders(at)) < 2 for at, _ in TARGETS.values())
        )
        with fault(victim):
            seconds = {name: each.result() for name, each in watched.items()}
    print(fault.__name__, {name: round(each, 2) for name, each in seconds.items()}, file=sys.stderr)
    return seconds


def measure(directory: Path) -> list[Figure]:
    if os.geteuid() != 0:
        raise Unavailable("network namespaces need root")
    figures = []
    with site(directory, local_images()) as web:
        for label, fault in FAULTS.items():
            rounds = [one_round(web, fault) for _ in range(int(os.environ.get("ROUNDS", ROUNDS)))]
            figures.append(
                Figure(f"the holder {label}", "s", {at: max(each[at] for each in rounds) for at in rounds[0]})
            )
    return figures
