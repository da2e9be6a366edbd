"""Goal: mounts get their restrictions and are removed whole, and the host's kubelet directories are provided without
hiding anybody's files. Method: a model of the kernel's mount table, with the host's paths in a temporary directory."""

import asyncio
import errno
import os
import socket
import subprocess
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from knarr.agent import AgentConfig
from knarr.agent.host import kubelet_directories as directories
from knarr.agent.host import mounts, netns
from knarr.agent.host.mounts import MS_NODEV, MS_RDONLY, MountSource
from knarr.kits.system.paths import short_socket_path
from knarr.kits.tasks import TaskHealth, supervise

from tests.support.jumping_clock import on_jumping_clock, settled
from tests.unit.agent.host.mount_model import MountModel

TARGETS = ["var/log/pods", "var/lib/kubelet/pods", "etc/cni/net.d", "opt/cni/bin"]


@pytest.fixture
def kernel(monkeypatch):
    return MountModel(monkeypatch)


@pytest.fixture
def root(tmp_path, monkeypatch):
    """The host's root directory."""
    made = tmp_path.resolve() / "root"
    (made / "run").mkdir(parents=True)
    for name, value in list(vars(directories).items()):
        if isinstance(value, Path):
            monkeypatch.setattr(directories, name, made / value.relative_to("/"))
    monkeypatch.setattr(
        directories, "MOUNT_POINTS", [made / each.relative_to("/") for each in directories.MOUNT_POINTS]
    )
    return made


@pytest.fixture
def config(root, kernel):
    made = AgentConfig(kubeconfig=root, node_name="n", node_ip="192.0.2.1", data_dir=root.parent / "data")
    write(made.cni_dir / "bin" / ".knarr-copies")
    return made


def write(path):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("")
    return path


def bind_socket(path):
    path.parent.mkdir(parents=True, exist_ok=True)
    with socket.socket(socket.AF_UNIX) as listener, short_socket_path(path) as name:
        listener.bind(name)


def listing(root):
    return sorted(str(each.relative_to(root)) for each in root.rglob("*"))


@pytest.mark.parametrize("is_shared", [True, False])
def test_the_directories_are_provided_once_and_removed_without_a_trace(kernel, root, config, is_shared):
    kernel.table[0].is_shared = is_shared
    assert directories.root(config) == config.pods_dir.parent
    assert directories.make(config) == ""
    sources = [config.logs_dir, config.pods_dir, config.cni_dir / "net.d", config.cni_dir / "bin"]
    assert [kernel.real(root / each) for each in TARGETS] == sources
    assert all(map(mounts.is_shared, (directories.KUBELET, directories.KUBELET / "pods", config.pods_dir)))
    assert len(kernel.table) == (5 if is_shared else 7) and directories.root(config) == directories.KUBELET
    assert directories.LINKS.is_dir() and directories.find_lost_path(config) is None
    calls = kernel.calls
    write(directories.KUBELET / "cpu_manager_state")
    assert directories.make(config) == "" and kernel.calls == calls
    (directories.KUBELET / "cpu_manager_state").unlink()
    bind_socket(directories.KUBELET / "device-plugins" / "kubelet.sock")
    (directories.LINKS / "a_b_c.log").symlink_to(directories.PODS / "gone")
    directories.remove(replace(config, data_dir=root / "another"))
    assert kernel.calls == calls
    directories.remove(config)
    assert listing(root) == ["etc", "opt", "run", "var", "var/lib", "var/log"]
    assert not mounts.mount_points(root)


def test_volumes_of_running_pods_show_below_both_paths(kernel, root, config):
    kernel.add(config.pods_dir / "early" / "volume")
    kernel.add(config.pods_dir / "early" / "volume" / "inner")
    directories.make(config)
    kernel.umount2(bytes(config.pods_dir), 0)
    assert not mounts.mount_points(config.pods_dir), "no hidden copy keeps a volume busy"
    kernel.add(config.pods_dir / "late" / "volume")
    directories.make(config)
    for pods in (config.pods_dir, directories.KUBELET / "pods"):
        below = [os.path.relpath(each, pods) for each in mounts.mount_points(pods)]
        assert sorted(below) == [".", "early/volume", "early/volume/inner", "late/volume"]


def link_a_log(root, _config):
    (root / "var/log/containers").mkdir(parents=True)
    (root / "var/log/containers/a_b_c.log").symlink_to(write(root / "var/log/pods/0.log"))


@pytest.mark.parametrize(
    ("prepare", "obstacle"),
    [
        (lambda root, _: (root / "run/knarr-host-paths").write_text("/other"), "the node in /other has them"),
        (lambda root, _: write(root / "var/lib/kubelet/pki/kubelet.crt"), "kubelet.crt belongs to a kubelet"),
        (link_a_log, "a_b_c.log belongs to a kubelet"),
        (lambda _, config: write(config.pods_dir.parent / "plugins_registry/csi.sock"), "a driver uses"),
    ],
)
def test_nothing_is_taken_from_another_node_or_a_kubelet(kernel, root, config, prepare, obstacle):
    prepare(root, config)
    before = listing(root)
    assert obstacle in directories.make(config)
    assert (listing(root), kernel.calls) == (before, 0)


