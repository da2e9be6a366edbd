"""Goal: volumes contain exactly the requested files, change atomically, and cannot write outside of their folder.
Method: real files in a temporary folder, without mounts; hypothesis for the atomic writer."""

import asyncio
import base64
import copy
import dataclasses
import errno
import os
import stat
import subprocess
import threading
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from knarr.agent.pods.env import ConfigError, Sources
from knarr.agent.pods.referenced_objects import volume_of
from knarr.agent.runtime import Device
from knarr.agent.volumes import Context, MountLost, PodVolumes, Token, VolumeError, disk_usage, subpath, teardown
from knarr.agent.volumes.atomic import write
from knarr.agent.volumes.base import Budget, File

from tests.support.polling import DEADLINE_SECONDS, until

#: What claims are bound to.
VOLUMES: dict[str, dict[str, Any]] = {}


def context(tmp_path: Path, sources: Sources, *volumes: dict[str, Any], **spec: Any) -> Context:
    async def token(audience: str, seconds: int) -> Token:
        return Token(f"token-{audience}-{seconds}", 100.0)

    metadata = {"name": "p", "namespace": "ns", "uid": "u", "labels": {"k": "v"}}
    pod = {"metadata": metadata, "spec": {"containers": [{"name": "c"}], "volumes": list(volumes), **spec}}

    async def volume(claim: str) -> dict[str, Any]:
        if claim not in VOLUMES:
            raise VolumeError(f"PVC ns/{claim}: it is not bound, or it is being deleted")
        return {"metadata": {"name": f"pv-{claim}"}, "spec": VOLUMES[claim]}

    return Context(pod, tmp_path / "u", lambda: sources, token, volume, tmp_path / "own", mounts=False)


def tree(folder: Path) -> dict[str, tuple[bytes, int]]:
    """The files that a container sees: user-visible names, with links resolved."""
    return {
        str(path.relative_to(folder)): (path.read_bytes(), stat.S_IMODE(path.stat().st_mode))
        for name in os.listdir(folder)
        if not name.startswith("..")
        for path in ([folder / name] if (folder / name).is_file() else (folder / name).rglob("*"))
        if path.is_file()
    }


def setup(made: Context) -> tuple[PodVolumes, dict[str, str]]:
    volumes = PodVolumes(made)
    return volumes, asyncio.run(volumes.setup())


SOURCES = Sources(
    config_maps={"m": {"data": {"a": "1", "b": "2"}, "binaryData": {"c": base64.b64encode(b"\xff").decode()}}},
    secrets={"s": {"data": {"pw": base64.b64encode(b"x").decode()}}},
)


@pytest.mark.parametrize(
    ("plugin", "volume", "expected"),
    [
        ("configmap", {"configMap": {"name": "m"}}, {"a": (b"1", 0o644), "b": (b"2", 0o644), "c": (b"\xff", 0o644)}),
        (
            "configmap",
            {"configMap": {"name": "m", "defaultMode": 0o400, "items": [{"key": "a", "path": "x/y", "mode": 0o600}]}},
            {"x/y": (b"1", 0o600)},
        ),
        ("configmap", {"configMap": {"name": "none", "optional": True}}, {}),
        ("secret", {"secret": {"secretName": "s", "defaultMode": 0o400}}, {"pw": (b"x", 0o400)}),
        (
            "downward-api",
            {"downwardAPI": {"items": [{"path": "l", "fieldRef": {"fieldPath": "metadata.labels"}}]}},
            {"l": (b'k="v"', 0o644)},
        ),
        (
            "projected",
            {
                "projected": {
                    "sources": [
                        {"serviceAccountToken": {"path": "token", "audience": "x", "expirationSeconds": 600}},
                        {"configMap": {"name": "m", "items": [{"key": "b", "path": "ca"}]}},
                    ]
                }
            },
            {"token": (b"token-x-600", 0o644), "ca": (b"2", 0o644)},
        ),
    ],
)
def test_files(tmp_path: Path, plugin: str, volume: dict[str, Any], expected: dict[str, Any]) -> None:
    _, errors = setup(context(tmp_path, SOURCES, {"name": "v", **volume}))
    assert errors == {}
    assert tree(tmp_path / f"u/volumes/kubernetes.io~{plugin}/v") == expected


