"""Goal: under Compose, an image's VOLUME and HEALTHCHECK work, and a container of 0.5 is not replaced. Method: real
containers. `convert` reads no image, so its manifests stand in for those of 0.5."""

from pathlib import Path

import pytest
from knarr.kits.oci import Archive

from deploy.images.build import busybox_files, find_busybox
from tests.support.clusters import KNARR, run
from tests.support.compose import knarr_compose, search_path, write_files
from tests.support.polling import eventually

PROJECT = """
services:
  db:
    image: example.com/db:1
    command: [sh, -c, 'trap "echo stopped >>/db/data/rows; exit" TERM; sleep 9999 & wait']
    restart: always
    volumes: ["other:/other"]
volumes: {other: }
"""


@pytest.mark.parametrize("runtime", ["real", "real_docker"])
def test_files_in_an_images_volume_outlast_a_newer_image_and_its_undo(runtime, request, tmp_path):
    cluster = request.getfixturevalue(runtime)
    directory = write_files(tmp_path / "kept", {"compose.yaml": PROJECT})
    place = "--data-dir", str(cluster.data_dir)

    def load(version):
        archive = Archive()
        config = {"Volumes": {"/db/data": {}}, "Healthcheck": {"Test": ["CMD", "touch", "/checked"]}}
        layers = [archive.layer(busybox_files(Path(find_busybox())))]
        archive.image("example.com/db:1", layers, Env=["PATH=/bin", f"VERSION={version}"], **config)
        archive.write(tmp_path / "db.tar")
        assert cluster.knarr("image", "load", tmp_path / "db.tar").code == 0

    def compose(*arguments):
        done = knarr_compose(directory, *arguments, *place, prefix=cluster.prefix)
        assert done.code == 0, done.err
        return done.out

    def knarr(*arguments):
        return run(*cluster.prefix, KNARR, *arguments, KUBECONFIG=str(cluster.kubeconfig), PATH=search_path())

    def inside(script):
        cluster.ok("rollout", "status", "deployment/db", "-n", "kept")
        return cluster.ok("exec", "deployment/db", "-n", "kept", "--", "sh", "-c", script).split()

    load(1)
    (tmp_path / "old.yaml").write_text(knarr_compose(directory, "convert").out)
    cluster.ok("create", "namespace", "kept")
    cluster.ok("create", "-n", "kept", "-f", tmp_path / "old.yaml")
    cluster.ok("label", "-n", "kept", "-f", tmp_path / "old.yaml", "app.kubernetes.io/managed-by=knarr-compose")
    inside("true")
    assert "VOLUME" not in knarr("why", "-n", "kept").out
    inside("echo written >/db/data/rows")
    eventually(lambda: "has data in its image's VOLUME /db/data" in knarr("why", "-n", "kept").out)

    def state():
        return cluster.ok("get", "pods,pvc,replicasets", "-n", "kept", "-o", "name")

    before = state()
    refused = knarr_compose(directory, "up", *place, prefix=cluster.prefix)
    assert refused.code == 1 and "db may have data in its image's VOLUME" in refused.err, refused.err
    assert state() == before and inside("cat /db/data/rows") == ["written"]

    cluster.ok("scale", "deployment/db", "-n", "kept", "--replicas=0")
    eventually(lambda: not cluster.ok("get", "pods", "-n", "kept", "-o", "name"))
    compose("up", "--watch=0")
    assert inside("echo written >/db/data/rows; ls /checked") == ["/checked"]
    load(2)
    compose("up", "--watch=0")
    assert inside("echo $VERSION; head -n 1 /db/data/rows") == ["2", "written"]
    assert knarr("undo", "deployment/db", "-n", "kept", "--yes").code == 0
    assert inside("echo $VERSION; head -n 1 /db/data/rows") == ["1", "written"]
    compose("down", "--volumes", "--yes")
    assert not cluster.ok("get", "pvc", "-n", "kept", "-o", "name")