def test_leftovers_are_no_obstacle(kernel, root, config):
    (root / "var/log/containers").mkdir(parents=True)
    (root / "var/log/containers/a_b_dangling.log").symlink_to(root / "var/log/pods/gone")
    (root / "var/log/containers/a_b_own.log").symlink_to(write(root / "elsewhere.log"))
    (root / "etc/cni/net.d/empty").mkdir(parents=True)
    (root / "etc/cni/net.d/dangling").symlink_to(root / "gone")
    for name in ("var/lib/kubelet/pods/uid/file", "var/log/pods/notes.txt", "var/log/containers/plain.log"):
        write(root / name)
    write(root / "var/lib/kubelet/plugins/kubelet.sock")
    assert directories.make(config) == "" and all(mounts.is_mounted(root / each) for each in TARGETS)
    directories.OWNER_FILE.unlink()
    write(root / "var/lib/kubelet/cpu_manager_state")
    assert directories.root(config) == config.pods_dir.parent
    assert directories.make(config) == "", "the mount shows whose the directories are"
    directories.remove(config)
    assert sorted(os.listdir(directories.LINKS)) == ["a_b_own.log", "plain.log"]
    assert (root / "var/lib/kubelet/plugins/kubelet.sock").exists()


@pytest.mark.parametrize(
    ("target", "content", "is_reported"),
    [
        ("var/log/pods", "a_b_c/main/0.log", True),
        ("var/lib/kubelet/pods", "", True),
        ("etc/cni/net.d", "sub/10-other.conf", False),
        ("opt/cni/bin", "", False),
    ],
)
def test_a_path_with_the_files_or_the_mount_of_another_program_is_left_alone(
    kernel, root, config, target, content, is_reported
):
    write(root / target / content) if content else kernel.add(root / target)
    for _ in range(2):
        assert directories.make(config).startswith(f"{root / target} is not provided") == is_reported
        assert kernel.real(root / target) == root / target and directories.find_lost_path(config) is None
    assert (directories.root(config) == directories.KUBELET) == ("kubelet" not in target)
    assert mounts.is_shared(directories.KUBELET) == ("kubelet" not in target)
    directories.remove(config)
    assert mounts.mount_points(root) == ([] if content else [str(root / target)])


def test_our_mount_of_a_former_directory_is_replaced(kernel, root, config):
    directories.make(config)
    kernel.at(root / "opt/cni/bin").content = root / "run"
    directories.make(config)
    assert kernel.real(root / "opt/cni/bin") == config.cni_dir / "bin" and len(mounts.mount_points(root / "opt")) == 1


def test_a_kubelet_directory_that_the_host_has_mounted_stays_mounted(kernel, root, config):
    kernel.add(directories.KUBELET)
    directories.make(replace(config, cri_endpoint="unix:///other"))
    assert not (root / "etc").exists()
    directories.remove(config)
    assert mounts.mount_points(root) == [str(directories.KUBELET)]


@on_jumping_clock
async def test_a_lost_path_is_reported_until_it_is_back(kernel, root, config):
    directories.make(config)
    health = TaskHealth()
    async with settled(supervise("paths", lambda: directories.report_lost_paths(config), health=health)):
        for path, lose in ((directories.PODS, mounts.unmount), (directories.KUBELET / "plugins", os.rmdir)):
            lose(str(path))
            await asyncio.sleep(directories.CHECK_SECONDS)
            assert health.failures["paths"].reason.startswith(f"{path} was deleted or unmounted")
            directories.make(config)
            await asyncio.sleep(directories.CHECK_SECONDS)
            assert not health.failures


def test_log_links_follow_the_containers_and_other_files_stay(root):
    pod = {"metadata": {"namespace": "shop", "name": "web", "uid": "u"}}
    links = [directories.log_link(pod, SimpleNamespace(name="main", id=f"id{n}", attempt=n)) for n in range(2)]
    assert links[1] == ("web_shop_main-id1.log", f"{root}/var/log/pods/shop_web_u/main/1.log")
    write(Path(links[0][1]))
    directories.sync_log_links(dict([links[0], ("gone.log", str(root / "gone"))]))
    write(directories.LINKS / "plain.log")
    (directories.LINKS / "foreign.log").symlink_to(write(root / "foreign"))
    directories.sync_log_links(dict([links[1]]))
    assert sorted(os.listdir(directories.LINKS)) == ["foreign.log", "plain.log", links[1][0]]


