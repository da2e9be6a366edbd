"""Goal: every backup of a running database restores to a sound one, with each transaction that was acknowledged before
the backup began, even if parts of knarr are killed meanwhile. Method: the machine's PostgreSQL and SQLite run in pods
on a node, under constant writes. Each round backs them up to the master, restores them, and checks them in another pod.

ROUNDS sets the number of backups. SEED repeats a run's choice of victims and delays."""

import json
import os
import random
import re
import signal
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from knarr.kits.system.process import find_by_arguments

from tests.support.clusters import run
from tests.support.host_clusters import two_hosts
from tests.support.host_programs import add_host_programs, mount
from tests.support.hosts import HostCluster
from tests.support.local_volumes import (
    contents,
    directory_of,
    fill,
    numbers,
    running_pod,
    start,
    stateful_set,
    volume_command,
)
from tests.support.polling import eventually

HERE = Path(__file__).parent
ROUNDS = int(os.environ.get("ROUNDS", "20"))
VICTIMS = ("agent", "controllers", "server", "runner")
DATABASES = ("postgres", "sqlite")
CLAIMS = {"data": "bank/data-postgres-0", "wal": "bank/wal-postgres-0", "sqlite": "bank/data-sqlite-0"}
"""By the directory in which check.sh expects their copies."""
NOBODY = 65534
CLIENT_VARIABLES = {"PGUSER": "nobody", "PGDATABASE": "postgres"}


@dataclass
class Bank:
    """A cluster with both databases. target: where the backups go. shared: has the socket and the acknowledgements."""

    master: HostCluster
    node: HostCluster
    target: Path
    shared: Path

    def acknowledged(self) -> dict[str, set[int]]:
        """The ids of each database's committed transactions, without a line that is still being written."""
        files = {name: self.shared / f"{name}.acknowledged" for name in DATABASES}
        return {name: set(map(int, file.read_text().split("\n")[:-1])) for name, file in files.items()}

    def runners(self) -> list[int]:
        found = find_by_arguments(b"knarr.cluster.volumes", os.fsencode(self.master.data_dir))
        return [process.pid for process in found]

    def pids(self, victim: str) -> list[int]:
        if victim == "runner":
            return self.runners()
        return [(self.node if victim == "agent" else self.master).pid(victim)]


def postgres_programs() -> Path:
    found = list(Path("/usr/lib/postgresql").glob("*/bin/pg_amcheck"))
    assert found, "this test needs the package postgresql of Debian or Ubuntu"
    return max(found).parent


def shared_directory(path: Path) -> Path:
    path.mkdir()
    os.chown(path, NOBODY, NOBODY)
    return path


def prepare(pod_spec: dict[str, Any], shared: Path) -> None:
    """Let the pod run the databases' programs as `nobody`."""
    add_host_programs(pod_spec, shared)
    pod_spec["securityContext"] = {"runAsUser": NOBODY, "runAsGroup": NOBODY}
    variables = CLIENT_VARIABLES | {"PATH": f"{postgres_programs()}:/bin:/usr/bin"}
    pod_spec["containers"][0]["env"] = [{"name": name, "value": value} for name, value in variables.items()]


def script(name: str) -> str:
    return (HERE / f"{name}.sh").read_text().replace("$(", "$$(")  # Kubernetes expands $(NAME) in a command.


def start_database(bank: Bank, name: str, claims: tuple[str, ...], probe_command: list[str]) -> None:
    """One failed liveness probe restarts it."""
    probe = {"exec": {"command": probe_command}, "periodSeconds": 3, "timeoutSeconds": 10}
    probes = {"startupProbe": probe | {"failureThreshold": 40}, "livenessProbe": probe | {"failureThreshold": 1}}
    manifest = json.loads(stateful_set(name, script(name), claims, **probes))
    pod_spec = manifest["spec"]["template"]["spec"]
    prepare(pod_spec, bank.shared)
    pod_spec["nodeSelector"] = {"kubernetes.io/hostname": bank.node.node}
    start(bank.master, "bank", json.dumps(manifest))
    eventually(lambda: (status := container_status(bank, name))["ready"] or "terminated" in status["lastState"])
    assert container_status(bank, name)["ready"], bank.master.ok("logs", "-n", "bank", f"{name}-0")


def container_status(bank: Bank, name: str) -> dict[str, Any]:
    return running_pod(bank.master, "bank", f"{name}-0")["status"]["containerStatuses"][0]


