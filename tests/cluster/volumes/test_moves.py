"""Goal: a move takes every write to the other node, whichever process dies meanwhile, and a lost node's volume is
restored on another. Method: two hosts with real containers, and a pod that counts into its volumes."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.clusters import KNARR
from tests.support.host_clusters import two_hosts
from tests.support.hosts import HostCluster
from tests.support.local_volumes import (
    COUNTER,
    contents,
    directory_of,
    fill,
    listed,
    numbers,
    running_pod,
    start,
    stateful_set,
    volume_command,
    volume_error,
)
from tests.support.polling import DEADLINE_SECONDS, eventually

Hosts = tuple[HostCluster, HostCluster]
OTHER = {"node-1": "node-2", "node-2": "node-1"}


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[Hosts]:
    with two_hosts(tmp_path_factory.mktemp("hosts"), images) as both:
        yield both


def task_states(master: HostCluster, claim: str) -> list[dict]:
    code, found = master.http("GET", "/api/v1/namespaces/kube-system/configmaps?labelSelector=knarr.dev/volume-task")
    assert code == 200
    own = (each["data"] for each in found["items"] if claim in each["data"]["request"])
    states = [json.loads(data.get("state", "{}")) for data in own]
    return [state for state in states if state.get("phase") == "running"]


def begin_move(master: HostCluster, claim: str, node: str) -> subprocess.Popen[str]:
    """Start a move, and return when it waits for its pod to stop."""
    arguments = [*master.prefix, KNARR, "volume", "move", claim, "--to", node, "--data-dir", master.data_dir]
    interruptible = ["env", "--default-signal=INT"]  # A suite that runs in the background ignores SIGINT.
    command = subprocess.Popen(interruptible + arguments, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    eventually(lambda: any("to stop" in state["progress"] for state in task_states(master, claim)))
    return command


def start_lingering(master: HostCluster, namespace: str) -> tuple[str, Path]:
    """Start a pod that goes on counting after SIGTERM, until the test deletes the file `linger` from its volume.
    Returns its node, and that file."""
    linger = "trap 'while [ -e /data/linger ]; do usleep 50000; done; exit' TERM"
    manifest = json.loads(stateful_set("db", f"{linger}; ({COUNTER.format(a='/data/a', b='/data/b')}) & wait"))
    manifest["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = 600
    node = start(master, namespace, json.dumps(manifest))["spec"]["nodeName"]
    directory = directory_of(master, f"{namespace}/data-db-0")
    eventually((directory / "b").exists)
    (directory / "linger").touch()
    return node, directory / "linger"


def test_a_move_takes_all_volumes_of_a_pod_with_every_write(pair: Hosts) -> None:
    master, _ = pair
    pod = start(master, "move", stateful_set("db", COUNTER.format(a="/wal/a", b="/wal/b"), ("data", "wal")))
    fill(directory_of(master, "move/data-db-0"))
    before, node = contents(directory_of(master, "move/data-db-0")), OTHER[pod["spec"]["nodeName"]]
    assert "there is no node node-3" in volume_error(master, "move", "move/data-db-0", "--to", "node-3")

    volume_command(master, "move", "move/data-db-0", "--to", node)
    assert running_pod(master, "move", "db-0")["spec"]["nodeName"] == node
    assert contents(directory_of(master, "move/data-db-0")) == before
    found = listed(master, "-n", "move")
    assert {each["node"] for each in found["volumes"]} == {node} and not found["unclaimed"]
    (old,) = (Path(each["path"]) for each in found["bin"] if each["claim"] == "move/wal-db-0")
    assert (directory_of(master, "move/wal-db-0") / "a").read_text().startswith((old / "a").read_text())
    assert "already" in volume_command(master, "move", "move/data-db-0", "--to", node)
    master.ok("delete", "namespace", "move", "--wait=false")


def test_a_move_survives_ctrl_c_and_the_death_of_master_and_agents(pair: Hosts) -> None:
    master, claim = pair[0], "kills/data-db-0"
    source, linger = start_lingering(master, "kills")
    node = OTHER[source]
    command = begin_move(master, claim, node)
    command.send_signal(signal.SIGINT)
    assert "goes on" in command.communicate(timeout=DEADLINE_SECONDS)[0]

    old = directory_of(master, claim)
    for process in [master.pid("controllers"), *(host.pid("agent") for host in pair)]:
        os.kill(process, signal.SIGKILL)
    (old / "late").write_text("written after the first copy")
    linger.unlink()
    volume_command(master, "move", claim, "--to", node)
    assert running_pod(master, "kills", "db-0")["spec"]["nodeName"] == node
    (entry,) = listed(master, claim)["bin"]
    new, written = directory_of(master, claim), numbers(Path(entry["path"], "b"))
    assert (new / "late").exists() and numbers(new / "b")[: len(written)] == written
    master.ok("delete", "-n", "kills", "statefulset/db", "--wait=false")


def test_a_move_takes_a_late_change_that_keeps_a_files_size_and_time(pair: Hosts) -> None:
    master, claim = pair[0], "times/data-db-0"
    source, linger = start_lingering(master, "times")
    node = OTHER[source]
    old = directory_of(master, claim)

    def write(text: str) -> None:
        (old / "same").write_text(text)
        os.utime(old / "same", (1000, 1000))

    write("early")
    command = begin_move(master, claim, node)
    write("later")
    linger.unlink()
    assert "is now on node" in command.communicate(timeout=DEADLINE_SECONDS)[0]
    new = directory_of(master, claim)
    assert (new / "same").read_text() == "later"
    master.ok("delete", "-n", "times", "statefulset/db", "--wait=false")


def test_a_cancelled_move_leaves_the_volume_where_it_was(pair: Hosts) -> None:
    master, claim = pair[0], "cancel/data-db-0"
    node, linger = start_lingering(master, "cancel")
    command = begin_move(master, claim, OTHER[node])
    assert "was cancelled" in volume_command(master, "cancel", claim)
    assert "was cancelled" in command.communicate(timeout=DEADLINE_SECONDS)[0] and command.returncode == 1
    linger.unlink()
    assert running_pod(master, "cancel", "db-0")["spec"]["nodeName"] == node
    assert not listed(master, claim)["bin"]
    master.ok("delete", "-n", "cancel", "statefulset/db", "--wait=false")


def test_the_volume_of_a_lost_node_is_restored_on_another(pair: Hosts, tmp_path: Path) -> None:
    (master, node), claim = pair, "lost/data-db-0"
    master.restart(f"--volume-backup-dir={tmp_path}", "--volume-backup-schedule-cron=none")
    master.ok("cordon", "node-1")
    start(master, "lost", stateful_set("db"))
    master.ok("uncordon", "node-1")
    fill(directory_of(master, claim))
    before = contents(directory_of(master, claim))
    volume_command(master, "backup", claim)
    assert node.down().code == 0
    status = {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}  # instead of waiting for that
    master.ok("patch", "node/node-2", "--subresource=status", "-p", json.dumps(status))

    assert "--node NAME" in volume_error(master, "restore", claim)
    volume_command(master, "restore", claim, "--node", "node-1", "--stop-pods")
    assert running_pod(master, "lost", "db-0")["spec"]["nodeName"] == "node-1"
    assert contents(directory_of(master, claim)) == before

    assert node.knarr("up", "--detach").code == 0
    (left,) = eventually(lambda: listed(master, claim)["unclaimed"])
    eventually(lambda: master.knarr("volume", "discard", left["directory"]).code == 0)
    assert [(each["node"], each["reason"]) for each in listed(master, claim)["bin"]] == [("node-2", "discarded")]
    assert contents(directory_of(master, claim)) == before
