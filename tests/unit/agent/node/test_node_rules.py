"""The single rules for a node's shares of its disks, its pressure, its resources and what it reports."""

from collections import Counter
from types import SimpleNamespace as Fake

import pytest
from knarr.agent.node import conflicts, disk_shares, image_status, machine, pressure, status
from knarr.agent.node.disk_accounting import DiskAccounting
from knarr.agent.node.disk_shares import BEYOND_SHARE, CLEANUP_ANNOTATION, DiskShares, Forecast, Shortage
from knarr.agent.node.pressure import NamespaceUsage, Observation, PodDiskUsage
from knarr.agent.runtime import Image
from knarr.conventions.volume_reports import UNCONFIRMED_PREFIX
from knarr.volumes.disk.listed_claims import has_unknown_claim
from knarr.volumes.disk.local_volumes import Record
from knarr.volumes.node import report as volume_report

SIGNAL = "nodefs.available"
DISK = Observation(50, 1000)


def pod(namespace="hog", cleans=False, message=""):
    annotations = {CLEANUP_ANNOTATION: "true"} if cleans else {}
    return {"metadata": {"namespace": namespace, "annotations": annotations}, "status": {"message": message}}


def shares_with_a_hog():
    shares = DiskShares(has_reserve=True)
    shares.update_signals([SIGNAL], 0)
    shares.shortages[SIGNAL].record_scan(NamespaceUsage(Counter(hog=900)), DISK, 100, 0)
    return shares


@pytest.mark.parametrize(
    ("before", "claims", "named"),
    [
        ({}, {"a": 20, "tiny": 9}, {"a": 2}),
        ({"a": 50}, {"a": 540}, {"a": 50}),
        ({"a": 50}, {"a": 550}, {"a": 55}),
        ({"a": 2}, {}, {}),
        ({"a": 50}, {"a": 500, "b": 40}, {"a": 50}),
        ({"a": 50}, {"a": 500, "b": 50}, {"a": 50, "b": 5}),
        ({"a": 30, "b": 20, "c": 10}, {"a": 300, "b": 200, "c": 100, "d": 140}, {"a": 30, "b": 20, "c": 10}),
        ({"a": 30, "b": 20, "c": 10}, {"a": 300, "b": 200, "c": 100, "d": 150}, {"a": 30, "b": 20, "d": 15}),
    ],
)
def test_the_named_claims_change_only_with_a_large_difference(before, claims, named):
    assert disk_shares.largest_claims(NamespaceUsage(claims=Counter(claims)), DISK, before) == named


@pytest.mark.parametrize(
    ("polls", "expected"),
    [({0: 100, 0.5: 90}, 80), ({0: 100, 2: 80}, 70), ({0: 80, 1: 100}, 100), ({0: 900, 1: 100, 1.5: 90, 2: 90}, 80)],
)
def test_the_forecast_follows_the_fall_of_the_last_second(polls, expected):
    forecast = Forecast()
    for now, available in polls.items():
        forecast.record(available, now)
    assert forecast.available_in(1) == expected


@pytest.mark.parametrize(
    ("is_critical", "excess", "has_pressure", "predates_agent", "is_victim"),
    [
        (False, 10, False, True, True),
        (False, 9, False, False, False),
        (False, 500, True, False, False),
        (True, 100, True, False, True),
        (True, 99, False, False, False),
        (True, 100, False, True, False),
    ],
)
def test_an_idle_pod_is_evicted_only_if_that_frees_enough(is_critical, excess, has_pressure, predates_agent, is_victim):
    pods = {"large": PodDiskUsage("hog", is_critical, 500, excess), "small": PodDiskUsage("hog", False, 1, 1)}
    usage = NamespaceUsage(Counter(hog=900), pods=pods)
    shortage = Shortage(0, predates_agent)
    shortage.record_scan(usage, DISK, 100, 0)
    assert shortage.select_victims(usage, 1000, has_pressure) == ({"large"} if is_victim else set())


