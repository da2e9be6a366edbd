"""Goal: the weekly count of instructions fails when a request gets more expensive. Method: compares made-up counts with
the recorded ones."""

import json

import pytest

from bench.instructions import RECORDED, WORKLOADS, compare


@pytest.mark.parametrize("label", WORKLOADS)
def test_a_count_fails_only_above_five_percent(label: str, capsys: pytest.CaptureFixture[str]) -> None:
    recorded = json.loads(RECORDED.read_bytes())["x86_64"]
    codes = [compare(recorded | {label: int(recorded[label] * factor)}, recorded) for factor in (0.5, 1.049, 1.051)]
    assert codes == [0, 0, 1]
    assert f"above the recorded count: {label}\n" in capsys.readouterr().err
