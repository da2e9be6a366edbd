"""Faults and healthy states of whole hosts. Each gets a cluster of its own."""

import time
from pathlib import Path

from tests.manual.faults.applications import await_rollout, publish_web, serves, start_web
from tests.manual.faults.site import Host, check
from tests.manual.faults.trial import Trial

TWO_MASTERS_SECONDS = 120  # On the way to three masters, a cluster has two.
REBOOT_SECONDS = 90


def _three_masters(trial: Trial, second_clock: Path | None = None) -> list[Host]:
    """The first one leads, and the last one is asked for the verdict."""
    masters = [trial.site.add_host(runtime="hollow", clock=clock) for clock in (None, second_clock, None)]
    trial.site.observe(masters[-1])
    trial.begin()
    return masters


def _accepts_writes(master: Host) -> bool:
    return (
        master.kubectl("annotate", "--overwrite", "--request-timeout=10s", "ns/default", f"at={time.time()}").code == 0
    )


def clock_of_a_master_is_ahead(trial: Trial) -> None:
    first, shifted, _ = _three_masters(trial, trial.site.own_clock())

    def its_token_works_elsewhere() -> bool:
        token = shifted.ok("create", "token", "default").strip()  # It fails while a jump restarts the roles.
        headers = {"Authorization": f"Bearer {token}"}
        return first.http("GET", "/api", user=None, headers=headers)[0] == 200

    assert its_token_works_elsewhere()
    shifted.shift_clock(3 * 3600)
    trial.expect_fault("ClockDiffers", "Node", shifted.node, harm=lambda: not its_token_works_elsewhere())
    shifted.shift_clock(0)
    trial.expect_end(its_token_works_elsewhere)


def node_with_the_only_replica_is_down(trial: Trial) -> None:
    master = trial.site.add_host()
    node = trial.site.add_host(master=False)
    publish_web(master, node)
    trial.site.observe(master)
    trial.begin()
    node.crash()
    check(*node.prefix, "ip", "link", "set", "eth0", "down")
    trial.expect_fault("NodeNotReady", "Node", node.node, harm=lambda: not serves(master))
    check(*node.prefix, "ip", "link", "set", "eth0", "up")
    check(*node.prefix, "ip", "route", "add", "default", "via", trial.site.gateway)
    node.start()
    trial.expect_end(lambda: serves(master))


def one_of_three_masters_is_down(trial: Trial) -> None:
    leader, _, _ = _three_masters(trial)
    leader.crash()
    trial.expect_fault("MasterDown", "Node", leader.node, harm=lambda: not _accepts_writes(leader))
    leader.start()
    trial.expect_end(lambda: _accepts_writes(leader))


def only_two_masters(trial: Trial) -> None:
    first = trial.site.add_host(runtime="hollow")
    trial.site.observe(first)
    trial.begin()
    trial.site.add_host(runtime="hollow")
    trial.expect_fault("TooFewMasters", "Cluster", counts_after=TWO_MASTERS_SECONDS)
    trial.site.add_host(runtime="hollow")
    trial.expect_end()


def majority_is_lost(trial: Trial) -> None:
    *lost, survivor = _three_masters(trial)
    for master in lost:
        master.crash()
    trial.expect_fault("NoMajority", "Cluster", harm=lambda: not _accepts_writes(survivor))
    for master in lost:
        master.start()
    trial.expect_end(lambda: _accepts_writes(survivor))


def master_restarts_as_planned(trial: Trial) -> None:
    leader, _, _ = _three_masters(trial)
    leader.succeeds("down")
    trial.pause(REBOOT_SECONDS)
    leader.start()
    trial.expect_silence()


def node_is_cordoned(trial: Trial) -> None:
    master = trial.site.add_host(runtime="hollow")
    trial.site.observe(master)
    trial.begin()
    master.ok("cordon", master.node)
    trial.expect_silence()


def node_is_drained(trial: Trial) -> None:
    first = trial.site.add_host()
    start_web(first)
    trial.site.add_host(master=False)
    trial.site.observe(first)
    trial.begin()
    first.ok("drain", first.node)
    await_rollout(first)
    trial.expect_silence()