@pytest.mark.parametrize(
    ("volume", "message"),
    [
        ({"configMap": {"name": "no"}}, 'configmap "no" not found'),
        ({"secret": {"secretName": "no"}}, 'secret "no" not found'),
        (
            {"configMap": {"name": "m", "items": [{"key": "z", "path": "z"}]}},
            "configmap references non-existent config key: z",
        ),
        ({"configMap": {"name": "m", "items": [{"key": "a", "path": "../z"}]}}, "invalid path"),
        ({"hostPath": {"path": "/proc/version", "type": "Directory"}}, "is not a directory, it's a File"),
        ({"hostPath": {"path": "/no/such", "type": "File"}}, 'its type: path "/no/such" does not exist'),
        ({"iscsi": {}}, "no volume plugin matched: iscsi"),
    ],
)
def test_errors(tmp_path: Path, volume: dict[str, Any], message: str) -> None:
    _, errors = setup(context(tmp_path, SOURCES, {"name": "v", **volume}))
    assert message in errors["v"]


def test_a_token_asks_to_be_renewed(tmp_path: Path) -> None:
    source = {"sources": [{"serviceAccountToken": {"path": "t"}}]}
    volumes, _ = setup(context(tmp_path, SOURCES, {"name": "v", "projected": source}))
    assert volumes.renew_at() == 100.0


def test_a_token_is_its_users_alone(tmp_path: Path) -> None:
    source = {"sources": [{"serviceAccountToken": {"path": "t"}}]}
    user = {"runAsUser": os.getuid()}
    setup(context(tmp_path, SOURCES, {"name": "v", "projected": source}, securityContext=user))
    assert tree(tmp_path / "u/volumes/kubernetes.io~projected/v")["t"][1] == 0o600


def test_fs_group_owns_and_may_read(tmp_path: Path) -> None:
    volume = {"name": "v", "configMap": {"name": "m", "defaultMode": 0o400}}
    empty = {"name": "e", "emptyDir": {}}
    setup(context(tmp_path, SOURCES, volume, empty, securityContext={"fsGroup": os.getgid()}))
    assert tree(tmp_path / "u/volumes/kubernetes.io~configmap/v")["a"][1] == 0o440
    found = (tmp_path / "u/volumes/kubernetes.io~empty-dir/e").stat()
    assert stat.S_IMODE(found.st_mode) == 0o2777 and found.st_gid == os.getgid()


def test_an_empty_dir_in_memory_keeps_the_mode_of_a_tmpfs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Sticky, so that users of a volume cannot delete each other's files. subPaths inherit it."""
    monkeypatch.setattr("knarr.agent.host.mounts.mount", lambda *_, **__: None)
    made = context(
        tmp_path, SOURCES, {"name": "e", "emptyDir": {"medium": "Memory"}}, securityContext={"fsGroup": os.getgid()}
    )
    setup(dataclasses.replace(made, mounts=True))
    path = tmp_path / "u/volumes/kubernetes.io~empty-dir/e"
    assert stat.S_IMODE(path.stat().st_mode) == 0o3777


@pytest.mark.parametrize(
    "volume", [{"emptyDir": {"medium": "Memory"}}, {"secret": {"secretName": "s"}}, {"projected": {"sources": []}}]
)
def test_what_belongs_in_memory_is_mounted_by_the_next_try(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, volume: dict[str, Any]
) -> None:
    mounted = []

    def mount(_source: str, target: str, *_: Any, **__: Any) -> None:
        mounted.append(target)
        if len(mounted) == 1:
            raise OSError("no space left on device")

    monkeypatch.setattr("knarr.agent.host.mounts.mount", mount)
    volumes = PodVolumes(dataclasses.replace(context(tmp_path, SOURCES, {"name": "v", **volume}), mounts=True))
    assert asyncio.run(volumes.setup()) == {"v": "no space left on device"}
    assert asyncio.run(volumes.setup()) == {}
    assert len(mounted) == 2


