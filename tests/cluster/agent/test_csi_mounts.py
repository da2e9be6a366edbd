"""Goal: a driver's mounts reach the node, and no cleanup deletes files through them. Method: a mount namespace with
empty host directories, once with private mounts and once with shared ones, as under systemd."""

import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = """
import contextlib, subprocess, sys
from pathlib import Path

from knarr.agent.config import AgentConfig
from knarr.agent.host import kubelet_directories, mounts
from knarr.agent.node.teardown import remove_folders
from knarr.agent.volumes import teardown
from knarr.agent.volumes.csi import records

top = Path(sys.argv[1])
for directory in ("/etc", "/opt", "/run", "/var/lib", "/var/log"):
    mounts.mount("tmpfs", directory, "tmpfs")
if sys.argv[2] == "shared":
    mounts.mount("none", "/", flags=mounts.MS_SHARED | mounts.MS_REC)
config = AgentConfig(kubeconfig=top, node_name="n", node_ip="", data_dir=top / "data", cri_endpoint="unix:///none")
kubelet_directories.make(config)
root = kubelet_directories.root(config)
assert root == Path("/var/lib/kubelet")
assert mounts.mount_points(root / "pods") == [str(root / "pods")], "runtimes would look at a hidden mount"
(top / "disk").mkdir()
(top / "disk/file").touch()
targets = [records.target_path(root, uid, "pv", False) for uid in ("first", "second")]
for place in (*targets, records.staging_path(root, "driver", "handle", "pv", False)):
    place.mkdir(parents=True)
    subprocess.run(["unshare", "-m", "--propagation=unchanged", "mount", "--bind", top / "disk", place], check=True)
    assert (place / "file").exists()
with contextlib.suppress(OSError):
    teardown(config.pods_dir / "first")
assert (top / "disk/file").exists()
remove_folders(config)
assert (top / "disk/file").exists()
assert mounts.mount_points(root) == mounts.mount_points(top) == [] and not root.exists()
"""


@pytest.mark.parametrize("propagation", ["private", "shared"])
def test_cleanups_unmount_volumes_and_keep_their_files(tmp_path: Path, propagation: str) -> None:
    command = ["unshare", "--mount", "--propagation", "private", sys.executable, "-c", SCRIPT, tmp_path, propagation]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
