"""Goal: a kill for memory is a fault only while its victim is missing, or if it recurs. Method: given kernel logs."""

import time
from types import SimpleNamespace

import pytest
from knarr.agent.host.cgroups import Cgroups
from knarr.agent.server import killed_processes
from knarr.agent.server.killed_processes import Process, examine_kills, find_victims, judge_kills
from knarr.kits.system.kernel_log import Message

NOW = 10_000
MASTER = Process("php-fpm", 0)


@pytest.mark.parametrize(
    ("ages", "living", "expected"),
    [
        ([100], [MASTER], "killed-and-missing"),
        ([100], [MASTER, Process("sleep", NOW)], "killed-and-missing"),
        ([100], [MASTER, Process("php-fpm", NOW - 99)], "killed"),
        ([10], [MASTER], "killed"),
        ([5000], [MASTER], "killed-and-missing"),
        ([], [MASTER], "killed"),
        ([500, 300, 100], [Process("php-fpm", NOW)], "killed-often"),
        ([2000, 300, 100], [Process("php-fpm", NOW)], "killed"),
        ([102, 101, 100], [Process("php-fpm", NOW)], "killed"),
    ],
)
def test_the_time_and_the_successor_of_a_victim_decide(ages, living, expected):
    assert judge_kills([Process("php-fpm", NOW - age) for age in ages], living, NOW)[0] == expected


def test_kills_still_count_after_they_have_left_the_log_of_the_kernel(monkeypatch):
    line = "oom-kill:constraint=x,task_memcg=/pod/rotated,task=worker,pid=7,uid=0"
    messages = [Message(time.monotonic() - age, line) for age in (300, 200, 100)]
    monkeypatch.setattr(killed_processes, "KernelLog", lambda: SimpleNamespace(read=lambda: messages))
    monkeypatch.setattr(killed_processes, "_clock_offset_after", lambda _: 0.0)
    assert examine_kills("rotated", []) == ("killed-often", "worker")
    messages.clear()
    assert examine_kills("rotated", []) == ("killed-often", "worker")


def test_only_the_victims_of_this_container_count():
    line = "oom-kill:constraint=CONSTRAINT_MEMCG,nodemask=(null),cpuset=x,mems_allowed=0,oom_memcg=/pod"
    messages = [Message(1, f"{line},task_memcg=/pod/{each},task=a, b,pid=7,uid=0") for each in ("abc", "def")]
    assert find_victims([Message(0, "abc"), *messages], "abc") == [Process("a, b", 1)]


@pytest.mark.parametrize(
    ("unified", "file"), [(True, "pod/c/memory.events"), (False, "memory/pod/c/memory.oom_control")]
)
def test_both_versions_of_cgroups_count_kills(tmp_path, unified, file):
    assert Cgroups(tmp_path, unified).oom_kills("/pod/c") == 0
    (tmp_path / file).parent.mkdir(parents=True)
    (tmp_path / file).write_text("oom_kill_disable 0\noom_kill 2\n")
    assert Cgroups(tmp_path, unified).oom_kills("/pod/c") == 2
