"""Goal: each kind of volume mounts, fills and reports only what it should. Method: real files, and a table in place of
the kernel's mounts."""

import os
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace as Fake
from unittest.mock import AsyncMock

import pytest
from knarr.agent.errors import AgentError
from knarr.agent.host import mounts
from knarr.agent.pods.env import ConfigError, Sources
from knarr.agent.volumes import Context, PodVolumes, VolumeError, filling, nested, pod_paths, projected, teardown
from knarr.agent.volumes.csi import records
from knarr.agent.volumes.trust_bundles import TrustBundles
from knarr.conventions.docker_habits import FILL_VOLUMES

CLAIM = {"persistentVolumeClaim": {"claimName": "c"}}
READ_ONLY_CLAIM = {"persistentVolumeClaim": {"claimName": "c", "readOnly": True}}
SOURCES = Sources(config_maps={"m": {"data": {"a": "1"}}}, secrets={"s": {}})


@pytest.fixture(autouse=True)
def table(monkeypatch, tmp_path):
    """The options of each mount point."""
    mounted = {}

    def mount(source, target, kind="", flags=0, data=""):
        assert not kind or Path(target) not in mounted
        inherited = mounted.get(Path(target)) or mounted.get(Path(source), [])
        names = {mounts.MS_PRIVATE: "private", mounts.MS_SHARED: "shared"}
        mounted[Path(target)] = [*inherited, *filter(None, (kind, data, names.get(flags)))]

    def unmount_below(folder):
        for path in [each for each in mounted if each.is_relative_to(folder)]:
            del mounted[path]

    def mount_image(_source, target):
        target.mkdir(parents=True)
        mounted[target] = ["image"]

    replacements = {
        "mount": mount,
        "mount_tmpfs": lambda target, *options: mount("tmpfs", target, "tmpfs", data=",".join(options)),
        "mount_read_only": mount_image,
        "make_read_only": lambda path: mounted[path].append("ro"),
        "unmount": lambda path: mounted.pop(Path(path)),
        "unmount_below": unmount_below,
        "is_mount_point": mounted.__contains__,
        "is_mounted": mounted.__contains__,
        "is_shared": lambda _: False,
    }
    for name, replacement in replacements.items():
        monkeypatch.setattr(mounts, name, replacement)
    monkeypatch.setattr(Path, "is_mount", lambda path: path in mounted)
    monkeypatch.setattr(pod_paths, "KUBELET", tmp_path / "kubelet")
    return mounted


class Pod:
    """A pod with one volume, v. Its claim is bound to the directory `disk`."""

    def __init__(self, directory, source, mount=None, bound=None, resources=None, **context):
        self.directory = directory / "pods/u"
        self.disk = directory / "disk"
        self.disk.mkdir()
        self.container = {
            "name": "main",
            "volumeMounts": [{"name": "v", "mountPath": "/v", **(mount or {})}],
            "resources": resources or {},
        }
        self.annotations = {}
        metadata = {"name": "p", "namespace": "ns", "uid": "u", "annotations": self.annotations}
        pod = {"metadata": metadata, "spec": {"containers": [self.container], "volumes": [{"name": "v", **source}]}}
        self.bound = {"metadata": {"name": "pv"}, "spec": {"local": {"path": str(self.disk)}, **(bound or {})}}
        lookup = AsyncMock(return_value=self.bound)
        self.volumes = PodVolumes(Context(pod, self.directory, lambda: SOURCES, AsyncMock(), lookup, **context))


HUGE = {"requests": {"hugepages-2Mi": "2Mi"}, "limits": {"hugepages-2Mi": "2Mi"}}