def test_an_empty_dir_keeps_its_content_and_tells_when_it_is_too_large(tmp_path: Path) -> None:
    made = context(tmp_path, SOURCES, {"name": "e", "emptyDir": {"sizeLimit": "8Ki"}})
    volumes, _ = setup(made)
    path = tmp_path / "u/volumes/kubernetes.io~empty-dir/e"
    assert stat.S_IMODE(path.stat().st_mode) == 0o777
    (path / "f").write_bytes(b"x" * 100)
    assert volumes.limited() and volumes.over_limit() is None
    (path / "g").write_bytes(b"x" * 20_000)
    asyncio.run(volumes.setup())
    assert volumes.over_limit() == ("e", "8Ki")
    assert disk_usage(path) >= 20_000


@pytest.mark.parametrize(("kind", "is_dir"), [("DirectoryOrCreate", True), ("FileOrCreate", False)])
def test_host_paths_are_made_on_request(tmp_path: Path, kind: str, is_dir: bool) -> None:
    path = tmp_path / "made"
    _, errors = setup(context(tmp_path, SOURCES, {"name": "v", "hostPath": {"path": str(path), "type": kind}}))
    assert errors == {} and path.is_dir() is is_dir and path.exists()


def test_teardown_removes_everything(tmp_path: Path) -> None:
    setup(context(tmp_path, SOURCES, {"name": "e", "emptyDir": {}}))
    teardown(tmp_path / "u", may_mount=False)
    assert not (tmp_path / "u").exists()


NAMES = st.sampled_from(["a", "b", "dir/c", "dir/d", "deep/er/e"])
# A pod's spec is immutable: a path keeps its mode for life.
MODES = {"a": 0o644, "b": 0o600, "dir/c": 0o440, "dir/d": 0o644, "deep/er/e": 0o400}
PAYLOADS = st.dictionaries(NAMES, st.binary(max_size=8)).map(
    lambda contents: {name: File(data, MODES[name]) for name, data in contents.items()}
)


@settings(max_examples=60, deadline=None)
@given(st.lists(PAYLOADS, min_size=1, max_size=5))
def test_the_atomic_writer_shows_exactly_the_last_payload(
    tmp_path_factory: pytest.TempPathFactory, payloads: list[dict[str, File]]
) -> None:
    folder = tmp_path_factory.mktemp("volume")
    for payload in payloads:
        write(folder, payload, lambda _: None)
        assert tree(folder) == {name: (file.data, file.mode) for name, file in payload.items()}
        assert write(folder, payload, lambda _: None) is False
        versions = [n for n in os.listdir(folder) if n.startswith("..") and n != "..data"]
        assert len(versions) == 1, "old versions are removed"


def test_an_unfinished_write_leaves_the_old_files(tmp_path: Path) -> None:
    write(tmp_path, {"a": File(b"old", 0o644)}, lambda _: None)

    def fail(_: Path) -> None:
        raise OSError("disk full")

    with pytest.raises(OSError, match="disk full"):
        write(tmp_path, {"a": File(b"new", 0o644)}, fail)
    assert tree(tmp_path) == {"a": (b"old", 0o644)}


def test_subpaths_never_lead_out_of_the_volume(tmp_path: Path) -> None:
    volume = tmp_path / "v"
    (volume / "in").mkdir(parents=True)
    (volume / "out").symlink_to(tmp_path)
    (volume / "link").symlink_to("in")
    assert subpath.resolve(volume, "link") == (volume / "in").resolve()
    with pytest.raises(VolumeError, match="not within volume path"):
        subpath.resolve(volume, "out")
    # A link that is created after the path was resolved is detected when the path is opened.
    target = volume / "in" / "x"
    (volume / "in").rmdir()
    (volume / "in").symlink_to(tmp_path)
    (tmp_path / "x").mkdir()
    with pytest.raises(OSError):
        os.close(subpath.open_below(volume, target))


