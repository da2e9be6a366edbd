"""Goal: a master makes backups by itself, shows a full disk, and is restored from an encrypted one. Method: a hollow
master with the examples of the manual, a schedule of seconds, and a small file system for its backups."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr.cluster.backup import backup_state
from knarr.cluster.config import load

from tests.support import doc_examples as manual
from tests.support.clusters import Cluster, eventually, free_port

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
SECRET = "/api/v1/namespaces/default/secrets"


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    (tmp_path / "disk").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", tmp_path / "disk"], check=True)
    yield tmp_path / "disk"
    subprocess.run(["umount", "--lazy", tmp_path / "disk"], check=True)


def test_a_master_backs_up_reports_a_full_disk_and_is_restored(tmp_path: Path, disk: Path) -> None:
    made = Cluster(tmp_path / "data", "127.77.33.1", free_port("127.0.0.1"), "hollow")
    save, keygen, verify = manual.blocks("backups.md", "sh")[:3]

    def shell(script: str, **variables: str) -> str:
        done = manual.shell(script, tmp_path, **variables)
        assert done.code == 0, done
        return done.out

    def state() -> backup_state.BackupState:
        return backup_state.read(load(str(made.data_dir)))

    config = manual.files("backups.md")["config.yaml"].replace("/mnt/backups", str(disk))
    config += f"data-dir: data\nruntime: hollow\nnode-ip: {made.address}\nport: {made.port}\n"
    often = config.replace("0 */6 * * *", "@every 1s").replace(": 28", ": 2")
    (tmp_path / "config.yaml").write_text(f"{often}snapshot-recipients: {shell(keygen)}")
    try:
        with open(disk / "filler", "wb") as filler:
            filler.write(bytes(4 << 20))
        shell("knarr up --detach")
        eventually(lambda: "knarr_backup_failing 1" in made.http("GET", "/metrics")[1])
        done = manual.shell("knarr status", tmp_path)
        assert done.code == 1 and "none yet (FAILING)" in done.out and f"{disk}: no space left" in done.err, done

        assert made.http("POST", SECRET, {"metadata": {"name": "s"}, "data": {"a": "Yg=="}})[0] == 201
        (disk / "filler").unlink()
        eventually(lambda: state().backups)
        assert f"s ago, {disk}/knarr-" in shell(save)
        eventually(lambda: "knarr_backup_failing 0" in made.http("GET", "/metrics")[1])

        shell("knarr snapshot save saved")
        later = made.http("POST", CONFIG_MAPS, {"metadata": {"name": "later"}})[1]["metadata"]["resourceVersion"]
        shell("knarr down")
        backup = state().backups[-1].path
        assert json.loads(shell(verify, BACKUP=backup).partition("\n")[2])["masters"] == [f"{made.address}:{made.port}"]
        shell("knarr reset --yes")

        (tmp_path / "config.yaml").write_text(config)
        [restore] = (each for each in manual.blocks("recovery.md", "sh") if "$BACKUP" in each)
        shell(restore.replace("# for an encrypted one, add", ""), BACKUP="saved")
        assert made.http("GET", f"{SECRET}/s")[1]["data"] == {"a": "Yg=="}
        assert made.http("GET", f"{CONFIG_MAPS}/later")[0] == 404
        # whoever saw the lost write must list again
        code, event = made.http("GET", f"{CONFIG_MAPS}?watch=1&resourceVersion={later}")
        assert (event["object"]["code"] if code == 200 else code) == 410
    finally:
        manual.shell("knarr down --purge --yes", tmp_path)