@pytest.mark.parametrize(
    ("source", "more", "options", "mode"),
    [
        ({}, {}, None, 0o777),
        ({"emptyDir": {}}, {"resources": HUGE}, None, 0o777),
        ({"emptyDir": {"medium": "Memory"}}, {}, ["tmpfs"], 0o1777),
        ({"emptyDir": {"medium": "Memory"}}, {"mounts": False}, None, 0o777),
        ({"emptyDir": {"medium": "Memory", "sizeLimit": "9"}}, {}, ["tmpfs", "size=9"], 0o1777),
        (
            {"emptyDir": {"medium": "Memory", "sizeLimit": "9"}},
            {"resources": {"limits": {"memory": "5"}}},
            ["tmpfs", "size=5"],
            0o1777,
        ),
        ({"emptyDir": {"medium": "HugePages"}}, {"resources": HUGE}, ["hugetlbfs", "pagesize=2097152"], 0o777),
        ({"configMap": {"name": "m"}}, {}, None, 0o777),
        ({"secret": {"secretName": "s"}}, {}, ["tmpfs", "mode=0755"], 0o1777),
        ({"secret": {"secretName": "s"}}, {"mounts": False}, None, 0o1777),
    ],
)
async def test_a_volume_gets_its_file_system_once_and_again_after_a_reboot(
    tmp_path, table, source, more, options, mode
):
    pod = Pod(tmp_path, source, **more)
    assert await pod.volumes.setup() == await pod.volumes.setup() == {}
    path = pod.volumes.path_of("v")
    assert (table.get(path), path.stat().st_mode & 0o7777) == (options, mode)
    (pod.directory / "containers").mkdir()
    path.chmod(0o700)
    await pod.volumes.setup()
    assert path.stat().st_mode & 0o7777 == 0o700
    table.clear()
    await pod.volumes.setup()
    assert table.get(path) == options


@pytest.mark.parametrize(
    ("source", "bound", "error"),
    [
        ({"emptyDir": {"medium": "Tape"}}, {}, "unknown storage medium"),
        ({"emptyDir": {"medium": "HugePages"}}, {}, "no resource request for huge pages"),
        ({"csi": {"driver": "d"}}, {}, "no volume plugin matched: csi"),
        ({"image": {}}, {}, "no volume plugin matched: image"),
        ({"iscsi": {}}, {}, "no volume plugin matched: iscsi"),
        (CLAIM, {"volumeMode": "Block"}, "is not a block device"),
        (CLAIM, {"mountOptions": ["noexec"]}, "unsupported mount options: noexec"),
    ],
)
async def test_what_a_node_rejects_is_ready_on_a_hollow_one(tmp_path, source, bound, error):
    volumes = Pod(tmp_path, source, bound=bound).volumes
    assert error in (await volumes.setup())["v"]
    assert volumes.path_of("v") is None and not volumes.has_set_up("pv")
    (tmp_path / "hollow").mkdir()
    hollow = Pod(tmp_path / "hollow", source, bound=bound, files=False, mounts=False)
    assert await hollow.volumes.setup() == {}
    assert not hollow.directory.exists() and not hollow.volumes.has_set_up("pv")
    assert await hollow.volumes.statistics() == []


@pytest.mark.parametrize(
    ("source", "options", "is_read_only", "warnings"),
    [(CLAIM, [], False, 0), (CLAIM, ["noatime"], False, 1), (CLAIM, ["ro"], True, 0), (READ_ONLY_CLAIM, [], True, 0)],
)
async def test_a_local_volume_is_shown_privately_in_its_pod(tmp_path, table, source, options, is_read_only, warnings):
    events = []
    pod = Pod(tmp_path, source, bound={"mountOptions": options}, warn=lambda *event: events.append(event))
    assert await pod.volumes.setup() == await pod.volumes.setup() == {}
    shown = pod.directory / "volumes/kubernetes.io~local-volume/pv"
    assert table == {shown: ["private", *["ro"] * is_read_only, "ro"]}
    assert shown.is_dir() and len(events) == warnings
    assert pod.volumes.has_set_up("pv") and not pod.volumes.has_set_up("other")
    (mount,) = pod.volumes.container_mounts(pod.container, SOURCES)
    assert (mount.readonly, mount.selinux_relabel) == (is_read_only, not is_read_only)
    assert [each["pvcRef"] for each in await pod.volumes.statistics()] == [{"name": "c", "namespace": "ns"}]
    pod.disk.rmdir()
    with pytest.raises(ConfigError, match="does not exist"):
        pod.volumes.container_mounts(pod.container, SOURCES)
    assert not table and not shown.exists()


@pytest.mark.parametrize(("text", "groups"), [("7", [7]), ("", []), ("-1", []), ("9999999999", [])])
async def test_only_a_valid_group_of_a_volume_is_given_to_the_pod(tmp_path, text, groups):
    pod = Pod(tmp_path, CLAIM)
    pod.bound["metadata"]["annotations"] = {"pv.beta.kubernetes.io/gid": text}
    await pod.volumes.setup()
    assert pod.volumes.groups() == groups


