"""Goal: a pod sees exactly the files of its image volumes, for its whole life, and nothing remains afterwards.
Method: the whole agent with containerd and with Docker, and a registry on loopback."""

import tarfile
from pathlib import Path
from typing import Any

import pytest
from knarr.agent.daemons.containerd import NAMESPACE, Containerd
from knarr.agent.host.mounts import mount_points
from knarr.agent.images import garbage_collection
from knarr.containerd import Client
from knarr.kits.oci import Archive, add_file, add_link

from tests.cluster.agent.node import TestNode
from tests.support.registry import serve_archive

LISTING = "cd /v && find . | sort | xargs && cat link"
EXPECTED = ". ./dir ./dir/new ./link\nnew"


def write_images(path: Path) -> Path:
    def lower(tar: tarfile.TarFile) -> None:
        add_file(tar, "removed", b"")
        add_file(tar, "dir/old", b"old")

    def upper(tar: tarfile.TarFile) -> None:
        add_file(tar, ".wh.removed", b"")
        add_file(tar, "dir/.wh..wh..opq", b"")
        add_file(tar, "dir/new", b"new")
        add_link(tar, "link", "dir/new")

    archive = Archive()
    archive.image("example.invalid/flat:1", [archive.layer(lower)])
    archive.image("example.invalid/layered:1", [archive.layer(lower), archive.layer(upper)])
    archive.write(path)
    return path


def run(node: TestNode, name: str, images: dict[str, str], *mounts: dict[str, str], policy: str = "Always") -> None:
    volumes = [{"name": key, "image": {"reference": image, "pullPolicy": policy}} for key, image in images.items()]
    command = ["sh", "-c", "trap exit TERM; sleep 1000 & wait"]
    node.run(name, {"command": command, "volumeMounts": [{"name": "v", "mountPath": "/v"}, *mounts]}, volumes=volumes)


async def output(node: TestNode, script: str) -> str:
    container_id = node.container("p")["containerID"].partition("://")[2]
    result = await node.agent.runtime.exec_sync(container_id, ["sh", "-c", script], 60)
    return (result.stdout + result.stderr).decode()


async def until_waiting(node: TestNode, name: str, reason: str) -> str:
    def waiting() -> Any:
        return node.container(name).get("state", {}).get("waiting", {})

    return await node.api.until(lambda: waiting().get("reason") == reason and waiting()["message"])


@pytest.mark.parametrize("runtime", ["cri", "docker"])
async def test_an_image_volume_lasts_as_long_as_its_pod(
    tmp_path: Path, runtime: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(garbage_collection, "AGE_SECONDS_MIN", 0.0)
    async with TestNode(tmp_path, runtime) as node:
        with serve_archive(write_images(tmp_path / "images.tar")) as (address, _):
            layered, flat = f"{address}/layered:1", f"{address}/flat:1"
            parts = (
                {"name": "v", "mountPath": "/dir", "subPath": "dir"},
                {"name": "flat", "mountPath": "/file", "subPath": "dir/old"},
            )
            run(node, "p", {"v": layered, "flat": flat, "unused": f"{address}/absent:1"}, *parts)
            await node.until_ready("p")
        await node.until_event("p", "Normal", "Pulling", f'Pulling image "{layered}"')
        assert await output(node, f"{LISTING} /dir/new /file") == f"{EXPECTED}newold"
        assert (await output(node, "touch /v/x /dir/x /file")).count("Read-only file system") == 3

        await node.stop_agent()
        await node.start_agent()
        await node.agent.keeper.remove_garbage()
        assert await node.agent.runtime.image(layered) is not None
        await node.agent.runtime.remove_image(layered)  # as `docker system prune --all` does
        assert await node.agent.runtime.image(layered) is None
        assert await output(node, LISTING) == EXPECTED and node.container("p")["restartCount"] == 0

        [id_file] = node.config.pods_dir.glob("*/image-volumes/v")
        image_id = id_file.read_bytes()
        id_file.write_bytes(b"\xff")
        await node.agent.keeper.remove_garbage()
        assert await output(node, LISTING) == EXPECTED, "a damaged record must not release mounted files"
        id_file.write_bytes(image_id)

        # Neither the image nor its registry exists any more.
        await node.cut_power()
        await node.start_agent()
        await node.api.until(lambda: node.container("p")["restartCount"] == 1 and node.ready("p"))
        assert await output(node, f"{LISTING} /dir/new /file") == f"{EXPECTED}newold"

        node.api.delete("pods", "p")
        await node.until_gone("p")
        await node.until_sandboxes()
        assert mount_points(node.config.pods_dir) == []
        await node.agent.keeper.remove_garbage()
        assert await node.agent.runtime.image(flat) is None
        assert not any((tmp_path / "agent/image-volumes").iterdir())
        if runtime == "cri":
            async with Client(Containerd(node.config).endpoint, NAMESPACE) as client:
                names = [
                    each.name async for page in client.snapshots.list(snapshotter="overlayfs") for each in page.info
                ]
            assert names and not any(name.startswith("knarr-volume") for name in names)


@pytest.mark.parametrize("runtime", ["cri", "docker"])
async def test_a_container_waits_with_the_reason_of_its_image_volume(tmp_path: Path, runtime: str) -> None:
    with serve_archive(write_images(tmp_path / "images.tar")) as (address, _):
        async with TestNode(tmp_path, runtime) as node:
            run(node, "absent", {"v": f"{address}/absent:1"})
            run(node, "never", {"v": f"{address}/flat:1"}, policy="Never")
            missing = {"name": "v", "mountPath": "/part", "subPath": "missing"}
            run(node, "subpath", {"v": "knarr.dev/busybox:1"}, missing, policy="Never")
            assert "absent:1" in await until_waiting(node, "absent", "ImagePullBackOff")
            assert "flat:1" in await until_waiting(node, "never", "ErrImageNeverPull")
            message = await until_waiting(node, "subpath", "CreateContainerError")
            assert message == """ImageVolumeMountFailed: volume "v": 'missing': subpath does not exist"""
            assert mount_points(node.config.pods_dir)
    assert mount_points(tmp_path) == [] and not any((tmp_path / "agent/image-volumes").iterdir())