@pytest.mark.parametrize(
    ("sizes", "victims"), [((108, 101), ""), ((108, 103), "a"), ((111, 50), "a"), ((106, 106), "ab")]
)
def test_writers_share_one_allowance_that_deleting_does_not_enlarge(sizes, victims):
    shortage = Shortage(0, False)
    for used in ((100, 100), sizes):
        pods = {uid: PodDiskUsage("hog", False, size, 0) for uid, size in zip("ab", used, strict=True)}
        usage = NamespaceUsage(Counter(hog=900), pods=pods)
        shortage.record_scan(usage, DISK, 100, 0)
    assert shortage.select_victims(usage, 1000, False) == set(victims)


def test_a_cleanup_pod_waits_only_after_another_was_evicted():
    shares = shares_with_a_hog()
    shares.record_eviction(pod(), 0)
    assert not shares.reason_to_wait(pod(cleans=True))
    shares.record_eviction(pod(cleans=True), 0)
    for now, waits in ((299, True), (300, False)):
        shares.update_signals([SIGNAL], now)
        assert bool(shares.reason_to_wait(pod(cleans=True))) == waits
    assert [shares.is_freeing_space(each) for each in (pod(cleans=True), pod(), pod("other", True))] == [
        True,
        False,
        False,
    ]


@pytest.mark.parametrize(
    ("is_measured", "message", "reason"),
    [(False, BEYOND_SHARE, BEYOND_SHARE), (True, BEYOND_SHARE, ""), (False, "other", "")],
)
def test_a_waiting_pod_keeps_its_reason_until_the_first_scan(is_measured, message, reason):
    shares = DiskShares(has_reserve=True)
    shares.is_measured = is_measured
    assert shares.reason_to_wait(pod(message=message)) == reason


@pytest.mark.parametrize(
    ("pressures", "frees_disk", "is_admitted"),
    [(["DiskPressure"], True, True), (["DiskPressure"], False, False), (["DiskPressure", "PIDPressure"], True, False)],
)
def test_a_cleanup_pod_passes_only_disk_pressure(pressures, frees_disk, is_admitted):
    assert (pressure.check_admission({"spec": {"containers": []}}, pressures, frees_disk) is None) == is_admitted


@pytest.mark.parametrize(("value", "text"), [(0, "0"), (1025, "1025"), (2048, "2Ki"), (1 << 50, "1Pi")])
def test_bytes_get_the_largest_exact_unit(value, text):
    assert pressure.format_bytes(value) == text


def test_only_extended_resources_that_differ_are_patched():
    capacity = {"cpu": "2", "kubernetes.io/own": "1", "a.example/new": "1", "a.example/same": "1"}
    status = {"capacity": capacity, "allocatable": {"a.example/same": "1", "a.example/gone": "1"}}
    assert machine.extended_resources_patch(status) == {"a.example/new": "1", "a.example/gone": None}


def test_a_conflict_is_announced_once_and_withdrawn():
    changes = []
    reports = conflicts.Conflicts(lambda: changes.append(reports.metadata_patch({})))
    for message in ("", "taken", "taken"):
        reports.report("dns", message)
    marks = {"annotations": {conflicts.KEY: '{"dns": "taken"}'}, "labels": {conflicts.KEY: "true"}}
    assert changes == [marks] and reports.metadata_patch(marks) == {}
    reports.report("dns", "")
    assert reports.metadata_patch(marks) == {field: {conflicts.KEY: None} for field in marks}


def test_loaded_images_are_listed_first_and_nameless_ones_never():
    images = [
        Image("1", size=9),
        Image("2", (), ("digest",), 2),
        Image("3", ("large",), size=5),
        Image("4", ("other", "own"), size=1),
    ]
    listed = image_status.listed_images(images, {"own": "own@1"})
    assert [each["names"] for each in listed] == [["own@1", "own", "other"], ["large"], ["digest"]]


