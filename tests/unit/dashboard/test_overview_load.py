"""Goal: a node's load is a percentage that a bar can show."""

import pytest
from knarr.dashboard.overview import _percent


@pytest.mark.parametrize(("used", "available", "shown"), [(1, 2, 50), (2.02, 2, 100), (None, 2, None), (1, 0, None)])
def test_the_load_is_at_most_100_percent(used, available, shown):
    assert _percent(used, available) == shown
