"""Goal: API volumes are read-only, nest, and come back after a power cut. Method: real containers and real mounts."""

import asyncio
import errno
import os
from pathlib import Path

import pytest
from knarr.agent.host import mounts
from knarr.agent.volumes import subpath, teardown
from knarr.kits import tree

from tests.cluster.agent.node import TestNode

SHOW = "id -g; for f in /conf/k /conf/secret/k /conf/file; do cat $f; echo x >> $f; done; stat -f -c %T /conf/tmp"


async def show(node: TestNode) -> str:
    assert node.agent is not None
    container = node.container("p")["containerID"].partition("://")[2]
    result = await node.agent.runtime.exec_sync(container, ["sh", "-c", SHOW], 60)
    assert result.stderr.count(b"Read-only file system") == 3
    return " ".join(result.stdout.decode().split())


@pytest.mark.parametrize("runtime", ["cri", "docker"])
async def test_nested_read_only_volumes_survive_an_update_and_a_power_cut(tmp_path: Path, runtime: str) -> None:
    async with TestNode(tmp_path, runtime) as node:
        node.api.put("configmaps", {"metadata": {"name": "m"}, "data": {"k": "one\n"}})
        node.api.put("secrets", {"metadata": {"name": "s"}, "data": {"k": "d29yZAo="}})
        volumes = [
            {"name": "m", "configMap": {"name": "m"}},
            {"name": "s", "secret": {"secretName": "s"}},
            {"name": "e", "emptyDir": {"medium": "Memory"}},
        ]
        mounted = [
            {"name": "m", "mountPath": "/conf"},
            {"name": "s", "mountPath": "/conf/secret"},
            {"name": "s", "mountPath": "/conf/file", "subPath": "k"},
            {"name": "e", "mountPath": "/conf/tmp"},
        ]
        container = {"command": ["sh", "-c", "trap exit TERM; sleep 999 & wait"], "volumeMounts": mounted}
        node.run("p", container, volumes=volumes, securityContext={"runAsGroup": 3000})
        await node.until_ready("p")
        assert await show(node) == "3000 one word word tmpfs"

        (key,) = node.config.pods_dir.glob("*/volumes/*/m/k")
        node.api.put("configmaps", {"metadata": {"name": "m"}, "data": {"k": "two\n"}})
        async with asyncio.timeout(60):
            while "two" not in await show(node):  # noqa: ASYNC110 - nothing announces that the file has changed
                await asyncio.sleep(0.05)
        assert await show(node) == "3000 two word word tmpfs"

        await node.cut_power()
        key.write_text("")
        await node.start_agent()
        await node.api.until(lambda: node.container("p")["restartCount"] == 1 and node.ready("p"))
        assert await show(node) == "3000 two word word tmpfs"


def test_removing_a_pod_never_deletes_data_through_a_subpath_mount(tmp_path: Path) -> None:
    """The pod chooses a name that appears in the mount table: here with a space that the kernel does not escape."""
    data, pod = tmp_path / "claim" / "a\N{NO-BREAK SPACE}b c", tmp_path / "pod"
    (data / "precious").mkdir(parents=True)
    (data.parent / "link").symlink_to(data.name)
    subpath.bind(data.parent, "link", pod / "0")
    try:
        with pytest.raises(OSError, match=os.strerror(errno.EBUSY)):
            tree.remove(pod)
    finally:
        teardown(pod)
    assert not pod.exists() and (data / "precious").exists()


def test_removing_a_pod_keeps_the_hosts_mounts_below_its_subpath(tmp_path: Path) -> None:
    disk = tmp_path / "host" / "data" / "disk"
    mounts.mount_tmpfs(tmp_path)
    try:
        mounts.mount("none", str(tmp_path), flags=mounts.MS_SHARED)  # as systemd sets up all mounts
        disk.mkdir(parents=True)
        mounts.mount_tmpfs(disk)
        subpath.bind(tmp_path / "host", "data", tmp_path / "pod" / "0")
        teardown(tmp_path / "pod")
        assert disk.is_mount()
    finally:
        mounts.unmount(str(tmp_path))


