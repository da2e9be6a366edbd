"""Goal: Compose works on a Docker with the containerd image store, as the builder and as the runtime. Method: the real
programs, and a registry on loopback."""

import gzip
import hashlib
import json
import tarfile
from pathlib import Path

import pytest
from knarr.kits.oci import Archive, add_file

from deploy.images.build import busybox_files, find_busybox
from tests.cluster.agent.dockerd import shared
from tests.cluster.examples import test_compose
from tests.support.clusters import run
from tests.support.compose import knarr_compose, write_files
from tests.support.registry import read_archive, serve_archive

pytestmark = pytest.mark.manual

SLEEPS = "command: sleep 9999, init: true, restart: always"


def docker(*arguments):
    done = run("docker", "--host", shared().endpoint, *arguments)
    assert done.code == 0, done.err
    return done.out


@pytest.fixture(scope="module", autouse=True)
def base_image(images):
    assert "io.containerd.snapshotter.v1" in docker("info")
    docker("load", "--input", images)


def up(cluster, directory, service):
    """Returns the image that the service gets."""
    write_files(directory, {"compose.yaml": f"services: {{web: {{{service}, {SLEEPS}}}}}"})
    arguments = "up", "--watch=0", "--data-dir", str(cluster.data_dir)
    done = knarr_compose(directory, *arguments, prefix=cluster.prefix, DOCKER_HOST=shared().endpoint)
    assert done.code == 0, done.err
    return cluster.ok("get", "deployment/web", "-n", directory.name, "-o", "jsonpath={..image}")


def inside(cluster, directory, *command):
    return cluster.ok("exec", "deployment/web", "-n", directory.name, "--", *command)


def write_dockerfile(directory, version):
    return write_files(directory, {"Dockerfile": f"FROM knarr.dev/busybox:1\nENV VERSION={version}\n"})


def test_a_whole_project_runs(real_docker, tmp_path):
    test_compose.test_a_project_runs_fails_with_its_cause_and_keeps_its_volume(real_docker, tmp_path)


@pytest.mark.parametrize("runtime", ["real", "real_docker"])
def test_a_build_gives_a_new_image_only_after_a_change(runtime, request, tmp_path):
    cluster = request.getfixturevalue(runtime)
    directory = write_dockerfile(tmp_path / "built", 1)
    first = up(cluster, directory, "build: .")
    assert up(cluster, directory, "build: .") == first
    assert up(cluster, write_dockerfile(directory, 2), "build: .") != first
    assert inside(cluster, directory, "sh", "-c", "echo $VERSION") == "2\n"
    assert "knarr.invalid" not in docker("images")


def test_an_image_that_was_built_in_the_runtime_keeps_its_tag(real_docker, tmp_path):
    for version in (1, 2):
        docker("build", "--tag", "localhost:9/mine:1", write_dockerfile(tmp_path / "mine", version))
        assert up(real_docker, tmp_path / "mine", "image: 'localhost:9/mine:1'") == "localhost:9/mine:1"


def recompress_layers(path):
    """Rewrite an archive of one image, so that its layers have the same files and other digests."""
    files = read_archive(path)

    def content(descriptor):
        return files["blobs/" + descriptor["digest"].replace(":", "/")]

    def replace(descriptor, data):
        digest = hashlib.sha256(data).hexdigest()
        files[f"blobs/sha256/{digest}"] = data
        descriptor |= {"digest": f"sha256:{digest}", "size": len(data)}

    index = json.loads(files["index.json"])
    manifest = json.loads(content(index["manifests"][0]))
    for layer in manifest["layers"]:
        replace(layer, gzip.compress(gzip.decompress(content(layer)), 1))
    replace(index["manifests"][0], json.dumps(manifest).encode())
    with tarfile.open(path, "w") as tar:
        for name, data in (files | {"index.json": json.dumps(index).encode()}).items():
            add_file(tar, name, data)


def test_an_image_that_docker_describes_as_empty_has_its_volume_and_user(real_docker, tmp_path):
    def write(name, **config):
        archive = Archive()
        archive.image(name, [archive.layer(busybox_files(Path(find_busybox())))], Env=["PATH=/bin"], **config)
        archive.write(tmp_path / "image.tar")
        return tmp_path / "image.tar"

    docker("load", "--input", write("example.com/same-layer:1"))
    recompress_layers(path := write("example.com/db:1", Volumes={"/etc": {}}, User="7"))
    directory = tmp_path / "empty"
    with serve_archive(path) as (address, _):
        assert up(real_docker, directory, f"image: '{address}/db:1'").startswith(f"{address}/db:1@sha256:")
    assert real_docker.ok("get", "pvc", "-n", "empty", "-o", "name") == "persistentvolumeclaim/web-etc\n"
    assert inside(real_docker, directory, "sh", "-c", "id -u; head -n 1 /etc/group") == "7\nroot:x:0:\n"
