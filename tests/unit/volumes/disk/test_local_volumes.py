"""Goal: the directory of a `local-path` volume is created once, found after a move, and never replaced by an empty one.
Method: a pod's volumes on real directories, which the test moves and deletes; a renamed directory stands for a disk
that is not mounted."""

import asyncio
import shutil
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from knarr.agent.pods.env import Sources
from knarr.agent.volumes import Context, MountLost, PodVolumes
from knarr.agent.volumes.claim import CREATED_ANNOTATION, PROVISIONED_BY
from knarr.client.resources import NODES
from knarr.kits.tasks import Latch
from knarr.volumes.disk.local_volumes import DISK_ID, LocalVolumes, Record, VolumeUnavailable
from knarr.volumes.node.report import ANNOTATION, BIN_ANNOTATION, VolumeReport

from tests.support.memory_api import MemoryApi
from tests.support.polling import until

CONTAINER = {"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}


def pod_volumes(local: LocalVolumes, path: Path, marked: bool = False, container_id: str = "") -> PodVolumes:
    annotations = dict([PROVISIONED_BY]) | ({CREATED_ANNOTATION: "true"} if marked else {})
    volume = {"metadata": {"name": path.name, "annotations": annotations}, "spec": {"local": {"path": str(path)}}}
    pod: dict[str, Any] = {
        "metadata": {"name": "p", "namespace": "ns", "uid": "u"},
        "spec": {"containers": [CONTAINER], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]},
        "status": {"containerStatuses": [{"containerID": container_id}]},
    }
    pod_dir, volume_of = local.records.with_name("pod"), AsyncMock(return_value=volume)
    return PodVolumes(Context(pod, pod_dir, Sources, AsyncMock(), volume_of, mounts=False, local=local))


async def mount(local: LocalVolumes, path: Path, **facts: Any) -> str:
    """The directory that a new pod gets, or why it waits."""
    volumes = pod_volumes(local, path, **facts)
    errors = await volumes.setup()
    return errors["v"] if errors else volumes.container_mounts(CONTAINER, Sources())[0].host_path


def unmount(directory: Path) -> Path:
    away = directory.rename(directory.with_name("away"))
    directory.mkdir()
    return away


def remount(away: Path, directory: Path) -> None:
    shutil.rmtree(directory)
    away.rename(directory)


async def test_a_pod_waits_until_its_directory_is_back(tmp_path: Path) -> None:
    path = tmp_path / "volumes" / "pvc-1"
    assert await mount(LocalVolumes(tmp_path), path) == str(path)
    away, waiting = unmount(path.parent), pod_volumes(LocalVolumes(tmp_path), path)
    assert f"{path} is missing" in (await waiting.setup())["v"] and not path.exists()
    remount(away, path.parent)
    assert await waiting.setup() == {}


@pytest.mark.parametrize(
    ("facts", "is_created"),
    [({"marked": True}, False), ({"container_id": "containerd://1"}, False), ({"container_id": "hollow://1"}, True)],
)
async def test_a_reinstalled_node_learns_from_the_api_that_a_volume_existed(
    tmp_path: Path, facts: dict[str, Any], is_created: bool
) -> None:
    path = tmp_path / "volumes" / "pvc-1"
    await mount(LocalVolumes(tmp_path), path, **facts)
    assert path.exists() is is_created


async def test_a_container_does_not_restart_on_a_directory_that_has_gone(tmp_path: Path) -> None:
    path = tmp_path / "volumes" / "pvc-1"
    volumes = pod_volumes(LocalVolumes(tmp_path), path)
    assert await volumes.setup() == {}
    path.rmdir()
    with pytest.raises(MountLost, match="is missing"):
        volumes.container_mounts(CONTAINER, Sources())
    path.mkdir()
    assert volumes.container_mounts(CONTAINER, Sources())


async def test_volumes_of_earlier_releases_and_damaged_records_count_as_created(tmp_path: Path) -> None:
    local, path = LocalVolumes(tmp_path), tmp_path / "volumes" / "pvc-1"
    path.mkdir(parents=True)
    local.scan()
    path.rmdir()
    assert "is missing" in await mount(local, path)
    (local.records / "pvc-1.json").write_text("")
    assert "is missing" in await mount(local, path)


async def test_a_copied_data_directory_uses_and_removes_only_its_own_volumes(tmp_path: Path) -> None:
    path = tmp_path / "old" / "volumes" / "pvc-1"
    await mount(LocalVolumes(tmp_path / "old"), path)
    local = LocalVolumes(shutil.copytree(tmp_path / "old", tmp_path / "new"))
    assert await mount(local, path) == str(local.default / "pvc-1")
    (local.default / "pvc-1").rmdir()
    assert "is missing" in await mount(local, path)
    local.remove("pvc-1")
    assert path.exists() and not local.names()


