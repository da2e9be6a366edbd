"""Goal: a volume comes back whole from the bin and from a backup, a backup is a copy of one moment, and a failure gets
a clear error and loses nothing. Method: `knarr volume` on one host with real containers and the system's restic; plain
restic reads the repositories too."""

import json
import os
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from glob import glob
from pathlib import Path

import pytest

from tests.support.clusters import KNARR, run
from tests.support.hosts import HostCluster
from tests.support.local_volumes import (
    COUNTER,
    contents,
    directory_of,
    fill,
    listed,
    numbers,
    persistent_volume,
    running_pod,
    start,
    stateful_set,
    volume_command,
    volume_error,
)
from tests.support.polling import eventually


@pytest.fixture(scope="module")
def target(real: HostCluster, tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("disk") / "backups"
    assert "backups of volumes are off" in volume_error(real, "list", "--backups")
    real.restart(
        f"--volume-backup-dir={directory}", "--volume-backup-retention=2", "--volume-backup-schedule-cron=none"
    )
    return directory


def plain_restic(target: Path, claim: str, *arguments: str | Path) -> str:
    done = run("restic", "--no-cache", "-r", target / claim, "-p", target / "restic.password", *arguments)
    assert done.code == 0, done.err
    return done.out


def freezer_of(pod: dict) -> Path:
    """The file that says whether a pod without requests is frozen, on cgroup v1 or v2."""
    uid = pod["metadata"]["uid"]
    v1 = glob(f"/sys/fs/cgroup/freezer/knarr-*/kubepods/besteffort/pod{uid}/freezer.state")
    (file,) = v1 or glob(f"/sys/fs/cgroup/knarr*/*/*/*pod{uid[:8]}*/cgroup.freeze")
    return Path(file)


def is_frozen(freezer: Path) -> bool:
    return freezer.read_text().strip() not in ("THAWED", "0")


def test_a_deleted_namespace_comes_back_from_the_bin_but_never_by_itself(real: HostCluster) -> None:
    claim = "shop/data-db-0"
    start(real, "shop", stateful_set("db"))
    fill(directory_of(real, claim))
    before = contents(directory_of(real, claim))
    real.ok("delete", "namespace", "shop")
    (entry,) = eventually(lambda: listed(real, "-n", "shop")["bin"])
    assert (entry["claim"], entry["reason"]) == (claim, "deleted") and "shop_data-db-0" in entry["path"]

    start(real, "shop", stateful_set("db"))
    assert not any(directory_of(real, claim).iterdir())
    assert "in use by pod db-0" in volume_error(real, "restore", claim)
    said = volume_command(real, "restore", "data-db-0", "-n", "shop", "--stop-pods")
    running_pod(real, "shop", "db-0")
    assert contents(directory_of(real, claim)) == before
    assert "sparse" in eventually(lambda: real.kubectl("exec", "-n", "shop", "db-0", "--", "ls", "/data").out)

    (replaced,) = listed(real, claim)["bin"]
    assert replaced["reason"] == "replaced" and f"--from {replaced['id']}" in said
    volume_command(real, "purge", replaced["id"])
    assert not Path(replaced["path"]).exists()


def test_undo_brings_a_deleted_namespace_back_with_its_data(real: HostCluster, target: Path) -> None:
    def undo(*arguments: str) -> str:
        done = run(*real.prefix, KNARR, "undo", *arguments, "--yes", KUBECONFIG=str(real.kubeconfig))
        assert done.code == 0, done.out + done.err
        return done.out

    claim = "undone/data-db-0"
    start(real, "undone", stateful_set("db"))
    real.ok("create", "secret", "generic", "db", "-n", "undone", "--from-literal=password=sesame")
    real.ok("exec", "-n", "undone", "db-0", "--", "sh", "-c", "echo 42 >/data/visits")
    volume_command(real, "backup", claim)
    real.ok("delete", "namespace", "undone", "--wait=false")
    volume_command(real, "list", "--backups", claim)

    said = undo()
    assert f"restore the data of PersistentVolumeClaim {claim}" in said
    assert listed(real, claim)["volumes"][0]["backup"]["state"] == "good"
    running_pod(real, "undone", "db-0")
    assert eventually(lambda: real.kubectl("exec", "-n", "undone", "db-0", "--", "cat", "/data/visits").out) == "42\n"
    assert real.json("get", "secret", "db", "-n", "undone")["data"] == {"password": "c2VzYW1l"}
    assert "Nothing is left to do." in undo(said.split()[1].removesuffix(":"))
    assert f"DATA: this deletes PersistentVolumeClaim {claim}" in undo(said.split()[-1])


def test_a_backup_returns_every_kind_of_file_also_with_plain_restic(
    real: HostCluster, target: Path, tmp_path: Path
) -> None:
    claim = "files/data-db-0"
    start(real, "files", stateful_set("db"))
    fill(original := directory_of(real, claim))
    before = contents(original)
    volume_command(real, "backup", claim)
    assert contents(original) == before

    volume_command(real, "restore", claim, "--as", "elsewhere/copy")
    assert contents(directory_of(real, "elsewhere/copy")) == before
    real.ok("wait", "-n", "elsewhere", "pvc/copy", "--for=jsonpath={.status.phase}=Bound")

    plain_restic(target, claim, "restore", "latest", "--target", tmp_path)
    before["sparse"]["is_sparse"] = False  # That needs the flag --sparse.
    assert contents(tmp_path / original.name) == before


def test_two_claims_of_a_writing_pod_are_copied_as_of_one_moment(real: HostCluster, target: Path) -> None:
    probe = {"exec": {"command": ["true"]}, "periodSeconds": 1, "timeoutSeconds": 30, "failureThreshold": 1}
    manifest = stateful_set("db", COUNTER.format(a="/wal/a", b="/data/b"), ("data", "wal"), livenessProbe=probe)
    start(real, "live", manifest)
    written = eventually(lambda: (file := directory_of(real, "live/data-db-0") / "b").exists() and numbers(file))
    assert volume_command(real, "backup", "live/data-db-0").count("(frozen: ") == 2
    for name in ("data", "wal"):
        volume_command(real, "restore", f"live/{name}-db-0", "--as", name)
    first, second = numbers(directory_of(real, "live/wal") / "a"), numbers(directory_of(real, "live/data") / "b")
    assert written[-1] <= second[-1] <= first[-1] <= second[-1] + 1
    assert len(json.loads(plain_restic(target, "live/wal-db-0", "snapshots", "--json"))) == 1
    assert running_pod(real, "live", "db-0")["status"]["containerStatuses"][0]["restartCount"] == 0
    real.ok("delete", "-n", "live", "statefulset/db")


def test_a_hook_replaces_the_freeze_and_a_backup_without_either_says_so(real: HostCluster, target: Path) -> None:
    claim, writer = "hooks/data-db-0", COUNTER.format(a="/data/a", b="/data/b")
    start(real, "hooks", stateful_set("db", writer, annotations={"knarr.dev/backup-hook": "echo no space >&2; exit 7"}))
    assert "exited with 7: no space" in volume_error(real, "backup", claim)

    real.ok("annotate", "-n", "hooks", "pod/db-0", "--overwrite", "knarr.dev/backup-hook=echo rows >/data/dump")
    assert "(hook: " in volume_command(real, "backup", claim)
    assert plain_restic(target, claim, "dump", "latest", f"/{directory_of(real, claim).name}/dump") == "rows\n"

    real.ok("annotate", "-n", "hooks", "pod/db-0", "knarr.dev/backup-hook-", "knarr.dev/backup-freeze-limit=1us")
    assert "may not be consistent" in volume_error(real, "backup", claim)
    assert [each["consistency"] for each in listed(real, "--backups", claim)] == ["hook", "live"]
    assert not is_frozen(freezer_of(running_pod(real, "hooks", "db-0")))
    real.ok("delete", "namespace", "hooks", "--wait=false")


def test_a_killed_agent_leaves_no_pod_frozen_and_the_backup_continues(real: HostCluster, target: Path) -> None:
    claim = "kills/data-db-0"
    pod = start(real, "kills", stateful_set("db", COUNTER.format(a="/data/a", b="/data/b")))
    agent, freezer = real.pid("agent"), freezer_of(pod)
    with ThreadPoolExecutor(1) as threads:
        backup = threads.submit(volume_command, real, "backup", claim)
        eventually(lambda: is_frozen(freezer) or backup.done(), step=0.002)
        os.kill(agent, signal.SIGKILL)
        assert "(frozen: " in backup.result()
    assert not is_frozen(freezer)
    assert not any((target / claim / "locks").iterdir())
    real.ok("delete", "namespace", "kills", "--wait=false")


def test_backups_of_a_new_volume_keep_those_of_the_old_one(real: HostCluster, target: Path) -> None:
    claim = "again/data-db-0"
    start(real, "again", stateful_set("db"))
    (directory_of(real, claim) / "rows").write_text("orders")
    volume_command(real, "backup", claim)
    real.ok("delete", "-n", "again", "statefulset/db", "pvc/data-db-0")
    start(real, "again", stateful_set("db"))
    (directory_of(real, claim) / "rows").write_text("")
    hour = time.time() // 3600
    made = [volume_command(real, "backup", claim).split()[2] for _ in range(4)]
    old, *new = (each["id"] for each in listed(real, "--backups", claim))
    # The two newest stay, and the first of each hour.
    assert new == [made[0], *made[2:]] or (new == made and time.time() // 3600 > hour)

    assert "2 different volumes" in volume_error(real, "restore", claim, "--stop-pods")
    volume_command(real, "restore", claim, "--from", old, "--stop-pods")
    assert (directory_of(real, claim) / "rows").read_text() == "orders"
    assert listed(real, claim)["volumes"][0]["backup"]["id"] == old


def test_a_bad_target_gets_a_clear_error_and_nothing_is_lost(real: HostCluster, target: Path) -> None:
    claim = "faults/data-db-0"
    start(real, "faults", stateful_set("db"))
    fill(directory := directory_of(real, claim))
    before = contents(directory)
    volume_command(real, "backup", claim)

    away = target.rename(target.with_name("away"))
    assert "is not mounted" in volume_error(real, "backup", claim) and not target.exists()
    assert "is not mounted" in persistent_volume(real, claim)["metadata"]["annotations"]["knarr.dev/backup-result"]
    away.rename(target)

    password = (target / "restic.password").read_text()
    (target / "restic.password").write_text("another")
    assert "restic.password is wrong" in volume_error(real, "backup", claim)
    (target / "restic.password").write_text(password)

    pack = max((target / claim / "data").glob("*/*"), key=lambda file: file.stat().st_size)
    whole = pack.read_bytes()
    pack.write_bytes(bytes(200_000) + whole[200_000:])
    assert "is damaged" in volume_error(real, "restore", claim, "--stop-pods")
    assert listed(real, claim)["volumes"][0]["backup"]["state"] == "failing"
    pack.unlink()
    assert "is damaged" in volume_error(real, "backup", claim)
    assert contents(directory) == before and not listed(real, claim)["bin"]

    shutil.move(target / claim, target.with_name("damaged"))
    volume_command(real, "backup", claim)
    assert listed(real, claim)["volumes"][0]["backup"]["state"] == "good"


def test_the_schedule_backs_up_every_claim_that_is_not_excluded(real: HostCluster, target: Path) -> None:
    start(real, "timed", stateful_set("db", claims=("data", "cache")))
    real.ok("annotate", "pvc", "--all", "-A", "knarr.dev/backup=false")
    real.ok("annotate", "-n", "timed", "pvc/data-db-0", "knarr.dev/backup-")
    volume_command(real, "backup", "timed/data-db-0")
    shutil.rmtree(target / "timed")
    real.restart(f"--volume-backup-dir={target}", "--volume-backup-schedule-cron=@yearly")
    eventually(lambda: "are gone" in listed(real, "timed/data-db-0")["volumes"][0]["backup"]["error"])
    real.restart(f"--volume-backup-dir={target}", "--volume-backup-schedule-cron=@every 2s")

    def backups_of(name: str) -> list[Path]:
        return list((target / "timed" / name / "snapshots").glob("[0-9a-f]*"))

    eventually(lambda: len(backups_of("data-db-0")) >= 2)
    states = {each["claim"]: each["backup"]["state"] for each in listed(real, "-n", "timed")["volumes"]}
    assert states == {"timed/cache-db-0": "excluded", "timed/data-db-0": "good"} and not backups_of("cache-db-0")
