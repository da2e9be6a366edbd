"""Goal: the output of every kubectl transcript in transcripts/ is the same as with kube-apiserver.
Method: a cluster with one hollow node, as in the recording.
Those in transcripts/commands/ are about kubectl rather than the server. They are only recorded here;
test_own_kubectl.py plays them."""

from pathlib import Path

import pytest

from tests.clients.shell import Shell, awaits_controllers
from tests.support.targets import Target
from tests.support.transcripts import REWRITE, read

FILES = sorted((Path(__file__).parent / "transcripts").glob("**/*.txt" if REWRITE else "*.txt"))


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_transcript(target: Target, path: Path) -> None:
    namespace = target.namespace(f"kubectl-{path.stem}")
    try:
        read(path).play(Shell(target, namespace).ask, awaits_controllers)
    finally:
        target.drop(namespace)
