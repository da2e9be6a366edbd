"""Goal: a claim's interval starts real backups, and its owner learns when it is lengthened. Method: a hollow master
with a yearly schedule. Instead of waiting, the test makes the record of the last backup older."""

import time
from dataclasses import replace
from pathlib import Path

from knarr.kits.text.timestamps import format_time, seconds_or_zero
from knarr.volumes.conventions.backups import RESULT_ANNOTATION, BackupResult, due_time
from knarr.volumes.master.objects import CREATED

from tests.support.clusters import KNARR, cluster, eventually, run
from tests.support.local_volumes import directory_of, fill, persistent_volume, start, stateful_set

CLAIM = "shop/data-db-0"


def test_an_interval_is_followed_within_the_floor_and_the_freezes_share(tmp_path: Path) -> None:
    flags = (f"--volume-backup-dir={tmp_path}/backups", "--volume-backup-schedule-cron=@every 8000h")
    with cluster(tmp_path, "127.0.47.2", "hollow", *flags, "--volume-backup-interval-min=10m") as master:

        def knarr(*arguments: str) -> str:
            return run(KNARR, *arguments, KUBECONFIG=str(master.kubeconfig)).out

        def result() -> BackupResult:
            return BackupResult.of(persistent_volume(master, CLAIM))

        def change_result(**changes: str) -> None:
            name, text = persistent_volume(master, CLAIM)["metadata"]["name"], replace(result(), **changes).text()
            master.ok("annotate", "--overwrite", "pv", name, f"{RESULT_ANNOTATION}={text}")

        def is_due_after(seconds: int) -> bool:
            return due_time(persistent_volume(master, CLAIM)) == seconds_or_zero(result().time) + seconds

        start(master, "shop", stateful_set("db"))
        (directory := directory_of(master, CLAIM)).mkdir(parents=True)  # Hollow pods create none.
        fill(directory)
        master.ok("annotate", "pv", "--all", f"{CREATED}=true")
        assert "made in" in knarr("volume", "backup", CLAIM)
        first = result().id

        master.ok("annotate", "-n", "shop", "pvc/data-db-0", "knarr.dev/backup-every=5m")
        eventually(lambda: is_due_after(600))
        eventually(lambda: "is lengthened to 10m" in master.ok("get", "events", "-n", "shop"))
        change_result(time=format_time(time.time() - 600))
        eventually(lambda: result().id != first and is_due_after(600))
        assert len(list((tmp_path / "backups" / CLAIM / "snapshots").iterdir())) == 2

        change_result(frozen="12.0")
        eventually(lambda: is_due_after(1200))
        assert "to 20m, because the last backup froze" in knarr("why", "-n", "shop", "pvc/data-db-0")
