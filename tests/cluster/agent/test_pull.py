"""Goal: an image that is missing on the node is pulled from its registry.

Method: a registry on loopback serves the local image according to OCI's distribution specification. Some pods use
this image, and one uses an image that does not exist there. A second registry has its own CA and wants a login.
"""

import asyncio
import base64
import json
import os
import threading
from pathlib import Path

import pytest
from knarr._core import PAUSE
from knarr.agent.images.registries import FILE, Registries
from knarr.agent.runtime import ImagePullError, SandboxSpec, pull_watch
from knarr.kits.oci import Archive, add_file

from tests.cluster.agent.node import TestNode, config_for, images, own_containerd, own_docker
from tests.cluster.agent.test_image_volumes import until_waiting
from tests.support.polling import DEADLINE_SECONDS, until
from tests.support.registry import LOGIN, client_certificate, serve_archive, server_certificate


@pytest.mark.parametrize("runtime", ["cri", "docker"])
async def test_an_image_is_pulled_from_its_registry(tmp_path: Path, runtime: str) -> None:
    sleep = {"command": ["sleep", "1000"], "imagePullPolicy": "IfNotPresent"}
    with serve_archive(images(), aliases={"twin": "busybox"}) as (address, asked):
        async with TestNode(tmp_path, runtime) as node:
            node.run("p", {"image": f"{address}/busybox:1", **sleep})
            await node.until_ready("p")
            assert any("/manifests/" in path for path in asked), asked
            assert node.container("p")["imageID"].startswith(f"{address}/busybox@sha256:")
            node.run("twin", {"image": f"{address}/twin:1", **sleep})  # the same image under another name
            await node.until_ready("twin")
            assert [node.container(name)["image"] for name in ("p", "twin")] == [
                f"{address}/busybox:1",
                f"{address}/twin:1",
            ]
            assert node.container("twin")["imageID"].startswith(f"{address}/twin@sha256:")
            node.run("q", {"image": f"{address}/absent:1", **sleep})
            await node.api.until(lambda: "waiting" in node.container("q").get("state", {}))

            def refused() -> bool:
                reason = node.container("q")["state"].get("waiting", {}).get("reason")
                return reason in ("ErrImagePull", "ImagePullBackOff")

            await node.api.until(refused)


def put_login(node: TestNode, address: str) -> None:
    login = {"auths": {address: {"auth": base64.b64encode(LOGIN.encode()).decode()}}}
    secret = base64.b64encode(json.dumps(login).encode()).decode()
    node.api.put("secrets", {"metadata": {"name": "login"}, "data": {".dockerconfigjson": secret}})


@pytest.mark.parametrize("runtime", ["cri", "docker"])
async def test_a_registry_with_its_own_ca_and_logins_and_a_mirror(tmp_path: Path, runtime: str) -> None:
    ca, server = server_certificate(tmp_path)
    sleep = {"command": ["sleep", "1000"], "imagePullPolicy": "IfNotPresent"}
    with serve_archive(images(), certificate=server, aliases={"cache/mirrored": "busybox"}) as (address, asked):
        data = tmp_path / "data"
        data.mkdir()
        (data / FILE).write_text(f"{address}: {{ca: {ca}}}\n")
        async with TestNode(data, runtime) as node:
            put_login(node, address)
            node.run("refused", {"image": f"{address}/busybox:1", **sleep})
            await node.api.until(lambda: "ErrImagePull" in str(node.api.events("refused")) or asked)
            node.run("p", {"image": f"{address}/busybox:1", **sleep}, imagePullSecrets=[{"name": "login"}])
            await node.until_ready("p")
            name, password = LOGIN.split(":")
            mirrored = f"example.invalid: {{mirrors: ['https://{address}']}}\n"
            mirrored += f"other.invalid: {{mirrors: ['https://{address}/cache']}}\n"
            (data / FILE).write_text(f"{address}: {{ca: {ca}, username: {name}, password: {password}}}\n{mirrored}")
            node.run("q", {"image": "example.invalid/busybox:1", **sleep})
            await node.until_ready("q")
            node.run("r", {"image": "other.invalid/mirrored:1", **sleep})
            await node.until_ready("r")


@pytest.mark.parametrize("runtime", ["cri", "docker"])
async def test_the_file_of_k3s_with_a_wildcard_and_a_rewrite(tmp_path: Path, runtime: str) -> None:
    ca, server = server_certificate(tmp_path)
    sleep = {"command": ["sleep", "1000"], "imagePullPolicy": "IfNotPresent"}
    with serve_archive(images(), certificate=server, aliases={"cache/box": "busybox"}) as (address, _):
        mirror = {"endpoint": [f"https://{address}"]}
        mirrors = {"*": mirror, "renamed.invalid": {**mirror, "rewrite": {"^team/(.*)": "cache/$1"}}}
        config = {"auth": {"auth": base64.b64encode(LOGIN.encode()).decode()}, "tls": {"ca_file": str(ca)}}
        data = tmp_path / "data"
        data.mkdir()
        (data / FILE).write_text(json.dumps({"mirrors": mirrors, "configs": {address: config}}))
        async with TestNode(data, runtime) as node:
            wanted = {"p": "any.invalid/busybox:1", "q": "renamed.invalid/team/box:1"}
            for name, image in wanted.items():
                node.run(name, {"image": image, **sleep})
                await node.until_ready(name)
                assert node.container(name)["image"] == image
            if runtime == "cri":  # Docker asks no mirror for a digest.
                digest = node.container("q")["imageID"]
                assert digest.startswith("renamed.invalid/team/box@sha256:")
                node.run("r", {"image": digest, **sleep, "imagePullPolicy": "Always"})
                await node.until_ready("r")