def test_a_subpath_is_bound_anew_when_it_leads_elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A file in an object's volume is replaced after each change. A started container gets the current one."""
    place, bound = tmp_path / "place", set[str]()

    def mount(source: str, target: str, *_: Any, **__: Any) -> None:
        bound.add(target)
        os.unlink(target)
        os.link(os.readlink(source), target)

    def unmount_below(path: Path) -> None:
        bound.remove(str(path))
        path.unlink()
        path.touch()

    monkeypatch.setattr("knarr.agent.host.mounts.mount", mount)
    monkeypatch.setattr("knarr.agent.host.mounts.mount_points", lambda path: [str(path)] if str(path) in bound else [])
    monkeypatch.setattr("knarr.agent.host.mounts.unmount_below", unmount_below)
    volume = tmp_path / "v"
    volume.mkdir()
    for text in (b"old", b"new"):
        write(volume, {"a": File(text, 0o644)}, lambda _version: None)
        for _ in range(2):
            assert subpath.bind(volume, "a", place).read_bytes() == text


@pytest.mark.skipif(os.geteuid() != 0, reason="mknod needs root")
def test_a_local_block_volume_is_the_device_that_its_link_names_now(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    link = tmp_path / "by-id"
    for name in ("sdb", "sdc"):
        os.mknod(tmp_path / name, stat.S_IFBLK, os.makedev(240, 0))
    link.symlink_to("sdb")
    source = {"local": {"path": str(link)}}
    monkeypatch.setitem(globals(), "VOLUMES", {"raw": source | {"volumeMode": "Block"}, "files": source})
    wanted = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in ("raw", "files")]
    volumes, errors = setup(context(tmp_path, Sources(), *wanted))
    assert list(errors) == ["files"] and "is a block device: mount it" in errors["files"]
    container = {"name": "c", "volumeDevices": [{"name": "raw", "devicePath": "/dev/data"}]}
    assert volumes.container_devices(container) == (Device("/dev/data", str(tmp_path / "sdb"), "mrw"),)
    link.unlink()
    with pytest.raises(MountLost, match="does not exist"):
        volumes.container_devices(container)
    link.symlink_to("sdc")
    assert volumes.container_devices(container)[0].host_path == str(tmp_path / "sdc")
    assert (tmp_path / "u/volumeDevices/kubernetes.io~local-volume/pv-raw").readlink() == tmp_path / "sdc"


def test_a_claim_is_the_path_of_its_volume(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    data = tmp_path / "data"
    data.mkdir()
    bound = {
        "new": {"local": {"path": str(tmp_path / "own" / "pvc-1")}, "accessModes": ["ReadWriteOnce"]},
        "old": {"hostPath": {"path": str(data)}},
        "gone": {"local": {"path": str(tmp_path / "elsewhere")}},
        "far": {"iscsi": {"targetPortal": "s"}, "claimRef": {}},
        "raw": {"local": {"path": str(data)}, "volumeMode": "Block"},
        "raw-host": {"hostPath": {"path": str(data)}, "volumeMode": "Block"},
    }
    monkeypatch.setitem(globals(), "VOLUMES", bound)
    wanted = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in (*bound, "free")]
    wanted[1]["persistentVolumeClaim"]["readOnly"] = True  # type: ignore[index]
    volumes, errors = setup(context(tmp_path, Sources(), *wanted))
    assert errors == {
        "gone": f'local volume "pv-gone": path "{tmp_path}/elsewhere" does not exist',
        "far": "no volume plugin matched: iscsi",
        "raw": f'local volume "pv-raw": path "{data}" is not a block device',
        "raw-host": 'claim "raw-host": a block volume must be a `local` or a CSI volume',
        "free": "PVC ns/free: it is not bound, or it is being deleted",
    }
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in ("new", "old")]
    made = volumes.container_mounts({"name": "c", "volumeMounts": mounts}, Sources())
    assert [(mount.host_path, mount.readonly) for mount in made] == [
        (str(tmp_path / "own" / "pvc-1"), False),
        (str(data), True),
    ]
    assert stat.S_IMODE((tmp_path / "own" / "pvc-1").stat().st_mode) == 0o777


