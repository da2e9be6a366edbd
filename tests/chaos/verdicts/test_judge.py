"""Goal: the judge of verdicts can fail, and exempts only what a program has shown. Method: made-up observations."""

from random import Random

import pytest

from tests.chaos.verdicts.applications import BLOG, NOTES, SHOP, Copy
from tests.chaos.verdicts.changes import any_change
from tests.chaos.verdicts.judge import CANNOT_TELL, HARM, NO_HARM, Observation, Response, Result
from tests.chaos.verdicts.runner import totals

POD = "10.244.0.7"


def failed(status: int, body: str) -> Observation:
    return Observation(10, failures=[Response("www.shop1.test:80/put/1", status, body)], probed={POD})


def lost(directory: str) -> Observation:
    return Observation(10, losses=[(3, Response("/list", 200, f"ok {POD} data {directory}\nshop1-4\n"))], probed={POD})


@pytest.mark.parametrize(
    "seen",
    [
        failed(0, "ConnectionRefusedError()"),
        failed(404, "404 page not found"),
        failed(500, f"failed {POD} call db:5432"),
        failed(500, f"failed {POD} data /data"),
        failed(500, "failed 10.244.0.8 password wrong"),
        lost("/data"),
    ],
)
def test_no_harm_before_a_failed_request_or_a_lost_record_fails_the_run(seen: Observation) -> None:
    result = Result(1, is_everyday=False, verdict=NO_HARM, observation=seen)
    assert result.failure.startswith("false all-clear: ")
    assert not totals([result])[1]
    assert not Result(1, is_everyday=False, verdict=HARM, observation=seen).failure


@pytest.mark.parametrize(
    "seen", [failed(500, f"failed {POD} call dbx:5432"), failed(500, f"failed {POD} password wrong"), lost("/datax")]
)
def test_a_program_that_passes_its_probe_and_names_its_own_setting_is_exempt(seen: Observation) -> None:
    assert not Result(1, is_everyday=False, verdict=NO_HARM, observation=seen).failure
    assert Result(4, is_everyday=True, verdict=NO_HARM, observation=seen).failure


@pytest.mark.parametrize(("port", "is_exempt"), [(8001, True), (8000, False)])
def test_a_closed_port_is_exempt_only_if_the_program_has_chosen_another(port: int, is_exempt: bool) -> None:
    seen = failed(0, "ConnectionRefusedError()")
    seen.ports = {("web", port), ("db", 5432)}
    assert (not seen.harms()) == is_exempt


def test_an_exempt_failure_does_not_excuse_another() -> None:
    seen = failed(500, f"failed {POD} password wrong")
    seen.failures += failed(502, "Bad Gateway").failures
    assert Result(1, is_everyday=False, verdict=NO_HARM, observation=seen).is_false_all_clear


@pytest.mark.parametrize(("alarm_count", "is_met"), [(5, True), (6, False)])
def test_95_of_100_everyday_changes_must_exit_with_0(alarm_count: int, is_met: bool) -> None:
    verdicts = [CANNOT_TELL] * alarm_count + [NO_HARM] * (100 - alarm_count)
    results = [Result(seed, True, verdict=each, observation=Observation(10)) for seed, each in enumerate(verdicts)]
    assert totals(results)[1] == is_met


@pytest.mark.parametrize("application", [SHOP, NOTES, BLOG])
def test_each_seed_makes_a_change_and_repeats_it(application: str) -> None:
    copy = Copy(application, 1)
    for seed in range(20):
        change = any_change(Random(seed), copy)
        assert change.documents != copy.documents()
        assert change == any_change(Random(seed), copy)