@pytest.fixture
def bank(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[Bank]:
    directory = tmp_path_factory.mktemp("bank")  # short enough for the path of a socket
    with two_hosts(directory, images) as (master, node):
        made = Bank(master, node, directory / "backups", shared_directory(directory / "shared"))
        master.restart(f"--volume-backup-dir={made.target}", "--volume-backup-schedule-cron=none")
        start_database(made, "postgres", ("data", "wal"), ["pg_isready", "--host=/shared", "--timeout=0"])
        read = ["sqlite3", "-readonly", "-cmd", ".timeout 5000", "/data/bank.db", "SELECT max(id) FROM history"]
        start_database(made, "sqlite", ("data",), read)
        yield made


@pytest.fixture
def pgbench(bank: Bank) -> Iterator[subprocess.Popen[bytes]]:
    """It runs outside the pod, and so goes on sending while that is frozen."""
    programs, variables = postgres_programs(), CLIENT_VARIABLES | {"PGHOST": str(bank.shared)}
    add_ids = "ALTER TABLE pgbench_history ADD id bigserial PRIMARY KEY"
    for command in ([programs / "pgbench", "--initialize"], [programs / "psql", "-c", add_ids]):
        done = run(*command, **variables)
        assert done.code == 0, done.err
    (bank.shared / "postgres.acknowledged").touch()
    load = [programs / "pgbench", "--no-vacuum", "--client=2", "--rate=20", "--time=7200", "-f", HERE / "transfer.sql"]
    with subprocess.Popen(load, cwd=bank.shared, env=os.environ | variables) as process:
        try:
            yield process
        finally:
            process.kill()


def back_up(bank: Bank, victim: str | None, delay: float) -> tuple[dict[str, str], float, bool]:
    """Kill the victim `delay` seconds after the task has begun, unless it has ended by then. Returns each claim's
    backup, the task's seconds, and whether the victim was killed."""
    eventually(lambda: not bank.runners())
    with ThreadPoolExecutor(1) as threads:
        command = threads.submit(volume_command, bank.master, "backup", *CLAIMS.values())
        eventually(lambda: bank.runners() or command.done())
        assert not command.done(), f"no runner was seen: {command.result()}"
        began = time.monotonic()
        pids = bank.pids(victim) if victim and not wait([command], delay).done else []
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        output = command.result()
    seconds = time.monotonic() - began
    if pids:
        eventually(lambda: bank.master.knarr("volume", "list").code == 0)
    backups = dict(re.findall(r"^(\S+): backup (\w+) made .* \(frozen: ", output, re.MULTILINE))
    assert set(backups) == set(CLAIMS.values()), output
    return backups, seconds, bool(pids)


def restore_with_knarr(bank: Bank, claim: str, backup: str, name: str) -> tuple[Path, dict[str, Any]]:
    """Returns the restored directory, and a pod's volume for it."""
    volume_command(bank.master, "restore", claim, "--from", backup, "--as", name)
    return directory_of(bank.master, f"bank/{name}"), {"persistentVolumeClaim": {"claimName": name}}


def restore_with_restic(bank: Bank, claim: str, backup: str, name: str) -> tuple[Path, dict[str, Any]]:
    into = bank.target.with_name(name)
    repository = ("--no-cache", "--repo", bank.target / claim, "--password-file", bank.target / "restic.password")
    done = run("restic", *repository, "restore", backup, "--target", into)
    assert done.code == 0, done.err
    (directory,) = into.iterdir()
    return directory, {"hostPath": {"path": str(directory)}}


def run_checks(bank: Bank, name: str, volumes: dict[str, dict[str, Any]]) -> Path:
    """Run check.sh on these volumes, and return the directory with its results."""
    container = {"name": "c", "image": "knarr.dev/busybox:1", "command": ["sh", "-c", script("check")]}
    pod_spec = {"nodeName": bank.node.node, "restartPolicy": "Never", "containers": [container]}
    prepare(pod_spec, results := shared_directory(bank.shared.with_name(name)))
    for directory, source in volumes.items():
        mount(pod_spec, f"/{directory}", **source)
    pods = "/api/v1/namespaces/bank/pods"
    code, answer = bank.master.http("POST", pods, {"metadata": {"name": name}, "spec": pod_spec})
    assert code == 201, answer

    def phase() -> str:
        return bank.master.http("GET", f"{pods}/{name}")[1]["status"]["phase"]

    eventually(lambda: phase() in ("Succeeded", "Failed"), step=0.3)
    assert phase() == "Succeeded", bank.master.ok("logs", "-n", "bank", name)
    return results


def restore_and_check(bank: Bank, number: int, backups: dict[str, str], acknowledged: dict[str, set[int]]) -> None:
    restore = restore_with_restic if number % 3 == 0 else restore_with_knarr
    with ThreadPoolExecutor() as threads:
        restores = {
            key: threads.submit(restore, bank, claim, backups[claim], f"{key}-{number}")
            for key, claim in CLAIMS.items()
        }
    expected = contents(directory_of(bank.master, CLAIMS["data"]) / "samples")
    expected["sparse"]["is_sparse"] = restore is restore_with_knarr  # restic 0.14 fills the holes.
    assert contents(restores["data"].result()[0] / "samples") == expected

    results = run_checks(bank, f"check-{number}", {key: each.result()[1] for key, each in restores.items()})
    assert (results / "sqlite.integrity").read_text() == "ok\n"
    for name in DATABASES:
        assert len(set(numbers(results / f"{name}.sums"))) == 1, f"the balances in {name} differ from its history"
        assert not acknowledged[name] - set(numbers(results / f"{name}.ids")), f"{name} has lost transactions"


def test_every_backup_of_a_running_database_is_sound_and_complete(bank: Bank, pgbench: subprocess.Popen[bytes]) -> None:
    seed = int(os.environ.get("SEED") or random.randrange(1 << 32))
    print(f"SEED={seed}")
    chance = random.Random(seed)
    victims = chance.sample(VICTIMS, len(VICTIMS))
    (samples := directory_of(bank.master, CLAIMS["data"]) / "samples").mkdir()
    fill(samples)
    acknowledged: dict[str, set[int]] = {name: set() for name in DATABASES}
    kills, undisturbed_seconds = 0, 0.0

    for number in range(1, ROUNDS + 1):
        eventually(lambda last=acknowledged: all(ids > last[name] for name, ids in bank.acknowledged().items()))
        acknowledged = bank.acknowledged()
        victim = victims[kills % len(victims)] if kills < number // 2 else None  # A miss is made up for next time.
        delay = chance.random() * undisturbed_seconds
        backups, seconds, was_killed = back_up(bank, victim, delay)
        if was_killed:
            kills += 1
        else:
            undisturbed_seconds = seconds
        print(f"backup {number}: {seconds:.1f} s" + (f", {victim} killed after {delay:.1f} s" if was_killed else ""))

        restore_and_check(bank, number, backups, acknowledged)
        assert pgbench.poll() is None
        for name in DATABASES:
            assert container_status(bank, name)["restartCount"] == 0
    assert kills >= ROUNDS // 4
