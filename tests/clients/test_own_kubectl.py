"""Goal: knarr's implementation of kubectl's commands prints what kubectl does, on both streams. Method: the transcripts
that were recorded with kubectl, played with `knarr` under its name."""

import sys
from pathlib import Path

import pytest

from tests.clients.shell import Shell, awaits_controllers
from tests.support.targets import Target
from tests.support.transcripts import read

FILES = sorted((Path(__file__).parent / "transcripts").rglob("*.txt"))
KNARR = Path(sys.executable).with_name("knarr")


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_transcript(target: Target, path: Path) -> None:
    namespace = target.namespace(f"kubectl-{path.stem}")
    try:
        read(path).play(Shell(target, namespace, str(KNARR)).ask, awaits_controllers)
    finally:
        target.drop(namespace)
