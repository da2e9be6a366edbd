"""The pytest plugin: the fixture `knarr_cluster`, a Cluster for each module of tests."""

import sys
from collections.abc import Generator, Iterator
from typing import Any

import pytest

lazy from knarr.testing.cluster import Cluster, running_operators
lazy from knarr.testing.operator import OperatorError


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call() -> Generator[None, Any]:
    """Fail the test during which an operator made a mistake, not a later one."""
    outcome = yield
    if "knarr.testing.operator" not in sys.modules:
        return
    error = outcome.excinfo[1] if outcome.excinfo else None
    for operator in running_operators():
        try:
            operator.raise_mistake()
        except OperatorError as mistake:
            if error is None:
                outcome.force_exception(error := mistake)
            else:
                error.add_note(str(mistake))
        if error is not None:
            operator.annotate(error)


@pytest.fixture(scope="module")
def knarr_cluster() -> Iterator[Cluster]:
    """An in-memory control plane with one hollow node, shared by the tests of a module: use a separate namespace for
    each."""
    with Cluster() as cluster:
        cluster.add_nodes(1)
        yield cluster
