"""Goal: the options of a log request are read as by a kubelet, and select the right lines. Method: a small log."""

from unittest.mock import AsyncMock

import pytest
from knarr.agent.server.logs import LogOptions, Readers, read

LOG = """\
1970-01-01T00:00:10Z stdout F first
damaged
1970-01-01T01:00:20.00+01:00 stdout P sec
1970-01-01T00:00:20.5Z stdout F ond
1970-01-01T00:00:30.000000000Z stderr F third
"""


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ({}, "first\nsecond\nthird\n"),
        ({"sinceTime": "1970-01-01T00:00:10Z"}, "first\nsecond\nthird\n"),
        ({"sinceSeconds": "20"}, "second\nthird\n"),
        ({"sinceSeconds": "19"}, "third\n"),
        ({"sinceSeconds": "1"}, ""),
        ({"tailLines": "0"}, ""),
        ({"limitBytes": "1"}, "f"),
        ({"limitBytes": "6"}, "first\n"),
        ({"sinceSeconds": "20", "timestamps": "1", "limitBytes": "36"}, "1970-01-01T01:00:20.00+01:00 second\n"),
    ],
)
@pytest.mark.parametrize("block_bytes", [7, 1000])
async def test_the_options_select_lines(tmp_path, monkeypatch, query, expected, block_bytes):
    monkeypatch.setattr("knarr.agent.server.logs.BLOCK_BYTES", block_bytes)
    (path := tmp_path / "0.log").write_text(LOG)
    chunks = read(path, LogOptions.parse(query, now=40.0), AsyncMock(return_value=False), Readers())
    assert b"".join([chunk async for chunk in chunks]).decode() == expected


@pytest.mark.parametrize(("name", "value"), [("tailLines", "-1"), ("limitBytes", "0"), ("sinceSeconds", "0")])
def test_a_number_that_is_too_small_is_refused(name, value):
    with pytest.raises(ValueError, match=f"{name}: must be greater than or equal to"):
        LogOptions.parse({name: value}, now=40.0)
