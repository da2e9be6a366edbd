"""Goal: a child returns its whole result, also on a portable build of Python. Method: real children."""

import os

from knarr.cluster.child import compute_in_child


def test_a_large_result_arrives_without_pythons_memfd_create(monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    result = os.urandom(1 << 20)
    assert compute_in_child(lambda: result, "failed") == result