def test_a_hollow_pod_takes_any_volume_but_waits_for_its_claims(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(globals(), "VOLUMES", {"far": {"iscsi": {"targetPortal": "s"}}})
    wanted = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in ("far", "free")]
    made = context(tmp_path, Sources(), {"name": "n", "nfs": {"server": "s", "path": "/"}}, *wanted)
    _, errors = setup(dataclasses.replace(made, files=False))
    assert errors == {"free": "PVC ns/free: it is not bound, or it is being deleted"}
    assert list(tmp_path.iterdir()) == []


CONFIG = {"name": "v", "configMap": {"name": "m", "items": [{"key": "a", "path": "a"}, {"key": "b", "path": "d/b"}]}}
CONFIG_PATH = "u/volumes/kubernetes.io~configmap/v"


@pytest.mark.parametrize(
    "damage",
    [
        ": > a",
        "rm a d",
        "rm -r ..2*",
        "rm ..data; mkdir ..data ..data_tmp",
        "rm ..data/a; mkfifo ..data/a",
        "cp -rL ..data ../copy; ln -sfn ../copy ..data",
        "cp -rL ..data ../copy; ln -s ../copy ..x; ln -sfn ..x ..data",
    ],
)
def test_a_damaged_api_volume_is_repaired(tmp_path: Path, damage: str) -> None:
    made, path = context(tmp_path, SOURCES, CONFIG), tmp_path / CONFIG_PATH
    setup(made)
    subprocess.run(["sh", "-ec", damage], cwd=path, check=True)
    assert setup(made)[1] == {}
    assert tree(path) == {"a": (b"1", 0o644), "d/b": (b"2", 0o644)}
    assert (path / "..data").resolve().parent == path


def test_a_half_created_empty_dir_is_completed(tmp_path: Path) -> None:
    path = tmp_path / "u/volumes/kubernetes.io~empty-dir/e"
    path.mkdir(mode=0o700, parents=True)
    setup(context(tmp_path, SOURCES, {"name": "e", "emptyDir": {}}))
    assert stat.S_IMODE(path.stat().st_mode) == 0o777


@pytest.mark.parametrize(("supported", "options"), [(True, "mode=0755,noswap"), (False, "mode=0755")])
def test_secrets_are_not_swapped_where_the_kernel_allows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, supported: bool, options: str
) -> None:
    mounted = []

    def mount(*_: str, data: str) -> None:
        if "noswap" in data and not supported:
            raise OSError(errno.EINVAL, "Invalid argument")
        mounted.append(data)

    monkeypatch.setattr("knarr.agent.host.mounts.mount", mount)
    setup(dataclasses.replace(context(tmp_path, SOURCES, {"name": "v", "secret": {"secretName": "s"}}), mounts=True))
    assert mounted == [options]


def test_api_volumes_are_read_only_and_keep_their_mount_points(tmp_path: Path) -> None:
    inner = [{"name": "e", "mountPath": path} for path in ("/conf/d/tmp/", "/conf/d/tmp/deeper", "/config")]
    file = {"name": "v", "mountPath": "/conf/d/file", "subPath": "a"}
    container = {"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/conf"}, file, *inner]}
    sources, path = copy.deepcopy(SOURCES), tmp_path / CONFIG_PATH
    made = context(tmp_path, sources, CONFIG, {"name": "e", "emptyDir": {}}, containers=[container])
    volumes, _ = setup(made)
    assert [mount.readonly for mount in volumes.container_mounts(container, sources)] == [True] * 2 + [False] * 3
    sources.config_maps["m"]["data"]["b"] = "new"
    assert setup(made)[1] == {}
    assert (path / "d/b").read_text() == "new"
    assert (path / "d/file").is_file() and os.listdir(path / "d/tmp") == []


@pytest.mark.parametrize(
    ("policy", "started", "mode"), [("Always", False, 0o660), ("Always", True, 0o600), ("OnRootMismatch", False, 0o600)]
)
def test_fs_group_is_applied_once_per_pod_and_follows_no_link(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, policy: str, started: bool, mode: int
) -> None:
    path, outside = tmp_path / "own/pvc-1", tmp_path / "outside"
    monkeypatch.setitem(VOLUMES, "c", {"local": {"path": str(path)}})
    security = {"fsGroup": os.getgid(), "fsGroupChangePolicy": policy}
    made = context(
        tmp_path, SOURCES, {"name": "v", "persistentVolumeClaim": {"claimName": "c"}}, securityContext=security
    )
    setup(made)
    for file in (path / "key", outside):
        file.touch(0o600)
    (path / "link").symlink_to(outside)
    if started:
        (tmp_path / "u/containers").mkdir(parents=True)
    assert setup(made)[1] == {}
    assert [stat.S_IMODE(file.stat().st_mode) for file in (path / "key", outside)] == [mode, 0o600]


