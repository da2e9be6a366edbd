"""Goal: the history outlives the master that recorded it, and erasing and switching off reach all masters. Method:
hollow masters, which are replaced with the commands."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from knarr.apiserver.history.options import PATH

from tests.cluster.history.generated import all_changes, get
from tests.cluster.hosts.test_masters import Group
from tests.support.clusters import KNARR, Cluster, eventually, free_port, run
from tests.support.virtual_addresses import frozen

MAPS = "/api/v1/namespaces/default/configmaps"


@pytest.fixture
def group(tmp_path: Path) -> Iterator[Group]:
    yield Group(tmp_path, free_port("127.0.0.1"), {})
    for file in tmp_path.glob("*/config.json"):
        run(KNARR, "reset", "--yes", "--data-dir", file.parent)


def knarr(master: Cluster, *words: str) -> str:
    done = run(KNARR, *words, "--data-dir", master.data_dir)
    assert done.code == 0, done
    return done.out


def create(master: Cluster, name: str) -> None:
    """It waits while the masters elect a leader."""
    body = {"metadata": {"name": name, "labels": {"test": "history"}}}
    eventually(lambda: master.http("POST", MAPS, body)[0] in (201, 409))


def edits(master: Cluster) -> list[dict]:
    with suppress(OSError):
        return all_changes(master, "labelSelector=test%3Dhistory")
    return []


def join(group: Group, name: str, through: Cluster) -> Cluster:
    group.told["server"] = f"https://{through.address}:{through.port}"
    done = group.join(name, "--master", token="master_token")
    assert done.code == 0, done.err
    return group.of(name)


def check_replacing_masters(group: Group, *store_flags: str) -> None:
    first = group.of("m1")
    flags = ("--node-name", "m1", "--node-ip", first.address, "--port", str(first.port), "--runtime", "hollow")
    group.told = json.loads(knarr(first, "init", "-o", "json", *flags, *store_flags))
    create(first, "alone")
    create(first, "mistake")
    second, third = (join(group, name, first) for name in ("m2", "m3"))
    create(second, "together")
    recorded = edits(first)
    assert [(each["name"], each["user"]) for each in recorded] == [
        (name, "kubernetes-admin") for name in ("alone", "mistake", "together")
    ]
    for master in (second, third):
        eventually(lambda master=master: edits(master) == recorded)
        then = get(master, f"{PATH}/at/{recorded[1]['time']}{MAPS}/alone")
        assert then["metadata"]["resourceVersion"] == str(recorded[0]["revision"])

    knarr(third, "down")
    if not store_flags:
        with frozen(second, ("server",)):
            eventually(lambda: get(first, PATH)["stale"])
        eventually(lambda: not get(first, PATH)["stale"])
    create(second, "away")
    incomplete = run(KNARR, "history", "configmap/mistake", "--erase", "--yes", "--kubeconfig", second.kubeconfig)
    assert incomplete.code == 1 and re.findall(r"(m\d) may still have it", incomplete.err) == ["m3"], incomplete
    assert third.up().code == 0
    eventually((third.data_dir / "history/erased").exists)
    eventually(lambda: [each["name"] for each in edits(third)] == ["alone", "together", "away"])

    knarr(first, "reset", "--yes")
    create(second, "lost")
    if not store_flags:  # On etcd, only running masters are members.
        knarr(second, "member", "remove", "m1")
    fourth = join(group, "m4", second)
    recorded = edits(second)
    assert [each["name"] for each in recorded] == ["alone", "together", "away", "lost"]
    eventually(lambda: edits(fourth) == recorded)
    then = get(fourth, f"{PATH}/at/{recorded[0]['revision']}{MAPS}?labelSelector=test%3Dhistory")
    assert [each["metadata"]["name"] for each in then["items"]] == ["alone"]

    fourth.restart("--disable", "history")
    eventually(lambda: not any((each.data_dir / "history").exists() for each in (second, third, fourth)))


def test_the_history_survives_the_loss_of_its_master(group: Group) -> None:
    check_replacing_masters(group)
