"""Goal: the verdicts of a few plans are true. Method: the tester, on one host and with the application that needs no
Traefik. Every change is made, whatever its verdict."""

import os
from pathlib import Path

from tests.chaos.verdicts.applications import NOTES
from tests.chaos.verdicts.judge import HARM, NO_HARM
from tests.chaos.verdicts.runner import describe, run_seeds
from tests.chaos.verdicts.site import running_site
from tests.chaos.verdicts.trial import Setting

EVERYDAY, CLOSED_PORT, HIDDEN_DATA = 4, 16, 6


def test_a_plan_reports_harm_exactly_if_requests_fail_or_records_are_lost(tmp_path: Path) -> None:
    assert os.geteuid() == 0, "tests with real containers need root"
    settings = [
        Setting(seed, NOTES, is_everyday=seed == EVERYDAY, is_of_node=False, is_sampled=True)
        for seed in (EVERYDAY, CLOSED_PORT, HIDDEN_DATA)
    ]
    with running_site(tmp_path, host_count=1, has_traefik=False) as site:
        results = {each.seed: each for each in run_seeds(site, settings, len(settings))}
    report = "\n".join(describe(each, is_verbose=True) for each in results.values())
    assert not any(each.failure or each.is_false_alarm for each in results.values()), report
    verdicts = {seed: each.verdict for seed, each in results.items()}
    assert verdicts == {EVERYDAY: NO_HARM, CLOSED_PORT: HARM, HIDDEN_DATA: HARM}, report
    assert results[CLOSED_PORT].observation.failures, report
    assert results[HIDDEN_DATA].observation.losses, report
