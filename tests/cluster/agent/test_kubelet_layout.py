"""Goal: DaemonSets find a pod's volumes in /var/lib/kubelet, and no removal of the pod's directory reaches their data.
Method: real mounts. Each scenario runs in a mount namespace with empty host directories, once with private mounts and
once with shared ones, as under systemd."""

import asyncio
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, patch

import pytest
from knarr.agent.config import AgentConfig
from knarr.agent.host import kubelet_directories as directories
from knarr.agent.host import mounts
from knarr.agent.host.kubelet_directories import KUBELET, PODS
from knarr.agent.node.teardown import remove_folders
from knarr.agent.pods.env import Sources
from knarr.agent.volumes import Context, MountLost, PodVolumes, teardown

VOLUME = "u/volumes/kubernetes.io~local-volume/pv"
SHOWN, DISK = KUBELET / "pods" / VOLUME, Path("/opt/disk")
CONTAINER = {"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}
CONFIG = AgentConfig(kubeconfig=Path(), node_name="n", node_ip="", data_dir=Path("/var/lib/data"), cri_endpoint="x")


def create(path: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()


def mount_claim(read_only: bool = False, fs_group: int | None = None, phase: str = "Pending") -> PodVolumes:
    claim = {"name": "v", "persistentVolumeClaim": {"claimName": "c", "readOnly": read_only}}
    spec = {"containers": [CONTAINER], "volumes": [claim], "securityContext": {"fsGroup": fs_group}}
    lookup = AsyncMock(return_value={"metadata": {"name": "pv"}, "spec": {"local": {"path": str(DISK)}}})
    pod = {"metadata": {"uid": "u"}, "spec": spec, "status": {"phase": phase}}
    volumes = PodVolumes(Context(pod, CONFIG.pods_dir / "u", Sources, AsyncMock(), lookup))
    assert asyncio.run(volumes.setup()) == {}
    return volumes


def no_removal_deletes_the_data_of_a_local_volume() -> None:
    directories.make(CONFIG)
    for _ in range(2):
        mount_claim()
    assert mounts.mount_points(SHOWN) == [str(SHOWN)]
    (SHOWN / "restored").touch()
    (DISK / "inner").mkdir()
    mounts.mount_tmpfs(DISK / "inner")
    with patch.object(mounts, "unmount_below"), pytest.raises(OSError, match="busy"):
        teardown(CONFIG.pods_dir / "u")
    teardown(CONFIG.pods_dir / "u")
    mount_claim()
    shutil.rmtree(CONFIG.data_dir, ignore_errors=True)
    remove_folders(CONFIG)
    assert {path.name for path in DISK.iterdir()} == {"file", "restored", "inner"} and (DISK / "inner").is_mount()
    assert not CONFIG.pods_dir.exists() and not KUBELET.exists()


def kubelets_directory_is_writable_only_until_the_pod_has_initialized() -> None:
    directories.make(CONFIG)
    volumes = mount_claim()
    volumes.container_mounts(CONTAINER | {"name": "restore-wait"}, Sources())
    (SHOWN / "restored").touch()
    volumes.container_mounts({"name": "c"}, Sources())
    shutil.rmtree(KUBELET, ignore_errors=True)
    teardown(CONFIG.pods_dir / "u")
    mount_claim(phase="Running")
    shutil.rmtree(KUBELET, ignore_errors=True)
    (DISK / "written").touch()
    assert {path.name for path in SHOWN.iterdir()} == {"file", "restored", "written"}


def a_subpath_is_writable_only_for_its_container() -> None:
    directories.make(CONFIG)
    container = CONTAINER | {"volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": "db"}]}
    volumes = mount_claim()
    for name in ("first", "restarted"):
        Path(volumes.container_mounts(container, Sources())[0].host_path, name).touch()
    shutil.rmtree(KUBELET, ignore_errors=True)
    assert {path.name for path in (DISK / "db").iterdir()} == {"first", "restarted"}


def the_mount_follows_a_replaced_directory_and_stays_read_only() -> None:
    directories.make(CONFIG)
    volumes = mount_claim(read_only=True)
    DISK.rename("/opt/old")
    with pytest.raises(MountLost):
        volumes.container_mounts(CONTAINER, Sources())
    assert not SHOWN.exists()
    create(DISK / "new")
    volumes.container_mounts(CONTAINER, Sources())
    assert (SHOWN / "new").exists()
    with pytest.raises(OSError, match="Read-only"):
        (SHOWN / "new").unlink()


