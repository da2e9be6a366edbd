"""Goal: a forked command behaves like the real program. Method: runs both, and compares them."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.forked_commands import KNARR, ForkServer, split_prefix
from tests.support.hosts import HostCluster
from tests.support.polling import DEADLINE_SECONDS

MANIFEST = '{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}'
LABEL = [str(KNARR), "label", "--local", "a=b", "-o", "yaml", "-f"]


@pytest.fixture(scope="module")
def server() -> Iterator[ForkServer]:
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("PYTHONUNBUFFERED", raising=False)
        with closing(ForkServer()) as made:
            for verb in ("label", "status"):
                assert made.run([str(KNARR), verb], None, DEADLINE_SECONDS, os.environ) is None
            yield made


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ([*LABEL, "-"], 0),
        ([str(KNARR), "status", "--data-dir", "relative"], 1),
        ([str(KNARR), "status", "--no-such-flag"], 2),
    ],
)
def test_output_and_exit_code_are_the_same(
    server: ForkServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, words: list[str], code: int
) -> None:
    monkeypatch.chdir(tmp_path)
    real = subprocess.run(words, input=MANIFEST, capture_output=True, text=True, check=False)
    assert real.returncode == code, real
    assert vars(server.run(words, MANIFEST, DEADLINE_SECONDS, os.environ)) == vars(real)


def test_a_command_that_hangs_is_killed(server: ForkServer, tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "fifo")
    with pytest.raises(subprocess.TimeoutExpired):
        server.run([*LABEL, str(tmp_path / "fifo")], None, 0.5, os.environ)


def test_another_environment_or_program_is_left_to_the_caller(server: ForkServer) -> None:
    assert server.run(LABEL, None, DEADLINE_SECONDS, os.environ | {"PYTHONPATH": "/other"}) is None
    assert server.run(["env", *LABEL], None, DEADLINE_SECONDS, os.environ) is None


def test_the_prefix_of_a_host_is_understood(tmp_path: Path) -> None:
    host = HostCluster(tmp_path, "127.0.0.1", 6443, "cri", namespace="one", hostname="node-1")
    assert split_prefix([*host.prefix, *LABEL]) == (LABEL, "/run/netns/one", "node-1")
    host.mounts = "/proc/self/ns/mnt"
    assert split_prefix([*host.prefix, *LABEL]).words[0] != str(KNARR)
