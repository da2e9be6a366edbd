"""Goal: what nodes tell about pods' files, images and backups leads to the right verdict. Method: tables of reports."""

import json

import pytest
from knarr.conventions.container_troubles import Trouble
from knarr.plan_engine.backups import backup_harms, describe_backup
from knarr.planning.node_images import IMAGES, has_image, summarize_images
from knarr.planning.pod_data import EndedPod, judge_pod


@pytest.mark.parametrize(
    ("paths", "state", "is_replaced", "expected"),
    [
        ({"/data": True}, "unkept-data", True, ["data-lost"]),
        ({"/data": True}, "unkept-files", True, ["data-at-risk"]),
        ({"/data": True}, "slow", True, ["data-at-risk"]),
        ({"/data": True}, "unkept-nothing", True, []),
        ({"/data": False}, "unkept-data", True, []),
        ({"/data": True}, "unkept-data", False, []),
        ({}, "unkept-data", False, ["data-lost"]),
    ],
)
def test_an_ended_pod_loses_what_its_node_finds_outside_scratch_space(paths, state, is_replaced, expected):
    pod = EndedPod("Deployment", "n", "web", "web-1", "uid", "a", paths, is_replaced)
    assert [each.type for each in judge_pod(pod, [Trouble(state, "c", "/data")]).values()] == expected


@pytest.mark.parametrize(
    ("images", "name", "expected"),
    [
        ([["a:1"]], "a:1", True),
        ([["a@sha256:0"]], "a:1@sha256:0", True),
        ([["a:1"]], "a:2", False),
        ([], "a:2", None),
        ([[f"b:{number}"] for number in range(50)], "a:2", None),
        ([[f"b:{number}" for number in range(5)]], "a:2", None),
    ],
)
def test_only_a_whole_list_shows_that_a_node_lacks_an_image(images, name, expected):
    summary = summarize_images({"metadata": {}, "status": {"images": [{"names": each} for each in images]}})
    assert has_image({"metadata": {"annotations": {IMAGES: summary}}}, name) is expected


@pytest.mark.parametrize(
    ("locations", "expected"),
    [
        ({}, []),
        ({"b": "/backups"}, []),
        ({"a": "/backups"}, [("backups", "data")]),
        ({"a": "s3://x"}, [("backups", "lasting")]),
        ({"a": "s3://x", "b": "s3://x"}, []),
        ({"a": "/backups", "b": "/other"}, [("backups", "data")]),
        ({"a": "/backups", "b": "/backups"}, [("data-at-risk", None)]),
    ],
)
def test_a_lost_master_takes_along_the_backups_that_only_it_makes_or_holds(locations, expected):
    listing = {"data": {name: json.dumps({"location": each}) for name, each in locations.items()}}
    found = backup_harms(listing, lost={"a"}, working={"b"})
    assert [(each.type, getattr(each, "impact", None)) for each in found] == expected


def test_the_age_of_the_newest_backup_is_told():
    annotations = {
        "pv.kubernetes.io/provisioned-by": "knarr.dev/local-path",
        "knarr.dev/backup-result": '{"time": "1970-01-01T01:00:00Z"}',
    }
    assert describe_backup({"metadata": {"annotations": annotations}}, 6 * 3600) == "its newest backup is 5h old"
