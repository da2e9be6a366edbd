"""Goal: `up --detach` and `down` control the unit, and only a shutdown stops pods. Method: a hollow cluster with its
own /run, processes and network, where a script stands in for systemctl. `tests/manual.sh vm` has the real systemd."""

import json
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.clusters import KNARR, Done, run

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="namespaces need root")

UP = "knarr up --detach --data-dir /run/data --runtime hollow --node-name n --node-ip 192.0.2.7"
UNIT_STATE = "systemctl show --property=UnitFileState knarr.service; systemctl show --property=MainPID knarr.service"
BOOT = """mount -t tmpfs tmpfs /run && mkdir -p /run/systemd/system && ip link set lo up &&
ip address add 192.0.2.7/32 dev lo && knarr unit --data-dir /run/data >/run/systemd/system/knarr.service &&
echo booted && exec cat"""
Shell = Callable[[str], Done]


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    """Runs a command line on a host that has the unit. All processes of that host end with the test."""
    (tmp_path / "systemctl").symlink_to(Path(__file__).with_name("systemctl.sh"))
    path = f"{tmp_path}:{KNARR.parent}:{os.environ['PATH']}"
    command = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "env", f"PATH={path}", "sh", "-c", BOOT]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as host:
        assert host.stdout is not None and host.stdout.readline() == "booted\n"
        enter = ("nsenter", f"--target={host.pid}", "--mount", "--net", f"--pid=/proc/{host.pid}/ns/pid_for_children")
        yield lambda line: run(*enter, "sh", "-ec", line, PATH=path)


def test_the_unit_runs_a_cluster_from_up_until_down_even_behind_a_proxy(shell: Shell) -> None:
    proxy = "export HTTPS_PROXY=http://127.0.0.1:9 NO_PROXY= no_proxy="
    done = shell(f"{proxy}; ulimit -Sn 512; {UP}; knarr get nodes -o name --kubeconfig /run/data/admin.conf")
    assert (done.code, done.out) == (0, "node/n\n"), done
    assert "HTTPS_PROXY=http://127.0.0.1:9\n" in shell("cat /run/data/proxy.env").out
    roles = json.loads(shell("knarr status --data-dir /run/data -o json").out)["roles"]
    assert shell(UNIT_STATE).out == f"enabled\n{roles['supervisor']['pid']}\n"
    soft, hard = shell(f"grep 'open files' /proc/{roles['agent']['pid']}/limits").out.split()[3:5]
    assert soft == hard

    done = shell("knarr down --data-dir /run/data")
    assert (done.code, done.err) == (0, "knarr.service disabled\nservers ended\n")
    assert shell(UNIT_STATE).out == "disabled\n0\n"
    assert "stopping the pods" not in shell("cat /run/journal").out

    done = shell(f"{UP}; touch /run/systemd/system/stopping; systemctl stop knarr.service; cat /run/journal")
    assert "the machine is shutting down, stopping the pods" in done.out, done
    assert shell(UNIT_STATE).out == "enabled\n0\n"


def test_a_failed_start_of_the_unit_names_its_cause_and_is_not_retried(shell: Shell) -> None:
    done = shell(f"echo 'kind: Wrong' >/run/profile.yaml; {UP} --scheduler-config /run/profile.yaml")
    assert done.code == 1 and "starting knarr.service\nerror: " in done.err and "profile.yaml" in done.err, done
    assert shell(UNIT_STATE).out == "disabled\n0\n"
