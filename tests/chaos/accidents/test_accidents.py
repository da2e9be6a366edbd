"""Goal: undo, restore and move keep their promises in a few random sequences. Method: the tester, with chosen seeds.

None of the seeds needs Helm, which the suite does not install."""

import os
from pathlib import Path

from tests.chaos.accidents.accidents import MANIFESTS, OPERATOR
from tests.chaos.accidents.runner import describe, run_seeds, totals
from tests.chaos.accidents.sequence import Setting
from tests.chaos.accidents.site import running_site

SEEDS = (67, 75, 77, 97, 113, 123)


def test_no_record_is_lost_and_exit_code_0_means_that_all_is_back(tmp_path: Path, images: Path) -> None:
    assert os.geteuid() == 0, "tests with real containers need root"
    assert {Setting.of(seed).style for seed in SEEDS} == {MANIFESTS, OPERATOR}
    with running_site(tmp_path, images) as site:
        results = list(run_seeds(site, SEEDS, len(SEEDS)))
    lines, is_met = totals(results)
    assert is_met, "\n".join([*map(describe, results), *lines])
    assert any(each.single_undos for each in results)
