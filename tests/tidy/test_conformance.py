"""The conformance tests that pass are a list that only grows."""

import subprocess
from pathlib import Path

from tests.peers.conformance.run import without_tags

ROOT = Path(__file__).parents[2]
LEVEL = "python/knarr/kits/api_level.py"
PASSES = "tests/peers/conformance/passes.txt"


def test_the_list_names_each_test_once_and_in_order() -> None:
    names = (ROOT / PASSES).read_text().splitlines()
    assert names == sorted(set(names))
    assert [name for name in names if not name.startswith("[sig-") or name != without_tags(name)] == []


def test_the_list_of_other_tests_names_each_once_and_in_order() -> None:
    names = (ROOT / "tests/peers/conformance/beyond.txt").read_text().splitlines()
    assert names == sorted(set(names))
    assert [name for name in names if not name.startswith("[sig-") or name != without_tags(name)] == []
    assert not set(names) & set((ROOT / PASSES).read_text().splitlines())


def test_the_list_for_ipv6_has_every_conformance_test_of_the_network() -> None:
    names = (ROOT / "tests/peers/conformance/dual_stack.txt").read_text().splitlines()
    assert names == sorted(set(map(without_tags, names)))
    assert {name for name in (ROOT / PASSES).read_text().splitlines() if name.startswith("[sig-network]")} < set(names)


def test_the_list_for_dra_names_each_test_once_and_in_order() -> None:
    names = (ROOT / "tests/peers/conformance/dra.txt").read_text().splitlines()
    assert names == sorted(set(map(without_tags, names)))


def test_no_name_has_left_the_list() -> None:
    """Since the commit before the last change of it; a clone without history has nothing to compare with."""
    git = ["git", "-C", str(ROOT)]
    changes = subprocess.run([*git, "log", "--format=%H", "--", PASSES], capture_output=True, text=True, check=False)
    for commit in changes.stdout.split()[:2]:
        old = subprocess.run([*git, "show", f"{commit}:{PASSES}"], capture_output=True, text=True, check=False)
        before, now = set(old.stdout.splitlines()), set((ROOT / PASSES).read_text().splitlines())
        # Another release of Kubernetes renames some tests.
        is_same_level = subprocess.run([*git, "diff", "--quiet", commit, "--", LEVEL], check=False).returncode == 0
        assert before <= now if is_same_level else len(before) <= len(now)
