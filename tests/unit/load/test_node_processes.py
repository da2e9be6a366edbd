"""Goal: nodes have their own connections although one process may not open enough files, and a run does not pass
without all of its processes. Method: `knarr load` gets a low limit of open files, and the server keeps a high one."""

import json
import os
import signal
from pathlib import Path

import pytest
from knarr import Cluster
from knarr.load.host import agent_budget, connection_budget

from tests.support.polling import eventually
from tests.unit.load.command import left, loading, pod

NODES = 60
FEW_FILES = ["prlimit", "--nofile=160"]  # enough for 24 nodes
CONFIG_MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}
WORKING = """
import asyncio, pathlib
nodes, watches, renewal, pod_start, rate = {nodes}, 1, 1, 0.01, 500
async def steps(load):
    await load.step("create", object={item}, count=2 * nodes)
    await load.step("wait", of="a")
    await load.step("pause", duration=2)
    while not pathlib.Path({file!r}).exists():
        await asyncio.sleep(0.05)
    await load.step("fail", nodes=nodes - 1, duration=0.1)
"""
WAITING = """
import asyncio, pathlib
nodes, watches = {nodes}, 1
async def steps(load):
    await load.step("pause", duration=0.1)
    while not pathlib.Path({file!r}).exists():
        await asyncio.sleep(0.05)
    await load.step("create", object={item}, count=10, rate=5)
"""


@pytest.fixture
def cluster():
    with Cluster() as started:
        yield started


@pytest.fixture
def waiting(cluster, tmp_path):
    """A run that goes on when the file `go` exists, and its children."""
    file = tmp_path / "waiting.py"
    file.write_text(WAITING.format(nodes=NODES, file=str(tmp_path / "go"), item=CONFIG_MAP))
    with loading(cluster, file, "-o", "json", until="pause: 1 in", wrapper=FEW_FILES) as run:
        children = [int(pid) for pid in Path(f"/proc/{run.pid}/task/{run.pid}/children").read_text().split()]
        assert len(children) == 2
        yield run, children


def count_sockets(pid):
    return sum(os.readlink(each).startswith("socket:") for each in Path(f"/proc/{pid}/fd").iterdir())


def has_ended(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except FileNotFoundError, ProcessLookupError:
        return True


@pytest.mark.parametrize(
    ("nodes", "servers", "server_files", "connections", "processes", "sharing"),
    [
        (5_000, 3, None, 10_000, 1, 0),
        (10_000, 3, None, 20_000, 2, 0),
        (10_000, 1, None, 14_904, 1, 5_096),
        (10_000, 1, 1_000_000, 20_000, 2, 0),
        (20_000, 3, None, 29_808, 2, 10_192),
        (50_000, 3, 1_000_000, 45_000, 4, 50_000),
    ],
)
def test_the_remaining_servers_must_hold_all_connections(
    nodes, servers, server_files, connections, processes, sharing, monkeypatch, tmp_path
):
    (ports := tmp_path / "ports").write_text("10000\t59999\n")
    monkeypatch.setattr("knarr.load.host.PORT_RANGE", ports)
    monkeypatch.setattr("resource.getrlimit", lambda _: (1024, 20_000))
    monkeypatch.setattr("resource.setrlimit", lambda _, limits: None)
    budget = connection_budget(nodes, 10, 0, per_node=2, servers=servers, server_files=server_files)
    assert (budget.connections, budget.processes, budget.sharing_nodes) == (connections, processes, sharing)


@pytest.mark.parametrize(
    ("nodes", "has_feed", "sharing"),
    [(9_800, True, 0), (20_000, True, 5_436), (100_000, True, 90_770), (20_000, False, 10_192)],
)
def test_agents_beyond_the_limit_share_in_groups(nodes, has_feed, sharing, monkeypatch, tmp_path):
    (ports := tmp_path / "ports").write_text("10000\t59999\n")
    monkeypatch.setattr("knarr.load.host.PORT_RANGE", ports)
    monkeypatch.setattr("resource.getrlimit", lambda _: (1024, 20_000))
    monkeypatch.setattr("resource.setrlimit", lambda _, limits: None)
    budget = agent_budget(nodes, has_feed, 0, servers=3, server_files=None)
    assert budget.sharing_nodes == sharing
    assert nodes - sharing + sharing / budget.group_size <= budget.sets


def test_nodes_of_all_processes_run_pods_and_fail(cluster, tmp_path):
    file = tmp_path / "working.py"
    file.write_text(WORKING.format(nodes=NODES, file=str(tmp_path / "go"), item=pod("a")))
    with loading(cluster, file, "-o", "json", until="pause: 1 in", wrapper=FEW_FILES) as run:
        pods = cluster.client.list("pods", namespace="*")
        (tmp_path / "go").touch()
        result = json.loads(run.communicate()[0])
    assert len({each.status.podIP for each in pods}) == 2 * NODES
    assert len({each.spec.nodeName for each in pods}) > NODES * 2 // 3
    assert (result["ready"], result["connections"], result["sharing_nodes"]) == (NODES, NODES, 0)
    assert result["faults"][0]["nodes"] == NODES - 1
    assert sum(each["process"].startswith("this harness") for each in result["processes"]) == 3
    [renewals] = [each for each in result["calls"] if each["resource"] == "leases"]
    assert renewals["count"] > NODES * result["seconds"] / 2, "more than half of the nodes' renewals are counted"
    assert left(cluster) == []


def test_a_killed_run_leaves_no_process(waiting):
    run, children = waiting
    assert all(count_sockets(pid) >= NODES // 3 for pid in children)
    run.kill()
    eventually(lambda: all(map(has_ended, children)))


def test_a_run_stops_if_one_of_its_processes_ends(waiting, cluster):
    run, children = waiting
    os.kill(children[0], signal.SIGKILL)
    output, errors = run.communicate()
    assert run.returncode == 1 and json.loads(output)["verdict"] == "inconclusive"
    assert f"the process {children[0]}, which simulates some of the nodes, has ended" in errors
    assert left(cluster) == []


def test_a_frozen_process_is_a_gap(waiting, tmp_path):
    run, children = waiting
    os.kill(children[0], signal.SIGSTOP)
    (tmp_path / "go").touch()
    try:
        result = json.loads(run.stdout.readline())
    finally:
        os.kill(children[0], signal.SIGCONT)
    assert any(gap.startswith("the harness got no CPU time") for gap in result["gaps"]), result["gaps"]
