"""Goal: the commands of docs/operating/encryption.md work, beginning with a data directory of release 0.2."""

import base64
import json
import re
import shlex
from pathlib import Path

from knarr.files.encryption_file import Key, render

from tests.cluster.backup.test_old_stores import master_in, unpack
from tests.cluster.encryption.files import digests, holders
from tests.compatibility.old_stores.dump import ADDRESS, get, serving
from tests.support.clusters import KNARR, ROOT, Cluster, Done, run

LOGIN = "/api/v1/namespaces/shop/secrets/login"
WORD = base64.b64encode(b"example")
STORED = b'"word":"' + WORD


def documented(master: Cluster, block: int, keys: Path) -> list[Done]:
    """Run a block of the page."""
    page = (ROOT / "docs/operating/encryption.md").read_text()
    text = re.findall(r"```sh\n(.*?)```", page, re.S)[block]
    results = []
    for line in text.replace("/var/lib/knarr", str(master.data_dir)).replace("/mnt/keys", str(keys)).splitlines():
        program, *words = shlex.split(line, comments=True)
        done = run(KNARR, *words, "--data-dir", master.data_dir) if program == "knarr" else run(program, *words)
        assert done.code == 0, (line, done.err)
        results.append(done)
    return results


def test_an_old_cluster_is_encrypted_as_documented(tmp_path: Path) -> None:
    unpack("0.2", tmp_path, "embedded")
    master, keys, snapshot = master_in(tmp_path / "embedded"), tmp_path / "keys", tmp_path / "snapshot"
    here = ("--data-dir", master.data_dir)
    keys.mkdir()
    try:
        done = master.up()
        assert done.code == 0, done.err
        assert holders(master.data_dir, STORED)
        done = run(KNARR, "secrets", "rotate", *here)
        assert done.code == 1 and "knarr secrets enable" in done.err
        done = run(KNARR, "secrets", "enable", *here)
        assert done.code == 1 and "`knarr upgrade finish`" in done.err
        assert run(KNARR, "upgrade", "finish", *here).code == 0
        enabled, rotated, status = documented(master, 0, keys)
        assert enabled.out != rotated.out == status.out
        assert "0 with older ones, 0 plain" in status.out and "node-1: up to date" in status.out
        assert holders(master.data_dir, STORED) == []

        documented(master, 1, keys)
        assert run(KNARR, "snapshot", "save", snapshot, *here).code == 0
        assert run(KNARR, "secrets", "rotate", *here).code == 0
        assert not list(master.data_dir.rglob("encryption-config.yaml"))
        assert get(master, LOGIN)["data"] == {"word": WORD.decode()}
        key = json.loads(run(KNARR, "secrets", "status", "-o", "json", *here).out)["key"]
    finally:
        master.down()

    before, file = digests(master.data_dir / "store"), keys / "knarr.yaml"
    file.write_bytes(render([Key(bytes(32))]))
    done = master.up()
    assert done.code == 1 and f"encrypted with key {key}, which is not in {file}" in done.err
    file.unlink()
    for command in (("server",), ("recover", "--force-new-cluster")):
        done = run(KNARR, *command, *here)
        assert done.code == 1 and f"encrypted with key {key}, but {file} is missing" in done.err
    assert digests(master.data_dir / "store") == before and not file.exists()

    restored = master_in(tmp_path / "restored")
    flags = ("--node-name", restored.node, "--node-ip", ADDRESS, "--port", str(restored.port), "--runtime", "hollow")
    done = run(KNARR, "snapshot", "restore", "--take-over", snapshot, "--data-dir", restored.data_dir, *flags)
    assert done.code == 0, done.err
    with serving(KNARR, restored):
        assert get(restored, LOGIN)["data"] == {"word": WORD.decode()}
