"""Goal: a node tells what is wrong inside a running container, and leaves healthy ones alone. Method: directories that
stand in for /proc/PID and for cgroups."""

import os
import threading
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from knarr.agent.host.cgroups import Cgroups
from knarr.agent.server import container_mounts, pod_troubles, write_access
from knarr.agent.server.container_mounts import RunningContainer, VolumeMount, examine, judge_space, open_in_root
from knarr.agent.server.pod_troubles import PodTroubles, Subject, without_written_claims
from knarr.agent.server.write_access import User, judge_access, read_user
from knarr.agent.volumes.source import VolumeSource
from knarr.conventions.container_troubles import Trouble

STRANGER = User(54321, frozenset({54321}))
ALL_IDS = (range(1 << 32),)


@pytest.mark.parametrize(
    ("root", "host_rows", "expected"),
    [
        ("{path}", [("8:1", "/"), ("8:2", "{path}")], "covered"),
        ("/", [("8:2", "/")], "detached"),
        ("{path}//deleted", [("8:1", "/")], "detached"),
        ("{path}.old", [("8:1", "/")], "moved"),
    ],
)
def test_a_mount_is_stale_until_the_host_has_its_directory(tmp_path, monkeypatch, root, host_rows, expected):
    inside, path = tmp_path / "root/data", tmp_path / "host"
    inside.mkdir(parents=True)
    path.mkdir()
    (tmp_path / "mountinfo").write_text(f"1 1 8:1 {root.format(path=path)} /data rw - ext4 disk rw\n")
    rows = [container_mounts._Row(device, "/", point.format(path=path), "ext4") for device, point in host_rows]
    read = container_mounts._read_table
    monkeypatch.setattr(container_mounts, "_read_table", lambda each: read(each) if each == tmp_path else rows)

    def states(host_path):
        mounts = [VolumeMount("/data", VolumeSource(host_path=host_path))]
        return [each.state for each in examine(RunningContainer("c", [tmp_path], 0, mounts), 0)]

    assert states(path) == [expected]
    assert states(inside) == []


def test_links_of_a_container_do_not_lead_out_of_its_root(tmp_path):
    (tmp_path / "run/data").mkdir(parents=True)
    (tmp_path / "absolute").symlink_to("/run")
    (tmp_path / "upwards").symlink_to("../../../run")
    (tmp_path / "loop").symlink_to("loop")
    for name in ("absolute", "upwards"):
        with open_in_root(tmp_path, f"/{name}/data") as (directory, point):
            assert point == "/run/data"
            assert os.path.samestat(os.fstat(directory), (tmp_path / "run/data").stat())
    with pytest.raises(OSError, match="symbolic links"), open_in_root(tmp_path, "/loop"):
        pass


@pytest.mark.parametrize(
    ("blocks", "free", "inodes", "free_inodes", "expected"),
    [
        (16384, 0, 10, 5, "full"),
        (16384, 8000, 10, 0, "no-inodes"),
        (16384, 500, 10, 5, None),
        (16, 15, 10, 5, None),
        (0, 0, 0, 0, None),
    ],
)
def test_only_a_mount_without_room_is_full(blocks, free, inodes, free_inodes, expected):
    usage = SimpleNamespace(f_blocks=blocks, f_bavail=free, f_frsize=4096, f_files=inodes, f_ffree=free_inodes)
    assert judge_space(usage) == expected


def access(directory, entries, users=(STRANGER,), started=0):
    """entries: the mode of each, by name. The directory is closed after they were written."""
    earlier = time.time() - 60
    for name, mode in entries.items():
        (Path.mkdir if name.endswith("/") else Path.touch)(directory / name)
        (directory / name).chmod(mode)
        os.utime(directory / name, (earlier, earlier))
    os.utime(directory, (earlier, earlier))
    directory.chmod(0o755)
    descriptor = os.open(directory, os.O_PATH)
    try:
        return judge_access(descriptor, users, started)
    finally:
        os.close(descriptor)


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        ({}, "unwritable-empty"),
        ({"lost+found/": 0o700}, "unwritable-empty"),
        ({"index.html": 0o644}, "unwritable"),
        ({"a/": 0o755, "a/b/": 0o777}, None),
        ({"prepared.log": 0o666}, None),
        ({"row.1": 0o666, "row.2": 0o666}, "locked"),
    ],
)
def test_what_is_below_an_unwritable_directory_decides(tmp_path, entries, expected):
    assert access(tmp_path, entries) == expected


def test_files_that_were_prepared_before_the_start_are_weak_evidence(tmp_path):
    assert access(tmp_path, {"a": 0o666, "b": 0o666}, started=time.time() + 60) == "unwritable"


def test_a_large_volume_is_not_judged(tmp_path, monkeypatch):
    monkeypatch.setattr(write_access, "ENTRIES_MAX", 1)
    assert access(tmp_path, {"a": 0o644, "b": 0o644}) is None


def test_one_process_that_may_write_is_enough(tmp_path):
    assert access(tmp_path, {}, [STRANGER, read_user(Path("/proc/self"))]) is None


@pytest.mark.parametrize(("ids", "expected"), [(ALL_IDS, None), ((range(1 << 30, 1 << 31),), "unwritable-empty")])
def test_a_capability_counts_only_within_its_user_namespace(tmp_path, ids, expected):
    assert access(tmp_path, {}, [STRANGER._replace(overrides=True, mapped_uids=ids, mapped_gids=ids)]) == expected


def test_a_sidecar_need_not_write_what_another_container_may():
    containers = [{"name": name, "volumeMounts": [{"name": "v", "mountPath": "/d"}]} for name in "ab"]
    subject = Subject({"spec": {"containers": containers}}, "", [], {"v": VolumeSource("data")})
    both = [Trouble("unwritable", name, "/d", "data") for name in "ab"]
    assert list(without_written_claims(subject, both[:1])) == []
    assert list(without_written_claims(subject, both)) == both


@pytest.mark.parametrize("unified", [False, True])
@pytest.mark.parametrize(
    ("limit", "used", "refusals", "expected"),
    [("200", 200, 0, 200), ("200", 199, 3, 200), ("200", 199, 0, 0), ("200", 20, 3, 0), ("max", 200, 0, 0)],
)
def test_the_limit_of_processes_is_reached_only_while_it_is_used_up(tmp_path, unified, limit, used, refusals, expected):
    group = tmp_path / ("pod" if unified else "pids/pod")
    (group / "container").mkdir(parents=True)
    (group / "pids.max").write_text(f"{limit}\n")
    (group / "pids.current").write_text(f"{used}\n")
    (group / "container/pids.events").write_text(f"max {refusals}\n")
    assert Cgroups(tmp_path, unified).reached_process_limit("/pod", margin=2) == expected


async def test_a_mount_that_hangs_is_reported_and_holds_only_one_thread(monkeypatch):
    released = threading.Event()
    threads = []

    def find(_subject):
        threads.append(threading.current_thread())
        released.wait()
        yield Trouble("full")

    monkeypatch.setattr(pod_troubles, "WAIT_SECONDS", 0)
    troubles, subjects = PodTroubles(find), [Subject({"metadata": {"uid": "u"}}, "", [], {})]
    try:
        assert await troubles.read(subjects) == {"u": [Trouble("slow")]}
        monkeypatch.setattr(pod_troubles, "HANGING_SECONDS", 0)
        assert await troubles.read(subjects) == {"u": [Trouble("hanging")]}
        assert len(threads) <= 1
    finally:
        released.set()
