"""Goal: `compose exec` and `run` pass bytes and exit codes unchanged, `run` leaves nothing behind, and a stopped
service is no fault. Method: real containers. `tests/manual.sh compose` compares the commands with Docker's."""

import os
import signal
import subprocess

import pytest

from tests.support.clusters import KNARR, run
from tests.support.compose import search_path, write_files
from tests.support.polling import DEADLINE_SECONDS, eventually

PROJECT = """
x-busybox: &busybox {image: "knarr.dev/busybox:1", restart: always, stop_grace_period: 1s}
services:
  store:
    <<: *busybox
    command: sh -c 'echo started; echo stored >/etc/index.html; exec httpd -f -p 80 -h /etc'
    healthcheck: {test: "wget -qO- 127.0.0.1", interval: 1s, start_period: 2m}
    ports: ["80"]
    volumes: ["data:/data"]
  tool:
    <<: *busybox
    profiles: [tools]
    environment: {WORD: "${WORD}", dotted.name: kept}
    volumes: ["data:/data"]
    depends_on: {store: {condition: service_healthy}}
volumes: {data: }
"""
BLOB = bytes(range(256)) * 4000 + b"\r\nno line end"


@pytest.fixture
def compose(real, tmp_path):
    directory = write_files(tmp_path / "daily", {"compose.yaml": PROJECT, ".env": "WORD=hidden"})

    def start(*arguments):
        interruptible = ["env", "--default-signal=INT"]  # A suite that runs in the background ignores SIGINT.
        command = [*real.prefix, *interruptible, KNARR, "compose", "--data-dir", real.data_dir, *arguments]
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        return subprocess.Popen(command, cwd=directory, env=os.environ | {"PATH": search_path()}, **pipes)

    def compose(*arguments, stdin=b"", code=0):
        with start(*arguments) as process:
            out, err = process.communicate(stdin, timeout=5 * DEADLINE_SECONDS)
        assert process.returncode == code, err.decode(errors="replace")
        return out

    compose.start = start
    yield compose
    compose("down", "--volumes", "--yes")


def test_the_daily_commands_reach_real_containers(real, compose):
    script = "echo $WORD $(wget -qO- store); echo noise >&2; cat >/data/blob; exit 3"
    assert compose("run", "--rm", "tool", "sh", "-c", script, stdin=BLOB, code=3) == b"hidden stored\n"
    assert b"dotted.name=kept" in compose("run", "tool", "env").splitlines()
    assert compose("exec", "-T", "store", "cat", "/data/blob") == BLOB
    assert compose("exec", "-T", "store", "cmp", "-", "/data/blob", stdin=BLOB) == b""
    assert (
        compose("exec", "-w", "/etc", "-e", "A=b", "store", "sh", "-c", "echo $A $PWD; exit 7", code=7) == b"b /etc\n"
    )
    assert compose("run", "store", "cat", "/data/blob") == BLOB
    assert compose("run", "-v", ".:/given", "store", "cat", "/given/.env") == b"WORD=hidden"
    for verb in ("exec", "run"):  # A command that closes its outputs still gets all its input.
        compose(verb, "store", "sh", "-c", f"exec cat >/data/{verb} 2>&1", stdin=BLOB)
        assert compose("exec", "store", "cat", f"/data/{verb}") == BLOB

    with compose.start("run", "store", "sh", "-c", "echo here; exec httpd -f -p 80") as process:
        assert process.stdout.readline() == b"here\n"
        assert "-run-" in compose("ps", "-q").decode()
        assert "-run-" not in real.ok("get", "endpointslices", "-n", "daily", "-o", "json")
        process.send_signal(signal.SIGINT)
        assert process.wait(DEADLINE_SECONDS) == 130
    kinds = "jobs,pods,secrets"
    eventually(lambda: real.ok("get", kinds, "-n", "daily", "-o", "name").count("\n") == 1)

    compose("stop")
    assert compose("ps", "-q") == b"" and compose("exec", "store", "true", code=1) == b""
    assert run(*real.prefix, KNARR, "why", "-n", "daily", "--kubeconfig", real.kubeconfig).code == 0
    assert "daily/store" not in real.knarr("status").out
    compose("start")
    eventually(lambda: compose("logs") == b"store  | started\n" * 2)
    assert compose("logs", "--tail=1", "--no-log-prefix", "store") == b"started\n"
