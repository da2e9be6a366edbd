"""Goal: a name in a user's reference does not stay in memory. Method: count the references to the string."""

import sys

from knarr.client import Resource


def test_a_long_name_is_quoted_but_not_cached() -> None:
    name = "/" * 10_000
    references = sys.getrefcount(name)
    assert Resource("", "v1", "pods", "Pod").path("d", name).endswith("%2F" * 10_000)
    assert sys.getrefcount(name) == references
