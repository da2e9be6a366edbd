"""Goal: a forked command behaves like the real program. Method: runs both, and compares them."""

import os
import signal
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


@pytest.mark.parametrize("arguments", ["label --local a=b -o yaml -f -", "status --no-such-flag"])
def test_a_script_gets_the_same_from_the_stand_in(server, arguments):
    def run(program):
        script = f"{{ cat | {program} {arguments}; echo $?; }} | cat"
        done = subprocess.run(["sh", "-c", script], input=MANIFEST, capture_output=True, text=True, check=True)
        return done.stdout, done.stderr

    assert run(server.program) == run(KNARR)


def test_the_stand_in_passes_a_signal_on(server, tmp_path):
    os.mkfifo(tmp_path / "fifo")
    with (
        subprocess.Popen([server.program, *LABEL[1:], tmp_path / "fifo"]) as stand_in,
        (tmp_path / "fifo").open("w"),  # This waits until the command has opened it.
    ):
        stand_in.terminate()
        assert stand_in.wait(DEADLINE_SECONDS) == 128 + signal.SIGTERM


def test_a_command_dies_with_its_stand_in(server, tmp_path):
    os.mkfifo(tmp_path / "fifo")
    with (
        subprocess.Popen([server.program, *LABEL[1:], tmp_path / "fifo"], stdout=subprocess.PIPE) as stand_in,
        (tmp_path / "fifo").open("w"),
    ):
        stand_in.kill()
        assert stand_in.communicate(timeout=DEADLINE_SECONDS)[0] == b""  # The command has this pipe too.


def test_only_one_server_of_a_run_leaves_a_command_to_the_real_program(tmp_path):
    with closing(ForkServer(tmp_path)) as first, closing(ForkServer(tmp_path)) as second:
        assert first.run([*LABEL, "-"], MANIFEST, DEADLINE_SECONDS, os.environ) is None
        assert second.run([*LABEL, "-"], MANIFEST, DEADLINE_SECONDS, os.environ).returncode == 0


def test_a_command_that_hangs_is_killed(server: ForkServer, tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "fifo")
    with pytest.raises(subprocess.TimeoutExpired):
        server.run([*LABEL, str(tmp_path / "fifo")], None, 0.5, os.environ)


def test_another_environment_or_program_is_left_to_the_caller(server: ForkServer) -> None:
    assert server.run(LABEL, None, DEADLINE_SECONDS, os.environ | {"PYTHONPATH": "/other"}) is None
    assert server.run(["env", *LABEL], None, DEADLINE_SECONDS, os.environ) is None


def test_the_prefix_of_a_host_is_understood(tmp_path: Path) -> None:
    host = HostCluster(tmp_path, "127.0.0.1", 6443, "cri", namespace="one", hostname="node-1")
    assert split_prefix([*host.prefix, *LABEL]) == (LABEL, "/run/netns/one", "node-1", os.getcwd())
    assert split_prefix([*host.prefix, "env", "--chdir=/srv", *LABEL]) == (LABEL, "/run/netns/one", "node-1", "/srv")
    host.mounts = "/proc/self/ns/mnt"
    assert split_prefix([*host.prefix, *LABEL]).words[0] != str(KNARR)