def test_a_tmpfs_does_without_noswap_only_on_a_kernel_that_lacks_it(kernel, tmp_path):
    mounts.mount_tmpfs(tmp_path, "size=1")
    kernel.refuse = lambda options: errno.EINVAL * ("noswap" in options)
    mounts.mount_tmpfs(tmp_path, "size=2")
    kernel.refuse = lambda options: errno.ENOMEM * ("noswap" in options)
    with pytest.raises(OSError, match="Cannot allocate memory"):
        mounts.mount_tmpfs(tmp_path, "size=3")
    assert [each.options for each in kernel.table[1:]] == ["size=1,noswap", "size=2"]


def test_images_are_mounted_read_only_and_private(kernel, root):
    kernel.table[0].is_shared = True
    mounts.mount_read_only(MountSource("bind", str(root / "run")), root / "bound")
    mounts.mount_read_only(
        MountSource("overlay", "overlay", (f"lowerdir={root}:{root}/run", "index=off")), root / "layered"
    )
    _, bound, layered = kernel.table
    assert (bound.content, bound.is_shared) == (root / "run", False)
    assert all(each.flags & (MS_RDONLY | MS_NODEV) == MS_RDONLY | MS_NODEV for each in (bound, layered))
    assert (
        str(root) not in layered.options and layered.options.count(":") == 1 and layered.options.endswith(",index=off")
    )
    layers = ":".join([str(root)] * (mounts.LAYERS_MAX + 1))
    with pytest.raises(OSError, match="cannot mount more than 180 layers"):
        mounts.mount_read_only(MountSource("overlay", "overlay", (f"lowerdir={layers}",)), root / "layered")


def test_stacked_mounts_are_removed_deepest_first_and_one_that_stays_is_an_error(kernel, root, monkeypatch):
    for name in ("a b/z", "a b", "a b", "a b/deep/er", "a bc"):
        kernel.add(root / name, options="rw,seclabel" if name == "a bc" else "rw")
    assert [mounts.is_mount_point(root / name) for name in ("a b", "run", "missing")] == [True, False, False]
    assert [mounts.has_selinux_labels(root / name) for name in ("a b", "a bc")] == [False, True]
    del kernel.table[1]
    mounts.unmount_below(root / "a b")
    assert mounts.mount_points(root) == [str(root / "a bc")]
    with pytest.raises(OSError, match="Invalid argument"):
        mounts.unmount(str(root))
    monkeypatch.setattr(kernel, "umount2", lambda *_: 0)
    with pytest.raises(OSError, match=f"still mounted: {root}/a bc"):
        mounts.unmount_below(root)


def test_the_id_of_a_mount_is_that_of_the_mount_table():
    (*_, row) = (row for row in mounts.mount_table() if row[4] == "/proc")
    assert mounts.mount_id(Path("/proc/self")) == row[0]


@pytest.mark.parametrize(
    ("existing", "is_mounted"), [("run/other", True), ("run/netns/pod", False), ("run/netns", False)]
)
def test_the_folder_of_namespaces_is_shared_unless_that_would_hide_pods(kernel, root, existing, is_mounted):
    kernel.add(root / existing)
    netns.share(root / "run/netns")
    assert (len(kernel.table), mounts.is_shared(root / "run/netns")) == (2 + is_mounted, is_mounted)


def test_a_hidden_namespace_that_cannot_be_removed_is_an_error(monkeypatch):
    outcomes = [subprocess.CompletedProcess([], 0), subprocess.CompletedProcess([], 1, "", "busy\n")]

    def run(command, **_):
        assert command[:2] == ["unshare", "--mount"] and command[-1] == "/run/netns/cni-1"
        if not outcomes:
            raise subprocess.TimeoutExpired(command, 60)
        return outcomes.pop(0)

    monkeypatch.setattr(netns, "subprocess", SimpleNamespace(run=run, TimeoutExpired=subprocess.TimeoutExpired))
    path = netns.hidden_file_in("failed to remove netns: unlinkat /run/netns/cni-1: device or resource busy")
    netns.remove_hidden(path)
    for problem in ("busy", "not unmounted within 60 s"):
        with pytest.raises(OSError, match=problem):
            netns.remove_hidden(path)


def test_our_own_mounts_are_known_without_the_list_of_foreign_ones(kernel, root, config):
    directories.make(config)
    directories.FOREIGN_PATHS_FILE.unlink()
    assert directories.make(config) == ""


def test_a_mount_that_another_process_has_just_removed_is_no_error(kernel, root, monkeypatch):
    points = [root / "run" / name for name in ("a", "b")]
    for point in points:
        point.mkdir()
        mounts.mount_tmpfs(point)
    read_table = mounts.mount_points

    def read_and_lose_one(below):
        found = read_table(below)
        if len(found) == len(points):
            mounts.unmount(found[0])
        return found

    monkeypatch.setattr(mounts, "mount_points", read_and_lose_one)
    mounts.unmount_below(root / "run")
    assert read_table(root / "run") == []
