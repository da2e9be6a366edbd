"""Goal: a bad release loses no request and no record. Method: the tester, on one host and without Traefik."""

import os
from pathlib import Path

from tests.chaos.releases.application import APPLY
from tests.chaos.releases.causes import select
from tests.chaos.releases.judge import describe
from tests.chaos.releases.runner import run_causes
from tests.chaos.releases.trial import load_images
from tests.chaos.verdicts.site import running_site


def test_a_crash_is_taken_back_and_a_wrong_command_never_stops_the_database(tmp_path: Path) -> None:
    assert os.geteuid() == 0, "tests with real containers need root"
    causes = select(["crash/no-check", "wrong-command/db"])
    with running_site(tmp_path, host_count=1, has_traefik=False) as site:
        load_images(site)
        results = list(run_causes(site, causes, [APPLY], len(causes), has_traefik=False))
    assert [each.faults for each in results] == [[], []], "\n".join(map(describe, results))
