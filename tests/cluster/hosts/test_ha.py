"""Goal: `sh deploy/ha/up.sh` works as described, and `sh deploy/ha/down.sh` removes all of it."""

import re
from pathlib import Path

from tests.support.clusters import ROOT, run


def test_five_hosts_serve_a_page_and_a_master_is_killed(tmp_path: Path) -> None:
    data_dir = str(tmp_path / "ha")
    try:
        done = run("sh", str(ROOT / "deploy/ha/up.sh"), DATA_DIR=data_dir, timeout=300)
        assert done.code == 0, done.err[-2000:]
        assert "Hello from knarr" in done.out
        assert len(set(re.findall(r"Running +(\S+)", done.out))) > 1, "all pods on one host"
        found = re.search(r"killed +(\d+) writes went on, the longest pause was ([\d.]+) s", done.out)
        assert found and int(found[1]) > 0, done.out
    finally:
        ended = run("sh", str(ROOT / "deploy/ha/down.sh"), DATA_DIR=data_dir, timeout=120)
    assert ended.code == 0, ended.err
    assert not Path(data_dir).exists()
    assert "knarr-ha" not in run("ip", "netns", "list").out + run("ip", "link").out
