"""Goal: the data directory lets a starting pod's user through, and shows nothing to anyone. Method: other users try
each path of a directory whose files are all world-readable. tests/manual/user_namespaces runs real pods."""

import tempfile
from pathlib import Path

import pytest
from knarr.agent.runtime import RuntimeCallError
from knarr.agent.user_namespaces.traversal import BUNDLES, Traversal

from tests.cluster.agent.node import TestNode
from tests.support.file_access import NOBODY, accessible_paths

FILES = "admin.conf pki/ca.key store/log logs/agent.log volumes/v/data agent/pods/p/secret agent/containerd/root/db"


def test_only_a_starting_pod_passes_through_the_data_directory() -> None:
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        data, rootfs = Path(name), Path(name) / BUNDLES / "rootfs"
        for path in (rootfs, *(data / file for file in FILES.split())):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch()
        for path in data.rglob("*"):
            path.chmod(0o755)
        traversal = Traversal(data, data / "agent/logs")
        with traversal.allowed_for(70_000):
            with traversal.allowed_for(70_000), traversal.allowed_for(80_000):
                assert not accessible_paths(data, NOBODY)
            assert accessible_paths(data, 70_000) == {rootfs, rootfs.parent}
            assert not accessible_paths(data, 80_000)
        assert not accessible_paths(data, 70_000) and data.stat().st_mode & 0o777 == 0o700
        with traversal.allowed_for(70_000):
            Traversal(data, data / "agent/logs").revoke_leftovers()  # as the successor of a killed agent does
            assert not accessible_paths(data, 70_000) and data.stat().st_mode & 0o777 == 0o700


async def test_a_runtime_without_user_namespaces_starts_no_such_pod(tmp_path: Path) -> None:
    async with TestNode(tmp_path, "docker") as node:
        node.run("p", {}, hostUsers=False)
        await node.api.until(lambda: "runtime does not support user namespaces" in str(node.api.events("p")))
        await node.until_sandboxes()


def test_a_closed_parent_directory_is_reported_and_not_opened(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    traversal = Traversal(tmp_path / "data", tmp_path / "logs")
    with pytest.raises(RuntimeCallError, match=rf"chmod o\+x {tmp_path}`"), traversal.allowed_for(70_000):
        pass
    assert tmp_path.stat().st_mode & 0o777 == 0o700
