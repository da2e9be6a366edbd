"""Goal: `history --erase` learns that the object itself still has a value that was corrected without `apply`."""

import json

import pytest
from knarr.client.field_diff import LAST_APPLIED
from knarr.client.last_applied import has_former_values


@pytest.mark.parametrize(
    ("applied", "live", "expected"),
    [
        ({"data": {"password": "old"}}, {"password": "new"}, True),
        ({"data": {"password": "new"}}, {"password": "new"}, False),
        ({"stringData": {"password": "new"}}, {"password": "bmV3"}, False),
        (None, {"password": "new"}, False),
    ],
)
def test_only_a_value_that_the_object_has_lost_counts(applied, live, expected):
    annotations = {LAST_APPLIED: json.dumps(applied)} if applied else {}
    assert has_former_values({"metadata": {"annotations": annotations}, "data": live}) is expected
