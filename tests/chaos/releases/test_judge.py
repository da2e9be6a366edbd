"""Goal: the judge of releases finds each kind of fault. Method: results that differ from a good one in one field."""

from dataclasses import replace

import pytest

from tests.chaos.releases.causes import CAUSES, Expected
from tests.chaos.releases.judge import Result
from tests.chaos.verdicts.judge import Observation, Response

REFUSED = Result("crash", "apply", Expected.UNNOTICED, code=1, during=Observation(10), serving={"1"}, wanted="1")
LIST = Response("/list", 200, "ok")


def failing_at(*times: float) -> Observation:
    return Observation(10, failures=[Response("/put/1", 502, "", each, each + 1) for each in times])


@pytest.mark.parametrize(
    ("fields", "faults"),
    [
        ({}, []),
        ({"code": 0}, ["the command exited with 0"]),
        ({"expected": Expected.RELEASED}, ["the command exited with 1"]),
        ({"clue": "code 3", "output": "invalid file"}, ["the command did not say `code 3`"]),
        ({"during": Observation()}, ["no request was sent"]),
        ({"during": failing_at(3)}, ["1 requests failed"]),
        ({"expected": Expected.BACK_SOON, "during": failing_at(3, 17)}, []),
        ({"expected": Expected.BACK_SOON, "during": failing_at(3, 18)}, ["requests failed for 16.0 s"]),
        ({"expected": Expected.BACK_SOON, "has_stopped_database": True}, ["the database was stopped"]),
        ({"expected": Expected.DATABASE_BACK_SOON, "needed_undo": True}, ["it did not go back by itself"]),
        ({"expected": Expected.DATABASE_UNDONE, "afterwards": Observation(losses=[(2, LIST)])}, ["2 records are lost"]),
        ({"afterwards": failing_at(3)}, ["it still fails: /put/1: 502: "]),
        ({"changed": ["services/web"]}, ["not taken back: services/web"]),
        ({"serving": {"1", "2"}}, ["['1', '2'] serve instead of the release 1"]),
    ],
)
def test_a_result_has_exactly_these_faults(fields: dict[str, object], faults: list[str]) -> None:
    assert replace(REFUSED, **fields).faults == faults


def test_there_are_twenty_causes() -> None:
    assert len({each.name.partition("/")[0] for each in CAUSES}) == 20
