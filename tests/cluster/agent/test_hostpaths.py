"""Goal: the folders of a kubelet appear, lead to the agent's own, and disappear again. Method: a mount namespace in
which /etc, /opt, /run and /var are empty; the machine's own are not touched."""

import subprocess
import sys
from pathlib import Path

import pytest
from knarr.agent.host import kubelet_directories

from tests.cluster.agent.node import TestNode

SCRIPT = """
import sys
from dataclasses import replace
from pathlib import Path

from knarr.agent.config import AgentConfig
from knarr.agent.host import kubelet_directories as hostpaths, mounts
from knarr.agent.host.paths import CNI_PLUGINS

data = Path(sys.argv[1])
plugins = data / "plugins"
plugins.mkdir(parents=True)
for name in CNI_PLUGINS:
    (plugins / name).touch()
import glob  # pathlib imports it on first use, and Python may be installed in /opt.
tops = [Path(top) for top in ("/etc", "/opt", "/run", "/var/lib", "/var/log")]
for top in tops:
    mounts.mount("tmpfs", str(top), "tmpfs")
config = AgentConfig(
    kubeconfig=data, node_name="n", node_ip="", data_dir=data, cni_bin_dirs=("/opt/cni/bin", str(plugins))
)
for _ in range(2):
    hostpaths.make(config)
(config.logs_dir / "x").write_text("log")
assert Path("/var/log/pods/x").read_text() == "log"
assert Path("/opt/cni/bin/bridge").exists() and Path("/etc/cni/net.d").is_dir()
assert sorted(path.name for path in Path("/var/lib/kubelet").iterdir()) == sorted(("pods", *hostpaths.SOCKETS))
other = replace(config, data_dir=data / "other")
hostpaths.make(other)
hostpaths.remove(other)
assert Path("/var/log/pods/x").exists()
hostpaths.remove(config)
left = [str(path) for top in tops for path in top.rglob("*")]
assert left == [], left
assert (config.logs_dir / "x").read_text() == "log"
Path("/var/log/pods").mkdir()
mounts.mount("tmpfs", "/var/log/pods", "tmpfs")
Path("/var/log/pods/foreign").touch()
hostpaths.make(config)
hostpaths.remove(config)
assert Path("/var/log/pods/foreign").exists(), "an administrator's own mount stays"
mounts.unmount("/var/log/pods")
Path("/var/log/pods").rmdir()
Path("/var/lib/kubelet").mkdir()
Path("/var/lib/kubelet/cpu_manager_state").touch()
hostpaths.make(config)
assert not Path("/var/log/pods").exists() and not hostpaths.is_owner(config)
"""


async def test_the_node_reports_paths_that_it_cannot_provide(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kubelet_directories, "make", lambda _: "a kubelet has them")
    async with TestNode(tmp_path, "hollow", host_paths=True) as node:
        assert node.condition("TasksFailing") == ("True", "host-paths: a kubelet has them")


def test_the_folders_of_a_kubelet_come_and_go(tmp_path: Path) -> None:
    command = ["unshare", "--mount", "--propagation", "private", sys.executable, "-c", SCRIPT, str(tmp_path / "data")]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