@pytest.mark.parametrize("runtime", ["cri", "docker"])
async def test_only_pods_with_a_login_use_a_private_image(tmp_path: Path, runtime: str) -> None:
    ca, server = server_certificate(tmp_path)
    archive, secrets = Archive(), [{"name": "login"}]
    archive.image("example.invalid/private:1", [archive.layer(lambda tar: add_file(tar, "app", PAUSE))], Cmd=["/app"])
    archive.write(tmp_path / "private.tar")
    async with TestNode(tmp_path / "data", runtime) as node:
        with serve_archive(tmp_path / "private.tar", certificate=server) as (address, _):
            (tmp_path / "data" / FILE).write_text(f"{address}: {{ca: {ca}}}\n")
            put_login(node, address)
            image = f"{address}/private:1"
            volumes, mounts = [{"name": "v", "image": {"reference": image}}], [{"name": "v", "mountPath": "/v"}]
            node.run("owner", {"image": image, "volumeMounts": mounts}, volumes=volumes, imagePullSecrets=secrets)
            await node.until_ready("owner")
        node.api.delete("secrets", "login")
        await node.stop_agent()
        await node.start_agent()
        node.run("container", {"image": image, "imagePullPolicy": "Never"})
        node.run("volume", {"volumeMounts": mounts}, volumes=volumes)
        await node.agent.runtime.stop_container(node.container("owner")["containerID"].partition("://")[2], 0)
        await node.api.until(lambda: node.container("owner")["restartCount"] == 1 and node.ready("owner"))
        assert image in await until_waiting(node, "container", "ErrImageNeverPull")
        assert image in await until_waiting(node, "volume", "ImagePullBackOff")


async def test_images_are_pulled_and_loaded_without_overlayfs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As for a data directory inside a container."""
    monkeypatch.setattr("knarr.agent.daemons.containerd.snapshotter", lambda _directory: "native")
    with serve_archive(images()) as (address, _):
        async with own_containerd(tmp_path) as runtime:
            pulled = await runtime.pull_image(f"{address}/busybox:1", None, SandboxSpec("p", "default", "uid", 0))
            assert await runtime.image(pulled) is not None
            unpacked = (tmp_path / "agent/containerd/root").glob("io.containerd.snapshotter.v1.*/snapshots/*")
            assert {path.parents[1].suffix for path in unpacked} == {".native"}


@pytest.mark.parametrize("runtime", ["cri", "docker"])
async def test_a_registry_that_is_its_own_mirror_is_reached_by_plain_http(tmp_path: Path, runtime: str) -> None:
    with serve_archive(images()) as (address, _):
        (tmp_path / FILE).write_text(f"{address}: {{mirrors: ['http://{address}']}}\n")
        async with TestNode(tmp_path, runtime) as node:
            await node.agent.runtime.pull_image(f"{address}/busybox:1", None, SandboxSpec("p", "default", "uid", 0))
            assert await node.agent.runtime.image(f"{address}/busybox:1") is not None


async def test_an_unverified_registry_demands_a_client_certificate(tmp_path: Path) -> None:
    """Docker is left out, because it uses no certificates for registries on loopback."""
    ca, server = server_certificate(tmp_path)
    cert, key = client_certificate(tmp_path)
    trust = {"insecure_skip_verify": True}
    login = dict(zip(("username", "password"), LOGIN.split(":"), strict=True))
    registries, sandbox = Registries.of(config_for(tmp_path)), SandboxSpec("p", "default", "uid", 0)
    with serve_archive(images(), certificate=server, client_ca=ca) as (address, asked):
        async with own_containerd(tmp_path) as made:
            (tmp_path / FILE).write_text(json.dumps({address: trust}))
            registries.load()
            with pytest.raises(ImagePullError):
                await made.pull_image(f"{address}/busybox:1", login, sandbox)
            assert not asked
            (tmp_path / FILE).write_text(json.dumps({address: {**trust, "cert": str(cert), "key": str(key)}}))
            registries.load()
            assert await made.pull_image(f"{address}/busybox:1", login, sandbox)


@pytest.mark.parametrize("runtime", ["cri", "docker"])
async def test_a_stalled_pull_is_ended_and_can_be_repeated(tmp_path: Path, runtime: str, monkeypatch) -> None:
    archive, is_stalled, released = Archive(), threading.Event(), threading.Event()
    archive.image("example.invalid/app:1", [archive.layer(lambda tar: add_file(tar, "f", os.urandom(1 << 20)))])
    archive.write(tmp_path / "app.tar")

    def send(stream, body):
        if len(body) >= 1 << 20 and not is_stalled.is_set():
            stream.write(body[:1000])
            is_stalled.set()
            released.wait(DEADLINE_SECONDS)
        else:
            stream.write(body)

    sandbox = SandboxSpec("p", "default", "uid", 0)
    monkeypatch.setattr(pull_watch, "POLL_SECONDS", 0.1)
    monkeypatch.setattr(pull_watch, "STALL_POLLS", 1 << 30)
    with serve_archive(tmp_path / "app.tar", send=send) as (address, _):
        async with own_containerd(tmp_path) if runtime == "cri" else own_docker(tmp_path) as made:
            pull = asyncio.create_task(made.pull_image(f"{address}/app:1", None, sandbox))
            await until(is_stalled.is_set)
            monkeypatch.setattr(pull_watch, "STALL_POLLS", 3)
            with pytest.raises(pull_watch.PullStalled, match="no progress"):
                await pull
            monkeypatch.undo()
            assert await made.pull_image(f"{address}/app:1", None, sandbox)
            released.set()