@pytest.mark.parametrize(
    ("kind", "propagation", "may_mount", "is_shared"),
    [
        ("emptyDir", "Bidirectional", True, True),
        ("emptyDir", "None", True, False),
        ("emptyDir", "Bidirectional", False, False),
        ("hostPath", "Bidirectional", True, False),
    ],
)
async def test_only_a_propagated_volume_of_the_pod_gets_a_shared_mount(
    tmp_path, table, kind, propagation, may_mount, is_shared
):
    pod = Pod(tmp_path, {kind: {"path": str(tmp_path)}}, {"mountPropagation": propagation}, mounts=may_mount)
    await pod.volumes.setup()
    (mount,) = pod.volumes.container_mounts(pod.container, SOURCES)
    assert table == ({Path(mount.host_path): ["shared"]} if is_shared else {})
    assert mount.propagation == propagation
    await pod.volumes.teardown()
    teardown(pod.directory)
    assert not table and not pod.directory.exists()


@pytest.mark.parametrize(("source", "error"), [(CLAIM, "volumeMode Filesystem"), ({}, "cannot find volume")])
async def test_a_directory_is_no_device(tmp_path, source, error):
    volumes = Pod(tmp_path, source).volumes
    container = {"name": "main", "volumeDevices": [{"name": "v", "devicePath": "/dev/v"}]}
    await volumes.setup()
    with pytest.raises(ConfigError, match=error):
        volumes.container_devices(container)


@pytest.fixture
def fills(monkeypatch, table):
    """For each filling: its mount path, and the image ids that protect the mounted image."""
    calls = []

    def fill(volume, image, mount_path):
        assert table[image] == ["image"]
        calls.append(
            (mount_path, [each.read_text() for each in image.parents[2].glob("*/main.filling") if each.is_file()])
        )
        (volume / "seed").touch()

    monkeypatch.setattr(filling, "fill", fill)
    return calls


@pytest.mark.parametrize(
    ("source", "wanted", "more", "is_filled"),
    [
        ({}, "a,v", {}, True),
        (CLAIM, "v", {}, True),
        ({}, None, {}, False),
        ({}, "vv", {}, False),
        ({}, "v", {"mounts": False}, False),
        ({}, "v", {"images": None}, False),
        ({}, "v", {"mount": {"subPath": "a"}}, False),
        ({}, "v", {"mount": {"subPathExpr": "a"}}, False),
        (READ_ONLY_CLAIM, "v", {}, False),
        ({"hostPath": {}}, "v", {}, False),
    ],
)
async def test_only_a_whole_writable_volume_that_asks_for_it_is_filled_once(
    tmp_path, table, fills, source, wanted, more, is_filled
):
    if "hostPath" in source:
        source = {"hostPath": {"path": str(tmp_path / "disk")}}
    pod = Pod(tmp_path, source, **{"images": AsyncMock()} | more)
    pod.annotations[FILL_VOLUMES] = wanted
    await pod.volumes.setup()
    for _ in range(2):
        await pod.volumes.fill_from_image(pod.container, "id")
    assert fills == [("/v", ["id"])] * is_filled
    assert ["image"] not in table.values() and not list(pod.directory.rglob("*.filling"))


async def test_a_filling_cleans_up_after_a_crash_and_after_its_own_failure(tmp_path, table, fills):
    images = Fake(acquire=AsyncMock(side_effect=[None, AgentError("gone", "a hint")]))
    pod = Pod(tmp_path, CLAIM, images=images)
    pod.annotations[FILL_VOLUMES] = "v"
    await pod.volumes.setup()
    mounts.mount_read_only(None, pod.directory / "volumes/kubernetes.io~image/main.filling")
    await pod.volumes.fill_from_image(pod.container, "id")
    (pod.disk / "seed").unlink()
    with pytest.raises(ConfigError, match=r'cannot fill volume "v" from the image: gone$'):
        await pod.volumes.fill_from_image(pod.container, "id")
    assert len(fills) == 1 and not list(pod.directory.rglob("*.filling"))
    pod.disk.rmdir()
    with pytest.raises(ConfigError, match="does not exist"):
        await pod.volumes.fill_from_image(pod.container, "id")


