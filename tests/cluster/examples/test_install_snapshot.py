"""Goal: install.sh saves a snapshot of a master before it changes anything, and stops if it cannot. Method: its shell
functions, with a real master whose program is this checkout's."""

import stat
from pathlib import Path

from knarr import _core

from tests.support.clusters import KNARR, ROOT, Done, cluster, run


def save_snapshots(data_dir: Path) -> Done:
    """Only `data_dir` counts as running, so that the clusters of other tests are left alone."""
    sources = "; ".join(f". {ROOT}/deploy/lib/{name}.sh" for name in ("messages", "snapshot"))
    commands = f'set -eu; {sources}; data_directories() {{ :; }}; save_snapshots "$1" "$2"; say_way_back install.sh'
    return run("sh", "-c", commands, "sh", Path(KNARR).parents[1], data_dir)


def test_a_master_is_saved_and_a_stopped_one_ends_the_installation(tmp_path: Path) -> None:
    with cluster(tmp_path / "a master") as made:
        saved = made.data_dir / "before-upgrade" / f"{_core.__version__}.snapshot"
        done = save_snapshots(made.data_dir)
        assert done.code == 0 and "--no-snapshot PREVIOUS_PACKAGE" in done.err and done.err.endswith(f"{saved}\n")
        assert stat.S_IMODE(saved.parent.stat().st_mode) == 0o700
        assert made.down().code == 0
        done = save_snapshots(made.data_dir)
        assert done.code == 1 and "nothing was installed" in done.err and "add --no-snapshot" in done.err
        assert list(saved.parent.iterdir()) == [saved]
        assert run(KNARR, "snapshot", "verify", saved).code == 0


def test_a_host_without_a_store_needs_no_snapshot(tmp_path: Path) -> None:
    (tmp_path / "config.json").touch()
    done = save_snapshots(tmp_path)
    assert done.code == 0 and "saving" not in done.err
