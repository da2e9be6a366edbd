"""RFC 3339 times, as all of knarr's Python code reads and writes them."""

from datetime import timedelta

import pytest
from knarr.kits.text import timestamps


@pytest.mark.parametrize("value", [None, "", "soon", "2026-01-02T03:04:05", 7])
def test_an_invalid_field_counts_as_missing(value):
    assert timestamps.time_or_none(value) is None
    assert timestamps.seconds_or_zero(value) == 0


def test_a_duration_can_be_added_to_the_last_valid_time():
    assert (timestamps.time_or_none("9999-12-31T23:59:59Z") + timedelta(seconds=2**31)).year == 9968


def test_times_are_printed_in_utc_with_the_precision_of_their_type():
    text = "2026-01-02T03:04:05.12345678+01:00"
    assert timestamps.format_time(timestamps.parse_time(text)) == "2026-01-02T02:04:05Z"
    assert timestamps.format_micro_time(timestamps.seconds_or_zero(text)) == "2026-01-02T02:04:05.123456Z"
    assert timestamps.format_nanoseconds(timestamps.parse_nanoseconds(text)) == "2026-01-02T02:04:05.123456780Z"
