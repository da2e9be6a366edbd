"""Fixtures that keep the temporary files of a run small.

Each store preallocates 64 MiB, and pytest itself keeps all files of its last three runs.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from knarr.kits import tree

SESSION_DIRECTORY = "session"


@pytest.fixture(scope="session")
def session_tmp_path(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The only temporary directory that outlasts a test file."""
    return tmp_path_factory.mktemp(SESSION_DIRECTORY, numbered=False)


@pytest.fixture(scope="module", autouse=True)
def empty_temporary_directories(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[None]:
    """Empty the directories of a file whose tests have all passed.

    They stay, unlike with `tmp_path_retention_policy`, so that no name is used twice: a node derives its id from it.
    """
    base = tmp_path_factory.getbasetemp()
    kept = {*base.iterdir(), base / SESSION_DIRECTORY}
    earlier_failures = request.session.testsfailed
    yield
    if request.session.testsfailed > earlier_failures:
        return
    for directory in set(base.iterdir()) - kept:
        if not directory.is_symlink():
            with suppress(OSError):  # It is read-only or still in use, and pytest removes it in a later run.
                tree.remove(directory)
                directory.mkdir()
