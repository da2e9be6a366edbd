"""Goal: this version takes over the history, the bin and the volume backups that a release has written. Method: it
starts with real containers on a host that the release has used (tests/compatibility/old_stores/used_host.py).

The host keeps its history for a century, and the bin doubts the clock for an hour, so the recordings do not expire.
The commands are knarr's own, so that a run with tests/chaos/drill/clock.c preloaded can check this."""

import base64
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from knarr.agent.daemons.containerd import import_images

from tests.cluster.backup.test_old_stores import RELEASES, unpack
from tests.compatibility.old_stores import used_host
from tests.support.clusters import KNARR, eventually, logs
from tests.support.hosts import HostCluster, hosts
from tests.support.local_volumes import directory_of, volume_command


@pytest.fixture(scope="module", params=RELEASES[4:])
def host(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, images: Path
) -> Iterator[HostCluster]:
    directory = tmp_path_factory.mktemp("old")
    unpack(f"{request.param}-host", directory, "")
    with hosts(1) as [(namespace, address)]:
        made = used_host.host_in(directory, namespace, address, KNARR)
        try:
            done = made.up()
            assert done.code == 0, done.err + logs(made)
            import_images(f"unix://{made.socket}", images)
            yield made
        finally:
            done = made.down("--purge")
            assert done.code == 0, done.err


def recorded(host: HostCluster, name: str) -> Any:
    return json.loads((host.data_dir.parent / name).read_text())


def without_additions(found: Any, expected: Any) -> Any:
    """`found`, without the keys that `expected` lacks. Later releases may add keys to their JSON."""
    if isinstance(found, dict) and isinstance(expected, dict):
        return {key: without_additions(value, expected[key]) for key, value in found.items() if key in expected}
    if isinstance(found, list) and isinstance(expected, list) and len(found) == len(expected):
        return list(map(without_additions, found, expected, strict=False))
    return found


def entries_about(host: HostCluster, kind: str, name: str) -> list[dict[str, Any]]:
    """The release's entries that have changed this object, newest first."""
    entries = recorded(host, "history.json")
    return [entry for entry in entries if (kind, name) in {(each["kind"], each["name"]) for each in entry["changes"]}]


def rows_in_pod(host: HostCluster, namespace: str) -> str:
    return eventually(lambda: host.ok("exec", "-n", namespace, "db-0", "--", "cat", "/data/rows"))


def test_the_history_has_the_same_entries(host: HostCluster) -> None:
    expected = recorded(host, "history.json")
    old_ids = {entry["id"] for entry in expected}
    found = [entry for entry in used_host.history(host) if entry["id"] in old_ids]
    assert without_additions(found, expected) == expected
    assert host.json("history", "-A")["gaps"] == []


def test_an_object_is_shown_as_it_was(host: HostCluster) -> None:
    _, creation = entries_about(host, "ConfigMap", "flags")
    assert host.json("get", "-n", "shop", "configmap/flags", "--at", creation["time"])["data"] == {"mode": "old"}


def test_an_edit_is_undone_with_the_value_of_its_secret(host: HostCluster) -> None:
    edit, _ = entries_about(host, "ConfigMap", "flags")
    host.ok("undo", edit["id"], "--yes")
    assert host.json("get", "-n", "shop", "configmap/flags")["data"] == {"mode": "old"}
    assert base64.b64decode(host.json("get", "-n", "shop", "secret/password")["data"]["text"]) == b"old"


def test_a_deleted_namespace_comes_back_with_its_data(host: HostCluster) -> None:
    deletion, _ = entries_about(host, "Namespace", "blog")
    host.ok("undo", deletion["id"], "--yes")
    assert rows_in_pod(host, "blog") == "deleted with its namespace"


def test_a_claim_is_restored_from_the_bin(host: HostCluster) -> None:
    claim = "shop/data-cache-0"
    [entry] = (each for each in recorded(host, "volumes.json")["bin"] if each["claim"] == claim)
    assert entry["id"] in volume_command(host, "restore", claim, "--from", "bin")
    assert (directory_of(host, claim) / "rows").read_text() == "deleted alone"


def test_a_pod_finds_its_volume_and_then_gets_the_data_of_its_backup(host: HostCluster) -> None:
    host.ok("scale", "-n", "shop", "statefulset/db", "--replicas=1")
    assert rows_in_pod(host, "shop") == "present"
    expected = recorded(host, "volumes.json")["backups"]
    found = json.loads(volume_command(host, "list", "--backups", "-o", "json"))
    assert without_additions(found, expected) == expected
    volume_command(host, "restore", "shop/data-db-0", "--from", "backup", "--stop-pods")
    assert rows_in_pod(host, "shop") == "backed up"
