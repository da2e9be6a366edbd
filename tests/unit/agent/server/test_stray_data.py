"""Goal: data beside an empty claim is found, and caches, logs and settings are not. Method: directories that stand in
for /proc/PID and for the container's layer."""

import os

import pytest
from knarr.agent.server.container_mounts import RunningContainer
from knarr.agent.server.stray_data import find_stray_data, find_unkept_data

STARTED = 1_000_000
AT_START, LATER, IN_THE_IMAGE = 1, 100, -100


def write(path, seconds=LATER):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("x")
    os.utime(path, (STARTED + seconds, STARTED + seconds))


def judge(process, other_mounts=""):
    (process / "root/claim").mkdir(parents=True, exist_ok=True)
    (process / "upper").mkdir(exist_ok=True)
    root = f"1 1 0:1 / / rw - overlay overlay rw,lowerdir=/a,upperdir={process}/upper,workdir=/b\n"
    (process / "mountinfo").write_text(root + other_mounts)
    found = find_stray_data(RunningContainer("c", [process], STARTED, []), [("/claim", "data")])
    return found and found.state


@pytest.mark.parametrize(
    ("file", "seconds", "expected"),
    [
        ("opt/clickhouse/store/1/data.bin", LATER, "files-beside-claim"),
        ("var/lib/shop/rows", LATER, "files-beside-claim"),
        ("app/data/thumb1.jpg", LATER, "files-beside-claim"),
        ("var/lib/redis/dump.rdb", LATER, "data-beside-claim"),
        ("var/lib/logrotate/status", LATER, None),
        ("app/images/Thumbs.db", LATER, None),
        ("app/kuma.db", AT_START, "data-beside-claim"),
        ("pumpkin/world/level.dat", LATER, "files-beside-claim"),
        ("app/seed.db", IN_THE_IMAGE, None),
        ("app/data/settings.json", AT_START, None),
        ("etc/nginx/nginx.conf", LATER, None),
        ("tmp/data/work.db", LATER, None),
        ("app/.next/cache/data/page", LATER, None),
        ("app/__pycache__/a", LATER, None),
        ("var/lib/apt/lists/main", LATER, None),
        ("app/data/server.log.1", LATER, None),
        ("app/data/heartbeat", LATER, None),
    ],
)
def test_the_name_place_and_time_of_a_file_decide(tmp_path, file, seconds, expected):
    write(tmp_path / "upper" / file, seconds)
    assert judge(tmp_path) == expected


@pytest.mark.parametrize(
    ("file", "expected"), [("a/rows", None), ("server.log", "data-beside-claim"), ("lost+found/1", "data-beside-claim")]
)
def test_a_claim_with_only_logs_counts_as_empty(tmp_path, file, expected):
    write(tmp_path / "upper/app/shop.db")
    write(tmp_path / "root/claim" / file)
    assert judge(tmp_path) == expected


def test_a_volume_of_the_image_is_outside_the_claim_too(tmp_path):
    write(tmp_path / "root/pg/PG_VERSION", AT_START)
    assert judge(tmp_path, "2 1 8:1 /pods/scratch /pg rw - ext4 disk rw\n") is None
    source = f"/cri/containers/{'a' * 64}/volumes/{'b' * 64}"
    assert judge(tmp_path, f"2 1 8:1 {source} /pg rw - ext4 disk rw\n") == "data-beside-claim"


def test_a_volume_of_the_image_below_the_claim_does_not_fill_it(tmp_path):
    write(tmp_path / "root/claim/data/PG_VERSION", -0.1)  # The runtime records the start after the process has begun.
    source = f"/docker/volumes/{'b' * 64}/_data"
    assert judge(tmp_path, f"2 1 8:1 {source} /claim/data rw - ext4 disk rw\n") == "data-beside-claim"


def test_links_do_not_lead_to_files_of_the_host(tmp_path):
    write(tmp_path / "host/secret.db")
    (tmp_path / "upper").mkdir()
    (tmp_path / "upper/data").symlink_to(tmp_path / "host")
    assert judge(tmp_path) is None


def unkept(process, paths, mounts=""):
    (process / "mountinfo").write_text(mounts)
    found = find_unkept_data(RunningContainer("c", [process], STARTED, []), paths, STARTED - 1)
    return {each.path: each.state for each in found}


@pytest.mark.parametrize(
    ("file", "seconds", "expected"),
    [
        ("rows", LATER, "unkept-data"),
        ("a/shop.db", AT_START, "unkept-data"),
        ("settings.json", AT_START, "unkept-files"),
        ("of-an-init-container.db", -2, "unkept-nothing"),
        ("server.log", LATER, "unkept-nothing"),
    ],
)
def test_a_volume_of_the_pod_is_judged_by_what_its_containers_wrote(tmp_path, file, seconds, expected):
    write(tmp_path / "root/data" / file, seconds)
    assert unkept(tmp_path, ["/data"]) == {"/data": expected}


def test_volumes_of_the_image_end_with_the_pod_too_and_caches_do_not_count(tmp_path):
    write(tmp_path / "root/health/PG_VERSION", -0.1)
    write(tmp_path / "root/var/cache/app/rows")
    mounts = f"2 1 8:1 /docker/volumes/{'b' * 64}/_data /health rw - ext4 disk rw\n"
    assert unkept(tmp_path, ["/var/cache/app"], mounts) == {"/health": "unkept-data"}


@pytest.mark.parametrize(("seconds", "expected"), [(LATER, 1), (AT_START, 1), (IN_THE_IMAGE, 0)])
def test_only_a_file_that_was_written_to_a_volume_of_the_image_is_a_fault(tmp_path, seconds, expected):
    write(tmp_path / "root/data/rows", seconds)
    write(tmp_path / "root/own/rows", seconds)
    (tmp_path / "mountinfo").write_text(f"2 1 8:1 /docker/volumes/{'b' * 64}/_data /data rw - ext4 disk rw\n")
    found = find_unkept_data(RunningContainer("c", [tmp_path], STARTED, []), ["/own"], 0)
    assert [each.detail for each in found if each.state == "data-in-image-volume"] == ["/data/rows"] * expected