async def test_mounts_propagate_between_containers_on_a_private_data_directory(tmp_path: Path) -> None:
    pods = tmp_path / "agent" / "pods"
    pods.mkdir(parents=True)
    mounts.mount_tmpfs(pods)
    try:
        mounts.mount("none", str(pods), flags=mounts.MS_PRIVATE)
        async with TestNode(tmp_path) as node:

            def container(propagation: str, script: str) -> dict[str, object]:
                mounted = [{"name": "v", "mountPath": "/v", "mountPropagation": propagation}]
                return {"command": ["sh", "-c", f"trap exit TERM; {script}; sleep 999 & wait"], "volumeMounts": mounted}

            reader = container("HostToContainer", "touch /v/go; until cat /v/m/f; do sleep 0.1; done 2>/dev/null")
            script = "until [ -e /v/go ]; do sleep 0.1; done; mkdir /v/m; mount -t tmpfs t /v/m"
            writer = container("Bidirectional", f"{script} && echo propagated >/v/m/f")
            writer["securityContext"] = {"privileged": True}
            node.run("p", reader, writer, volumes=[{"name": "v", "emptyDir": {}}])
            await node.until_ready("p")
            await node.until_logged("p", "propagated")
            node.api.delete("pods", "p")
            await node.until_gone("p")
            assert mounts.mount_points(pods) == [str(pods)]
    finally:
        mounts.unmount_below(pods)


def test_an_image_with_many_layers_is_mounted_whole(tmp_path: Path) -> None:
    layers = [tmp_path / str(number) for number in range(mounts.LAYERS_MAX)]
    for layer in layers:
        (layer / layer.name).mkdir(parents=True)
    source = mounts.MountSource("overlay", "overlay", ("lowerdir=" + ":".join(map(str, layers)),))
    mounts.mount_read_only(source, tmp_path / "merged")
    try:
        assert len(os.listdir(tmp_path / "merged")) == len(layers)
    finally:
        mounts.unmount_below(tmp_path)


def test_a_broken_subpath_mount_is_replaced(tmp_path: Path) -> None:
    (tmp_path / "volume/part/file").mkdir(parents=True)
    (target := tmp_path / "target").mkdir()
    with open("/dev/fuse", "r+b", buffering=0) as daemon:
        mounts.mount("test", str(target), "fuse", data=f"fd={daemon.fileno()},rootmode=40000,user_id=0,group_id=0")
    try:
        assert os.listdir(subpath.bind(tmp_path / "volume", "part", target)) == ["file"]
    finally:
        mounts.unmount_below(tmp_path)


async def test_a_container_starts_with_its_certificate_and_sees_new_trust_bundles(tmp_path: Path) -> None:
    own, old, new = (f"-----BEGIN CERTIFICATE-----\n{letter * 4}\n-----END CERTIFICATE-----\n" for letter in "ABC")
    sources = [
        {"podCertificate": {"signerName": "example.com/a", "keyType": "ED25519", "credentialBundlePath": "own"}},
        {"clusterTrustBundle": {"name": "ca", "path": "ca"}},
    ]
    command = ["sh", "-c", "trap exit TERM; while cat /v/own /v/ca; do sleep 0.2; done"]
    async with TestNode(tmp_path) as node:
        node.api.put("serviceaccounts", {"metadata": {"name": "default"}})
        container = {"command": command, "volumeMounts": [{"name": "v", "mountPath": "/v"}]}
        node.run("p", container, volumes=[{"name": "v", "projected": {"sources": sources}}])
        [request] = await node.api.until(
            lambda: [each for key, each in node.api.objects.items() if key[0] == "podcertificaterequests"]
        )
        times = dict.fromkeys(("beginRefreshAt", "notAfter"), "2200-01-01T00:00:00Z")
        request["status"] = {"conditions": [{"type": "Issued"}], "certificateChain": own, **times}
        node.api.put("podcertificaterequests", request)
        await node.api.until(lambda: "containers with unready status: [c0]" in str(node.status("p")))
        for bundle in (old, new):
            node.api.put("clustertrustbundles", {"metadata": {"name": "ca"}, "spec": {"trustBundle": bundle}}, "")
            await node.until_ready("p")
            await node.until_logged("p", f"-----END PRIVATE KEY-----\n{own}{bundle}")
