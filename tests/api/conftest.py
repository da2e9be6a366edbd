"""Fixtures of the API tests."""

from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from knarr.testing.cluster import Cluster

from tests.api.teams import populate
from tests.support import objects
from tests.support.servers import Composed
from tests.support.targets import Target, given


@pytest.fixture
def composed(tmp_path: Path) -> Iterator[Composed]:
    """An `ApiServer` in its own process, with the namespace `bench`. It has no controllers."""
    with Composed(tmp_path / "composed", "127.0.0.22") as server:
        with server.connect() as client:
            objects.prepare_namespace(client)
        yield server


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    """A server without controllers that has the users and objects of teams.py, or the one of TARGET_KUBECONFIG."""
    directory = tmp_path_factory.mktemp("shared")
    with ExitStack() as stack:
        target = given(directory) or Target(stack.enter_context(Cluster(controllers=())).kubeconfig, directory)
        stack.enter_context(closing(target))
        populate(target)
        yield target
