"""Goal: every HTTP exchange in exchanges/ gets the same response as from kube-apiserver. Method: recorded
responses."""

from pathlib import Path

import pytest

from tests.api.player import Player
from tests.support.targets import Target
from tests.support.transcripts import read

FILES = sorted((Path(__file__).parent / "exchanges").glob("*.txt"))


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_exchanges(target: Target, path: Path) -> None:
    namespace = target.namespace(f"api-{path.stem}")
    try:
        read(path).play(Player(target, namespace).ask)
    finally:
        target.drop(namespace)
