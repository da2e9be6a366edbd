"""Goal: a subPath, a shared mount and an image are mounted once, from the right source, also after a restart.
Method: real directories, and a table of mounts in place of the kernel's."""

import os
from pathlib import Path
from types import SimpleNamespace as Fake

import pytest
from knarr.agent.volumes import image, ownership, propagation, subpath
from knarr.agent.volumes.disk_queue import DiskQueue
from knarr.agent.volumes.errors import VolumeError
from knarr.agent.volumes.host_path import HostPath

from tests.support.jumping_clock import on_jumping_clock


class Mounts:
    MS_BIND = "bind"
    MS_SHARED = "shared"

    def __init__(self):
        self.table = []  # target, source and kind
        self.shared = set()
        self.is_broken = False

    def mount(self, source, target, flags):
        assert os.path.exists(target)
        self.table.append((Path(target), Path(source).resolve(), flags))

    def mount_read_only(self, source, target):
        self.table.append((target, source, "read-only"))

    def unmount(self, target):
        self.table.remove(next(each for each in self.table if each[0] == Path(target)))

    def unmount_below(self, _target):
        self.is_broken = False

    def is_mount_point(self, path):
        if self.is_broken:
            raise OSError("transport endpoint is not connected")
        return any(each[0] == path for each in self.table)

    def is_shared(self, path):
        return path in self.shared


@pytest.fixture
def mounts(monkeypatch):
    mounts = Mounts()
    for module in (subpath, propagation, image):
        monkeypatch.setattr(module, "mounts", mounts)
    return mounts


@pytest.fixture
def volume(tmp_path):
    (tmp_path / "volume" / "real").mkdir(parents=True)
    (tmp_path / "volume" / "file").touch()
    return tmp_path / "volume"


def test_a_subpath_is_mounted_again_only_if_its_file_has_changed(mounts, volume, tmp_path, monkeypatch):
    point = tmp_path / "pod" / "0"
    with pytest.raises(VolumeError, match="does not exist"):
        subpath.bind(volume, "new/deep", point, create=False)
    for path in ("new/deep", "file", "real"):
        mounts.is_broken = path == "real"
        subpath.bind(volume, path, point)
        assert (mounts.table, point.is_dir()) == ([(point, volume / path, "bind")], path != "file")
    monkeypatch.setattr(os.path, "samestat", lambda *_: True)
    subpath.bind(volume, "file", point)
    assert mounts.table == [(point, volume / "real", "bind")]


def test_a_subpath_follows_links_only_within_its_volume(volume):
    (volume / "real" / "absolute").symlink_to(volume / "file")
    (volume / "out").symlink_to(volume.parent)
    assert subpath.resolve(volume, "real/absolute") == subpath.resolve(volume, "real/../file") == volume / "file"
    for path, error in {"out": "not within", "real/../..": "not within", "a\0": "null byte"}.items():
        with pytest.raises(VolumeError, match=error):
            subpath.resolve(volume, path)
    with pytest.raises(OSError, match="contains a link"):
        subpath.open_below(volume, volume / "out")


def test_only_a_directory_on_a_private_mount_gets_a_shared_one(mounts, volume, tmp_path):
    point = tmp_path / "pod" / "shared"
    mounts.shared = {volume / "real"}
    for path in (volume / "real", volume / "file"):
        assert propagation.ensure_shared_mount(path, point) == path
    for _ in range(2):
        assert propagation.ensure_shared_mount(volume, point) == point
    assert [kind for _, _, kind in mounts.table] == ["bind", "shared", "shared"]


@on_jumping_clock
async def test_a_pod_keeps_the_version_of_its_image_unless_that_is_gone(mounts, tmp_path):
    async def pull(_request, record_event):
        record_event("Normal", "Pulled", "")
        return f"sha256:{len(events):064}", None

    async def acquire(image_id):
        if image_id in removed:
            raise image.ImageMissing("it is gone", "")
        return image_id

    async def mount_after_restart():
        volume = image.ImageVolume("v", {"reference": "tool:1"}, context)
        volume.setup()
        await volume.mount(pull, DiskQueue())
        return [source for _, source, _ in mounts.table]

    first, second = (f"sha256:{number:064}" for number in (1, 2))
    events = []
    removed = []
    context = Fake(images=Fake(acquire=acquire), pod_dir=tmp_path, directory=tmp_path.joinpath)
    context.inform = lambda reason, _: events.append(reason)
    assert await mount_after_restart() == await mount_after_restart() == [first]
    mounts.table.clear()
    assert await mount_after_restart() == [first]
    mounts.table.clear()
    removed.append(first)
    with pytest.raises(image.ImageMountError, match="it is gone"):
        await mount_after_restart()
    assert await mount_after_restart() == [second]
    context.images = None
    with pytest.raises(VolumeError, match="no volume plugin matched"):
        await mount_after_restart()


@pytest.mark.parametrize(
    ("root_mode", "is_shared", "has_started", "policy", "is_changed"),
    [
        (0o2770, False, False, "Always", True),
        (0o2770, False, False, "OnRootMismatch", False),
        (0o2770, False, True, "Always", False),
        (0o700, False, True, "OnRootMismatch", True),
        (0o700, True, False, "Always", False),
    ],
)
def test_the_modes_that_a_running_database_has_chosen_stay(
    volume, root_mode, is_shared, has_started, policy, is_changed
):
    os.chown(volume, -1, os.getegid())
    volume.chmod(root_mode)
    (volume / "file").chmod(0o600)
    pod = {"spec": {"securityContext": {"fsGroupChangePolicy": policy}}}
    ownership.apply_fs_group_once(
        volume, Fake(pod=pod, fs_group=os.getegid(), has_started=lambda: has_started), is_shared
    )
    assert (volume / "file").stat().st_mode & 0o777 == (0o660 if is_changed else 0o600)


def test_a_host_path_is_not_created_again_for_a_later_container(tmp_path):
    HostPath({"path": tmp_path / "gone", "type": "DirectoryOrCreate"}).verify()
    with pytest.raises(VolumeError, match="does not exist"):
        HostPath({"path": tmp_path / "gone", "type": "Directory"}).verify()
    with pytest.raises(VolumeError, match="unknown type Pipe"):
        HostPath({"path": tmp_path, "type": "Pipe"}).setup()