async def test_volumes_stay_usable_when_the_setting_changes(tmp_path: Path) -> None:
    paths = []
    for number, directory in enumerate((None, tmp_path / "a", tmp_path / "b")):
        if directory:
            directory.mkdir()
        local = LocalVolumes(tmp_path / "data", directory)
        paths.append(local.directory / f"pvc-{number}")
        assert [await mount(local, path) for path in paths] == list(map(str, paths))
    copy = shutil.copytree(paths[1], tmp_path / "b" / "pvc-1")
    assert "exists twice" in await mount(local, paths[1])
    paths[1].rmdir()
    assert await mount(local, paths[1]) == str(copy)


async def test_no_volume_is_created_on_the_mount_point_of_an_absent_disk(tmp_path: Path) -> None:
    disk = tmp_path / "disk"
    local = LocalVolumes(tmp_path / "data", disk)
    local.scan()
    assert "is not mounted" in await mount(local, disk / "pvc-1") and not disk.exists()
    disk.mkdir()
    local.scan()
    unmount(disk)
    local.scan()
    assert "is not mounted" in await mount(local, disk / "pvc-1") and not any(disk.iterdir())
    (disk / DISK_ID).touch()
    assert await mount(local, disk / "pvc-1") == str(disk / "pvc-1")


def test_a_removal_fails_while_the_disk_is_absent(tmp_path: Path) -> None:
    local = LocalVolumes(tmp_path)
    path = local.open(local.default / "pvc-1", Record(), was_created=False)
    away = unmount(local.default)
    local.open(local.default / "pvc-2", Record(), was_created=False)
    with pytest.raises(VolumeUnavailable, match=r"is not mounted.*patch pv pvc-1 .*Retain.*delete pv pvc-1"):
        local.remove("pvc-1")
    remount(away, local.default)
    local.remove("pvc-1")
    assert not path.exists() and local.names() == ["pvc-2"]


class NodeApi(MemoryApi):
    """An API with the Node n."""

    def __init__(self) -> None:
        super().__init__()
        self.put(NODES, "n")

    @property
    def annotations(self) -> dict[str, str]:
        return self.find(NODES, "n")["metadata"].get("annotations", {})


async def test_the_node_lists_its_volumes_again_if_the_list_is_lost(tmp_path: Path) -> None:
    loop, changed = asyncio.get_running_loop(), Latch()
    local, node = LocalVolumes(tmp_path, on_change=lambda: loop.call_soon_threadsafe(changed.set)), NodeApi()
    (local.default / "pvc-1").mkdir(parents=True)
    report = VolumeReport(node, "n", local, changed)
    running = asyncio.create_task(report.run())
    try:
        await until(lambda: node.annotations == {ANNOTATION: "pvc-1"})
        local.open(local.default / "pvc-2", Record(), was_created=False)
        await until(lambda: node.annotations == {ANNOTATION: "pvc-1,pvc-2"})
        report.on_update(node.change(NODES, "n", {"metadata": {"annotations": None}}))
        await until(lambda: node.annotations == {ANNOTATION: "pvc-1,pvc-2"})
        local.remove("pvc-1", to_bin=True)
        await until(lambda: node.annotations == {ANNOTATION: "pvc-2", BIN_ANNOTATION: "1"})
        local.purge(local.bin.entries()[0].id)
        await until(lambda: node.annotations == {ANNOTATION: "pvc-2"})
    finally:
        running.cancel()


async def test_a_report_finds_the_gaps_of_a_restored_node_that_the_watch_has_not_shown_yet(tmp_path: Path) -> None:
    local, node = LocalVolumes(tmp_path), NodeApi()
    report = VolumeReport(node, "n", local, Latch())
    report.on_update({"metadata": {"annotations": {ANNOTATION: "pvc-1"}}})
    for name in ("pvc-1", "pvc-2"):
        local.open(local.default / name, Record(claim="ns/data"), was_created=False)
    await report.report()
    assert node.annotations["unconfirmed.knarr.dev/pvc-1"] == "ns/data"


async def test_a_mark_outlasts_an_unmounted_disk_but_not_its_directory(tmp_path: Path) -> None:
    local, node = LocalVolumes(tmp_path), NodeApi()
    report = VolumeReport(node, "n", local, Latch())
    path = local.open(local.default / "pvc-1", Record(claim="ns/data"), was_created=False)
    away = unmount(local.default)
    await report.report()
    assert "unconfirmed.knarr.dev/pvc-1" in node.annotations
    remount(away, local.default)
    path.rmdir()
    await report.report()
    assert node.annotations == {ANNOTATION: "pvc-1"}
