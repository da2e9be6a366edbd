"""Goal: the nodes of the tests get no disk pressure from a machine whose disk is nearly full.

Method: runs commands through `without_disk_pressure` of tests/support/lib.sh, with a small tmpfs as TMPDIR.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.clusters import ROOT, Done, run

DISK_MIB = 200


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    assert run("mount", "-t", "tmpfs", "-o", f"size={DISK_MIB}m", "tmpfs", tmp_path).code == 0
    yield tmp_path
    assert run("umount", "--lazy", tmp_path).code == 0


def fill(disk: Path, percent: int) -> None:
    assert run("fallocate", "--length", f"{DISK_MIB * percent // 100}MiB", disk / "filler").code == 0


def run_on(disk: Path, command: str) -> Done:
    script = 'cd "$0"; . tests/support/lib.sh; without_disk_pressure sh -c "$1"'
    return run("sh", "-euc", script, ROOT, command, TMPDIR=str(disk))


def test_a_disk_with_room_is_used_directly(disk: Path) -> None:
    fill(disk, 75)
    assert run_on(disk, 'echo "$TMPDIR"') == Done(0, f"{disk}\n", "")


@pytest.mark.skipif(not Path("/dev/loop-control").exists(), reason="the kernel has no loop devices")
@pytest.mark.parametrize("code", [0, 3])
def test_on_a_nearly_full_disk_a_command_gets_an_empty_one_until_it_ends(disk: Path, code: int) -> None:
    fill(disk, 85)
    done = run_on(disk, f'touch "$TMPDIR/left" && stat --file-system --format "%a %b" "$TMPDIR" && exit {code}')
    assert done.code == code, done.err
    free, total = map(int, done.out.split())
    assert free > 0.9 * total
    assert [path.name for path in disk.iterdir()] == ["filler"]


def test_on_a_full_disk_the_command_does_not_run(disk: Path) -> None:
    fill(disk, 100)
    done = run_on(disk, "echo ran")
    assert (done.code, done.out) == (1, "")
    assert done.err.endswith("hint: free a fifth of that disk, or set TMPDIR to another\n")
    assert [path.name for path in disk.iterdir()] == ["filler"]
