"""Goal: one's own image is built and runs in three commands, and what cannot be loaded is refused in one clear line.

Method: `knarr image` on a cluster with containerd, and on one with Docker; images from a Docker Engine of the tests.
"""

import asyncio
import gzip
import json
import subprocess
from pathlib import Path

import pytest
from knarr.agent import node_config
from knarr.agent.images.store import store_of
from knarr.agent.images.sync import LIST, NAMESPACE, Entry
from knarr.agent.images.sync_status import transfers_of
from knarr.cluster.config import load as load_config
from knarr.containerd.archive import read
from knarr.kits.oci import Archive, add_file

from tests.cluster.agent.dockerd import shared
from tests.support.clusters import KNARR, ROOT, Done, eventually, run
from tests.support.hosts import HostCluster


@pytest.fixture(params=["real", "real_docker"])
def cluster(request: pytest.FixtureRequest) -> HostCluster:
    made: HostCluster = request.getfixturevalue(request.param)
    return made


def knarr(cluster: HostCluster, *arguments: str | Path) -> Done:
    """With the Docker Engine of these tests as this machine's."""
    return run(
        *cluster.prefix, KNARR, "image", *arguments, "--data-dir", cluster.data_dir, DOCKER_HOST=shared().endpoint
    )


def test_an_image_is_built_shipped_and_run(cluster: HostCluster, images: Path, tmp_path: Path) -> None:
    docker = ["docker", "--host", shared().endpoint]
    subprocess.run([*docker, "load", "--input", images], check=True, capture_output=True)
    (tmp_path / "Dockerfile").write_text('FROM knarr.dev/busybox:1\nCOPY said /said\nCMD ["cat", "/said"]\n')
    (tmp_path / "said").write_text("built here\n")
    done = knarr(cluster, "build", tmp_path, "-t", "own:1")
    assert done.code == 0 and "docker.io/library/own:1 is on all nodes" in done.err, done.err
    cluster.ok("run", "own", "--image=own:1", "--restart=Never")
    cluster.ok("wait", "pod/own", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=120s")
    assert cluster.ok("logs", "own") == "built here\n"
    cluster.ok("delete", "pod", "own")
    subprocess.run([*docker, "tag", "own:1", "example.com/again:2"], check=True)
    done = knarr(cluster, "load", "--from-docker", "example.com/again:2")
    assert done.code == 0, done.err
    assert "example.com/again:2" in knarr(cluster, "ls").out
    done = knarr(cluster, "rm", "own:1", "example.com/again:2")
    assert done.code == 0, done.err
    assert eventually(lambda: not run(*docker, "images", "--quiet", "own:1").out)


def test_prune_frees_the_space_of_what_no_workload_names(cluster: HostCluster, tmp_path: Path) -> None:
    """The first build loses its name to the second. All that the cluster had before is named by a pod template."""

    def load(name: str, content: bytes) -> list[str]:
        archive = Archive()
        archive.image(name, [archive.layer(lambda tar: add_file(tar, "a", content))])
        archive.write(tmp_path / "a.tar")
        assert knarr(cluster, "load", tmp_path / "a.tar").code == 0
        with read(tmp_path / "a.tar") as written:
            return [written.images[0].config["digest"], written.images[0].target["digest"]]

    async def runtime_images() -> str:
        config = load_config(str(cluster.data_dir))
        if (endpoint := config.docker_endpoint) is not None:
            return run("docker", "--host", endpoint, "images", "--all", "--no-trunc").out
        store = store_of(node_config(config.data_dir, config.node_name, config.cri or "", None))
        try:
            return str(await store.present())
        finally:
            await store.close()

    def has_any(ids: list[str]) -> bool:
        listed = asyncio.run(runtime_images())
        return any(each in listed for each in ids)

    kept = [line.split()[0] for line in knarr(cluster, "list").out.splitlines()[1:]]
    old = [*load("example.com/old:1", b"first"), *load("example.com/old:1", b"second")]
    new = load("example.com/old:2", b"third")
    containers = [{"name": f"c{n}", "image": name} for n, name in enumerate(("example.com/old:2", *kept))]
    template = {"apiVersion": "v1", "kind": "PodTemplate", "template": {"spec": {"containers": containers}}}
    (tmp_path / "template.json").write_text(json.dumps(template | {"metadata": {"name": "kept"}}))
    cluster.ok("create", "-f", str(tmp_path / "template.json"))
    assert knarr(cluster, "prune", "--dry-run").out == "example.com/old:1 would be removed\n"
    assert has_any(old)
    assert knarr(cluster, "prune").out == "example.com/old:1 removed\n"
    assert eventually(lambda: not has_any(old))
    assert has_any(new)
    cluster.ok("delete", "podtemplate", "kept")
    assert knarr(cluster, "remove", "example.com/old:2").code == 0
    assert eventually(lambda: not has_any(new))


def test_a_node_reports_why_it_lacks_an_image(real_docker: HostCluster) -> None:
    def errors() -> dict[str, str]:
        [node] = json.loads(real_docker.ok("get", "nodes", "-o", "json"))["items"]
        return {name: transfer.error for name, transfer in transfers_of(node).items()}

    lost = Entry("example.com/lost:1", "sha256:" + "0" * 64)
    real_docker.ok("patch", "configmap", LIST, "-n", NAMESPACE, "-p", json.dumps({"data": {lost.key: lost.text()}}))
    assert eventually(lambda: errors() == {lost.name: "no other node has the image"})
    assert knarr(real_docker, "rm", lost.name).code == 0
    assert eventually(lambda: not errors())


def test_what_cannot_be_loaded_is_refused_in_one_line(cluster: HostCluster, tmp_path: Path) -> None:
    def refused(message: str, hint: str, *arguments: str | Path) -> None:
        before = knarr(cluster, "ls").out
        done = knarr(cluster, *arguments)
        error, told = done.err.splitlines()[-2:]
        assert done.code == 1 and message in error and hint in told, done.err
        assert knarr(cluster, "ls").out == before

    refused("is not an image archive", "docker save", "load", ROOT / "README.md")
    foreign = Archive("s390x")
    foreign.image("foreign:1", [foreign.layer(lambda tar: add_file(tar, "a", b"a"))])
    foreign.write(tmp_path / "foreign.tar")
    refused("is for s390x, and this machine is", "--platform linux/", "load", tmp_path / "foreign.tar")
    whole = tmp_path / "foreign.tar"
    (tmp_path / "part.tar").write_bytes(whole.read_bytes()[:3000])
    refused("is not an image archive", "docker save", "load", tmp_path / "part.tar")
    (tmp_path / "packed").write_bytes(gzip.compress(b"no archive"))
    refused("is not an image archive", "docker save", "load", tmp_path / "packed")
    refused("Docker has no image absent:1", "docker images", "load", "--from-docker", "absent:1")
    refused("has no Dockerfile", "folder", "build", tmp_path, "-t", "x")
    done = run(
        *cluster.prefix, KNARR, "image", "load", "--from-docker", "x", "--data-dir", cluster.data_dir,
        DOCKER_HOST=f"unix://{tmp_path}/none.sock",
    )  # fmt: skip
    assert done.code == 1 and "no Docker Engine responds" in done.err, done.err