def test_a_node_reports_a_loaded_image_in_its_list_or_its_annotation():
    listed = [{"names": ["a", "a@1"]}, {"names": ["c"]}]
    loaded = {"a": "a@1", "b": "b@1"}
    more = image_status.more_loaded_images(listed, loaded)
    node = {"metadata": {"annotations": {image_status.MORE_IMAGES_ANNOTATION: more}}, "status": {"images": listed}}
    assert "," not in more and image_status.more_loaded_images([], loaded) == ""
    assert [image_status.reports_image(node, each[0], each) for each in ("a@1", "b@1", "a@2", "b@2")] == [
        True,
        True,
        False,
        False,
    ]


@pytest.mark.parametrize("kind", ["MemoryPressure", "DiskPressure", "PIDPressure"])
def test_each_pressure_sets_only_its_own_condition(kind):
    assert [each["type"] for each in status.conditions([kind], "") if each["status"] == "True"] == [kind, "Ready"]


@pytest.mark.parametrize(
    ("change", "heartbeat", "times"),
    [
        ({}, False, ("old", "old")),
        ({}, True, ("old", "new")),
        ({"reason": "other"}, False, ("old", "new")),
        ({"message": "other"}, False, ("old", "new")),
        ({"status": "False"}, False, ("new", "new")),
    ],
)
def test_the_times_of_a_condition_move_only_for_a_reason(change, heartbeat, times):
    ready = {"type": "Ready", "status": "True", "reason": "r", "message": "m"}
    (after,) = status.with_timestamps(
        [ready | change], status.with_timestamps([ready], [], "old", False), "new", heartbeat
    )
    assert (after["lastTransitionTime"], after["lastHeartbeatTime"]) == times


@pytest.mark.parametrize(
    ("is_reused", "listed", "is_marked", "is_unknown"),
    [
        ("", "", True, False),
        ("true", "v", False, True),
        ("true", "v,v@uid", False, False),
        ("true", "v,v@uid", True, True),
    ],
)
def test_a_second_claim_is_unknown_until_it_is_listed_and_confirmed(is_reused, listed, is_marked, is_unknown):
    annotations = {volume_report.ANNOTATION: listed} | ({UNCONFIRMED_PREFIX + "v": "a/b"} if is_marked else {})
    assert has_unknown_claim(annotations, "v", Record(claim_uid="uid", is_reused=is_reused)) == is_unknown
    assert not has_unknown_claim(annotations, "v", None)


async def test_a_namespace_pays_for_its_share_of_images_and_for_its_volumes_even_in_the_bin(tmp_path):
    records = {"own": Record(claim="a/data", size="30"), "missing": Record(claim="a/missing"), "unclaimed": None}
    entries = [
        Fake(path=tmp_path, record={"size": "99"}, claim="b/old", is_whole=is_whole) for is_whole in (True, False)
    ]
    volumes = Fake(
        names=records.keys,
        record=records.get,
        expected=lambda name: tmp_path / name if name == "missing" else tmp_path,
        bin=Fake(entries=entries.copy),
    )
    disk = DiskAccounting(tmp_path, None, lambda: None, volumes, Fake(measure=lambda _: Fake(bytes=50, files=2)), None)
    disk.record_users(Fake(namespace=name, image_ids=lambda: ["shared", "digest"]) for name in "ab")
    disk.record_images([Image("shared", size=8), Image("loaded", ("other", "kept"), ("digest",), 500)], ["kept"])
    space, inodes = (await disk.usage_by_signal([SIGNAL, "nodefs.inodesFree"], [], {})).values()
    assert (space.used, space.persistent, space.requested) == (
        {"a": 54, "b": 54},
        {"a": 50, "b": 50},
        {"a": 30, "b": 50},
    )
    assert (+space.claims, inodes.used, +inodes.requested) == ({"a/data": 50}, {"a": 2, "b": 2}, {})
