"""Goal: a short drill passes, and its known faults still fit the code. Method: the drill's command, with one seed."""

import os
import subprocess
import sys

import pytest

from tests.chaos.drill.accidents import ACCIDENTS, sequence
from tests.chaos.drill.faults import FAULTS, patched
from tests.support.clusters import ROOT

SEED = 6739  # the first master loses its store
SHORT = ["delete", "unmount-volumes", "remove-wrong-master"]


def drill(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "tests.chaos.drill", *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


def test_hints_cure_three_accidents_without_loss() -> None:
    assert os.geteuid() == 0, "network namespaces need root"
    assert [name for name, _ in sequence(SEED, len(SHORT), SHORT)] == SHORT
    done = drill(f"--seed={SEED}", "--sequences=1", f"--steps={len(SHORT)}", f"--only={','.join(SHORT)}")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("argument", ["--only=flood", "--jobs=0", "--knarr=/missing", "--fault=none"])
def test_a_bad_option_is_refused(argument: str) -> None:
    done = drill(argument)
    assert done.returncode == 2 and f"argument {argument.partition('=')[0]}" in done.stderr


@pytest.mark.parametrize("name", FAULTS)
def test_a_known_fault_fits_the_code(name: str) -> None:
    assert patched(FAULTS[name]) and FAULTS[name].accident in ACCIDENTS


def test_the_manual_names_every_accident_and_fault() -> None:
    text = (ROOT / "docs" / "maintainers" / "drill.md").read_text()
    assert not [name for name in (*ACCIDENTS, *FAULTS) if f"`{name}`" not in text]
