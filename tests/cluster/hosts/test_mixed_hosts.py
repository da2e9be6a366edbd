"""Goal: nodes with containerd and nodes with Docker form one cluster, and share its images. Method: one host joins
another one, and runs an image that was loaded there."""

from pathlib import Path

import pytest
from knarr.containerd import full_name
from knarr.kits.oci import Archive, add_file

from tests.cluster.agent.dockerd import shared
from tests.cluster.hosts.test_join_hosts import POD, join
from tests.support.clusters import eventually, logs
from tests.support.hosts import HostCluster, hosts


def tagged_archive(directory: Path, *names: str) -> Path:
    """One image under several names. No other test has the same image."""
    archive = Archive()
    layer = archive.layer(lambda tar: add_file(tar, "origin", bytes(directory)))
    for name in names:
        archive.image(full_name(name), [layer])
    archive.write(directory / "tagged.tar")
    return directory / "tagged.tar"


@pytest.mark.parametrize(("one", "other"), [("cri", "docker"), ("docker", "cri")])
def test_an_image_is_shared_between_the_runtimes(one: str, other: str, tmp_path: Path, images: Path) -> None:
    def flags(runtime: str) -> tuple[str, ...]:
        return ("--docker", shared().endpoint) if runtime == "docker" else ()

    with hosts(2) as places:
        first, second = (
            HostCluster(tmp_path / node, address, 6443, runtime, flags(runtime), node=node, namespace=name)
            for node, runtime, (name, address) in zip(("first", "second"), (one, other), places, strict=True)
        )
        try:
            done = first.up()
            assert done.code == 0, done.err + logs(first)
            done = join(first, second, "--runtime", other, *flags(other))
            assert done.code == 0, done.err + logs(second)
            done = first.knarr("image", "load", images)
            assert done.code == 0 and "knarr.dev/busybox:1 is on all nodes" in done.err, done.err
            done = first.knarr("image", "load", tagged_archive(tmp_path, "web:1", "web:latest"))
            assert done.code == 0 and done.err.count("is on all nodes") == 2, done.err
            first.ok("apply", "-f", "-", stdin=POD)
            first.ok("wait", "--for=condition=Ready", "pod/there", "--timeout=120s")
            assert eventually(lambda: first.kubectl("logs", "there").out) == "here\n"
            done = first.knarr("image", "remove", "knarr.dev/busybox:1", "web:1", "web:latest")
            assert done.code == 0, done.err
        finally:
            for made in (second, first):
                if made.data_dir.exists():
                    done = made.down("--purge")
                    assert done.code == 0, done.err