def test_a_subpath_with_a_loop_of_links_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "loop").symlink_to("loop")
    with pytest.raises(VolumeError, match="too many levels"):
        subpath.resolve(tmp_path, "loop")


async def test_teardown_waits_for_work_whose_caller_was_cancelled(tmp_path: Path) -> None:
    volumes, proceed = PodVolumes(context(tmp_path, SOURCES)), threading.Event()
    late = asyncio.create_task(volumes.disk.run(lambda: proceed.wait(DEADLINE_SECONDS) and (tmp_path / "u").mkdir()))
    await asyncio.sleep(0)
    late.cancel()
    removal = asyncio.create_task(volumes.teardown())
    done, _ = await asyncio.wait([removal], timeout=0.05)
    proceed.set()
    await removal
    assert not done and not (tmp_path / "u").exists()


def test_an_empty_variable_in_a_subpath_does_not_mount_the_whole_volume(tmp_path: Path) -> None:
    volumes, _ = setup(context(tmp_path, SOURCES, {"name": "e", "emptyDir": {}}))
    mount = {"name": "e", "mountPath": "/e", "subPathExpr": "$(TENANT)"}
    with pytest.raises(ConfigError, match="missing value for TENANT"):
        volumes.container_mounts({"name": "c", "env": [{"name": "TENANT"}], "volumeMounts": [mount]}, SOURCES)


@pytest.mark.parametrize("value", ["/S3CR3T", "../S3CR3T", "S3CR3T" * 50, "S3CR3T\0", "out/S3CR3T", "file/S3CR3T"])
def test_the_error_of_a_subpath_names_its_expression_and_not_its_value(tmp_path: Path, value: str) -> None:
    volumes, _ = setup(context(tmp_path, SOURCES, {"name": "e", "emptyDir": {}}))
    volumes._context = dataclasses.replace(volumes._context, mounts=True)
    (volumes.path_of("e") / "out").symlink_to("/")
    (volumes.path_of("e") / "file").touch()
    mount = {"name": "e", "mountPath": "/e", "subPathExpr": "$(PW)"}
    with pytest.raises(ConfigError, match=r"\$\(PW\)") as raised:
        volumes.container_mounts(
            {"name": "c", "env": [{"name": "PW", "value": value}], "volumeMounts": [mount]}, SOURCES
        )
    assert "S3CR3T" not in str(raised.value)


async def test_an_ephemeral_volume_rejects_a_claim_of_another_owner(tmp_path: Path) -> None:
    pod, client = context(tmp_path, SOURCES, {"name": "v", "ephemeral": {}}).pod, AsyncMock()
    owners = [{"uid": "other", "controller": True}]
    client.get.return_value = {"metadata": {"ownerReferences": owners}, "status": {"phase": "Bound"}}
    with pytest.raises(VolumeError, match="pod is not owner"):
        await volume_of(client, pod, "p-v")