async def test_a_pod_keeps_its_directory_while_a_driver_cannot_unmount(tmp_path):
    events = []
    csi = Fake(has_volumes=lambda _: True, release=AsyncMock(side_effect=VolumeError("busy")))
    pod = Pod(tmp_path, {}, csi=csi, warn=lambda reason, _: events.append(reason))
    await pod.volumes.setup()
    with pytest.raises(OSError, match="busy"):
        await pod.volumes.teardown()
    assert pod.directory.exists() and events == ["FailedUnmount"]


@pytest.mark.parametrize("create", [Path.mkdir, Path.touch])
def test_a_drivers_mount_point_goes_with_its_directory(tmp_path, table, create):
    path = tmp_path / "volume/mount"
    assert not records.exists(path)
    path.parent.mkdir()
    assert not records.exists(path)
    create(path)
    table[path] = []
    assert records.exists(path)
    records.remove_mount_point(path)
    assert not table and not path.parent.exists()


def test_a_reset_removes_the_drivers_empty_paths_and_keeps_data(tmp_path, table):
    device = records.target_path(tmp_path, "u", "a", block=True)
    data = records.target_path(tmp_path, "u", "b", block=True) / "data"
    for path in (device, data):
        path.parent.mkdir(parents=True)
        path.touch()
    table[device] = []
    records.unmount_all(tmp_path)
    assert not table and not device.parent.exists() and data.exists()


def test_the_link_to_a_device_follows_its_new_name(tmp_path):
    for name in ("a", "a", "b"):
        pod_paths.link_device(tmp_path / name, tmp_path / "devices/link")
        assert os.readlink(tmp_path / "devices/link") == str(tmp_path / name)


@pytest.mark.parametrize(
    ("outer", "inner", "reserved"),
    [
        ({}, {"name": "directory"}, {"v": {("a", "b")}}),
        ({}, {"name": "host"}, {"v": {("a",)}}),
        ({}, {"name": "directory", "subPath": "x"}, {"v": {("a",)}}),
        ({}, {"name": "directory", "subPathExpr": "x"}, {"v": {("a",)}}),
        ({"subPath": "x"}, {"name": "directory"}, {}),
    ],
)
def test_a_nested_mount_that_may_be_a_file_reserves_only_its_parent(outer, inner, reserved):
    container = {"volumeMounts": [{"name": "v", "mountPath": "/v"} | outer, {"mountPath": "/v/a/b"} | inner]}
    volumes = [{"name": "host", "hostPath": {}}, {"name": "directory", "emptyDir": {}}]
    assert nested.nested_mount_directories({"spec": {"containers": [container], "volumes": volumes}}) == reserved


@pytest.mark.parametrize(("shared", "own", "user"), [(1, [None, 1], 1), (1, [0, 0], 0), (1, [None, 2], None)])
def test_a_token_belongs_to_a_user_only_if_all_containers_run_as_that_one(shared, own, user):
    containers = [{"securityContext": {"runAsUser": each}} for each in own]
    assert projected.common_user({"spec": {"securityContext": {"runAsUser": shared}, "containers": containers}}) == user


def test_an_image_with_too_deep_directories_fills_nothing(tmp_path, monkeypatch):
    monkeypatch.setattr(filling, "_DEPTH_MAX", 2)
    monkeypatch.setattr(filling, "sync", lambda _: 0)
    (tmp_path / "image/a/b").mkdir(parents=True)
    (tmp_path / "volume").mkdir()
    with pytest.raises(OSError, match="nested too deeply"):
        filling.fill(tmp_path / "volume", tmp_path / "image", "/")
    assert filling.needs_filling(tmp_path / "volume")


async def test_a_changed_trust_bundle_refreshes_the_pods_that_name_it_or_its_signer(monkeypatch):
    refreshed = []
    bundles = TrustBundles(None, refreshed.append)
    monkeypatch.setattr(bundles, "_wait_for_sync", AsyncMock())
    for uid, source in {"named": {"name": "b"}, "signed": {"signerName": "s"}, "other": {"name": "c"}}.items():
        assert await bundles.content(uid, source | {"optional": True}, nullcontext) == b""
    bundles._on_change(("", "b"), {"metadata": {}, "spec": {"signerName": "s", "trustBundle": ""}})
    assert refreshed == ["named", "signed"]
    bundles.forget("named")
    bundles._on_change(("", "b"), None)
    assert refreshed[2:] == ["signed"]