def a_running_node_of_an_earlier_release_keeps_its_mounts() -> None:
    with patch.object(directories, "_make_peers"):
        directories.make(CONFIG)
    for path in (CONFIG.pods_dir / "old/secret", KUBELET / "pods/old/csi"):
        path.mkdir(parents=True)
        mounts.mount_tmpfs(path)
        create(path / "file")
    directories.make(CONFIG)
    mount_claim()
    for top in (CONFIG.pods_dir, KUBELET / "pods"):
        assert all((top / each / "file").exists() for each in ("old/secret", "old/csi", VOLUME))
    teardown(CONFIG.pods_dir / "old")
    remove_folders(CONFIG)
    assert not KUBELET.exists() and not mounts.mount_points(CONFIG.data_dir)


def only_the_files_of_a_kubelet_make_the_node_stand_back() -> None:
    for name in ("seccomp/a.json", "csi-plugins/a/csi.sock", "config.json", "config.yaml", "pods/stray"):
        create(KUBELET / name)
    create(PODS / "collector.pos")
    create(directories.LINKS / "collector.log")
    for mark in (KUBELET / "cpu_manager_state", KUBELET / "pods/x/etc-hosts"):
        create(mark)
        assert f"{mark} belongs to a kubelet" in directories.make(CONFIG) and directories.root(CONFIG) != KUBELET
        mark.unlink()
    for _ in range(2):
        assert directories.make(CONFIG) == "" and directories.root(CONFIG) == KUBELET
        assert PODS.samefile(CONFIG.logs_dir)
        assert f"the node in {CONFIG.data_dir} has them" in directories.make(replace(CONFIG, data_dir=Path("/opt/b")))
        remove_folders(CONFIG)
    assert (KUBELET / "seccomp/a.json").exists()


def a_restart_repairs_lost_mounts_and_records() -> None:
    directories.make(CONFIG)
    for damage in (lambda: mounts.unmount(str(PODS)), CONFIG.logs_dir.rmdir, directories.OWNER_FILE.unlink):
        damage()
        assert directories.make(CONFIG) == "" and directories.root(CONFIG) == KUBELET
        assert PODS.samefile(CONFIG.logs_dir) and mounts.mount_points(PODS) == [str(PODS)]


def deleted_and_unmounted_paths_are_noticed() -> None:
    directories.make(CONFIG)
    (KUBELET / "plugins_registry").rmdir()
    assert directories.find_lost_path(CONFIG) == KUBELET / "plugins_registry"
    mounts.unmount(str(KUBELET / "pods"))
    assert directories.find_lost_path(CONFIG) == KUBELET / "pods"
    directories.make(CONFIG)
    assert directories.find_lost_path(CONFIG) is None


def a_read_only_part_does_not_stop_the_fs_group() -> None:
    create(Path("/opt/snapshot/file"))
    mounts.mount_read_only(mounts.MountSource("bind", "/opt/snapshot"), DISK / ".snapshot")
    mount_claim(fs_group=999)
    assert [path.stat().st_gid for path in (DISK, DISK / "file", DISK / ".snapshot/file")] == [999, 999, 0]


@pytest.mark.parametrize(
    "scenario",
    [
        no_removal_deletes_the_data_of_a_local_volume,
        kubelets_directory_is_writable_only_until_the_pod_has_initialized,
        a_subpath_is_writable_only_for_its_container,
        the_mount_follows_a_replaced_directory_and_stays_read_only,
        a_running_node_of_an_earlier_release_keeps_its_mounts,
        only_the_files_of_a_kubelet_make_the_node_stand_back,
        a_restart_repairs_lost_mounts_and_records,
        deleted_and_unmounted_paths_are_noticed,
        a_read_only_part_does_not_stop_the_fs_group,
    ],
)
def test_on_private_and_shared_hosts(scenario: Callable[[], None]) -> None:
    command = ["unshare", "--mount", "--propagation=private", sys.executable, __file__, scenario.__name__]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


if __name__ == "__main__":
    TOPS = ("/etc", "/opt", "/run", "/var/lib", "/var/log")
    for propagation in (mounts.MS_PRIVATE, mounts.MS_SHARED):
        for directory in TOPS:
            mounts.mount("tmpfs", directory, "tmpfs")
            mounts.mount("none", directory, flags=propagation)
        create(DISK / "file")
        globals()[sys.argv[1]]()
        for directory in TOPS:
            mounts.unmount(directory)