def test_unsupported_mount_options_and_media_stop_only_new_pods(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(VOLUMES, "c", {"local": {"path": str(tmp_path)}, "mountOptions": ["rw,noexec"]})
    claim = {"name": "c", "persistentVolumeClaim": {"claimName": "c"}}
    made = context(tmp_path, SOURCES, claim, {"name": "e", "emptyDir": {"medium": "Tape"}})
    assert setup(made)[1] == {
        "c": 'unsupported mount options: noexec; remove them from PersistentVolume "pv-c"',
        "e": 'unknown storage medium "Tape"',
    }
    for directory in (made.directory("empty-dir", "e"), made.pod_dir / "containers"):
        directory.mkdir(parents=True)
    assert setup(made)[1] == {}


@pytest.mark.parametrize("options", [[], ["ro"]])
def test_a_read_only_claim_keeps_its_modes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: list[str]) -> None:
    (data := tmp_path / "data").mkdir(0o700)
    monkeypatch.setitem(VOLUMES, "c", {"local": {"path": str(data)}, "mountOptions": options})
    claim = {"name": "c", "persistentVolumeClaim": {"claimName": "c", "readOnly": not options}}
    volumes, _ = setup(context(tmp_path, SOURCES, claim, securityContext={"fsGroup": os.getgid()}))
    (mount,) = volumes.container_mounts({"name": "c", "volumeMounts": [{"name": "c", "mountPath": "/c"}]}, SOURCES)
    assert mount.readonly and stat.S_IMODE(data.stat().st_mode) == 0o700


def test_mount_options_that_protect_nothing_only_get_an_event(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(VOLUMES, "c", {"local": {"path": str(tmp_path)}, "mountOptions": ["rw", "noatime,discard"]})
    made, events = context(tmp_path, SOURCES, {"name": "c", "persistentVolumeClaim": {"claimName": "c"}}), []
    assert setup(dataclasses.replace(made, warn=lambda *event: events.append(event)))[1] == {}
    text = 'the mount options discard, noatime of PersistentVolume "pv-c" have no effect'
    assert events == [("MountOptionsIgnored", text)]


@pytest.mark.parametrize(
    "source",
    [
        {"configMap": {"name": "m"}},
        {"secret": {"secretName": "s"}},
        {"downwardAPI": {"items": [{"path": "l", "fieldRef": {"fieldPath": "metadata.labels"}}]}},
        {"projected": {"sources": [{"secret": {"name": "s"}}]}},
    ],
)
def test_the_api_volumes_of_a_pod_have_a_common_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: dict[str, Any]
) -> None:
    monkeypatch.setattr(Budget, "BYTES_MAX", 4 * Budget.BYTES_PER_FILE)
    _, errors = setup(context(tmp_path, SOURCES, *({"name": f"v{n}", **source} for n in range(5))))
    assert "v0" not in errors and "files from API objects are larger than" in errors["v4"]


@pytest.mark.parametrize(("in_use", "mode"), [(False, 0o660), (True, 0o600)])
def test_fs_group_is_not_applied_to_a_claim_that_another_pod_runs_with(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_use: bool, mode: int
) -> None:
    monkeypatch.setitem(VOLUMES, "c", {"local": {"path": str(tmp_path)}})
    (tmp_path / "key").touch(0o600)
    volume = {"name": "v", "persistentVolumeClaim": {"claimName": "c"}}
    made = context(tmp_path, SOURCES, volume, securityContext={"fsGroup": os.getgid()})
    assert setup(dataclasses.replace(made, is_in_use=lambda claim: in_use and claim == "c"))[1] == {}
    assert stat.S_IMODE((tmp_path / "key").stat().st_mode) == mode


def test_a_container_does_not_start_without_its_block_device(tmp_path: Path) -> None:
    volumes, _ = setup(context(tmp_path, SOURCES))
    with pytest.raises(ConfigError, match='cannot find volume "v" to pass into container "c"'):
        volumes.container_devices({"name": "c", "volumeDevices": [{"name": "v", "devicePath": "/dev/v"}]})


async def test_a_local_claim_has_the_statistics_of_its_file_system(tmp_path: Path) -> None:
    VOLUMES["measured"] = {"local": {"path": str(tmp_path)}}
    claim = {"name": "v", "persistentVolumeClaim": {"claimName": "measured"}}
    volumes = PodVolumes(context(tmp_path, SOURCES, claim))
    assert await volumes.statistics() == []
    assert await volumes.setup() == {}
    (entry,), disk = await until(volumes.statistics), os.statvfs(tmp_path)
    assert (entry["name"], entry["pvcRef"]) == ("v", {"name": "measured", "namespace": "ns"})
    assert 0 < entry["availableBytes"] <= entry["capacityBytes"] == disk.f_blocks * disk.f_frsize
    assert volumes.states() == [("kubernetes.io/local-volume", True)]
