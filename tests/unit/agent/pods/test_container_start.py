"""Goal: termination messages are truncated as in Kubernetes. Method: a file that is too long."""

from dataclasses import replace
from pathlib import Path

from knarr.agent.pods.container_start import read_termination_message
from knarr.agent.pods.podspec import (
    TERMINATION_PATH,
    termination_file,
)
from knarr.agent.runtime import Container, ContainerState

from tests.unit.agent.samples import facts, make


def test_the_end_of_a_termination_message_is_kept(tmp_path: Path) -> None:
    place, subject = replace(facts(), pods_dir=tmp_path), make()
    file = termination_file(place, subject, "c", 0)
    file.parent.mkdir(parents=True)
    file.write_bytes(b"first" + b"x" * 4091 + b"last")
    ended = Container(
        "id", "s", "c", 0, ContainerState.EXITED, 1, annotations={TERMINATION_PATH: "/dev/termination-log"}
    )
    assert read_termination_message(place, subject, ended) == "t" + "x" * 4091 + "last"
