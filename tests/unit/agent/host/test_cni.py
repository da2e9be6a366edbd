"""Goal: the node shares its CNI directories with add-ons, and says when they cannot connect a pod.
Method: files in a temporary directory, and shell scripts as plugins."""

import json
import os
from pathlib import Path

import pytest
from knarr.agent import AgentConfig
from knarr.agent.host import cni, cni_plugins
from knarr.agent.host.paths import CNI_PLUGINS
from knarr.agent.runtime import SandboxSpec
from knarr.agent.runtime.docker.plugins import Plugins
from knarr.network import cni_files
from knarr.network.attachments import parse_result

CHAINED = {"type": "mesh", "capabilities": {"bandwidth": True}}


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AgentConfig:
    monkeypatch.setattr(cni_plugins, "STANDARD_DIR", tmp_path / "opt")
    (tmp_path / "lib").mkdir()
    for name in (*CNI_PLUGINS, "mesh"):
        (tmp_path / "lib" / name).write_text('#!/bin/sh\ncat >"$0.input"; echo "$CNI_ARGS" >"$0.args"; echo {}\n')
        (tmp_path / "lib" / name).chmod(0o755)
    search = (str(tmp_path / "opt"), str(tmp_path / "lib"))
    return AgentConfig(
        kubeconfig=tmp_path, node_name="n", node_ip="", data_dir=tmp_path, cni_bin_dirs=search, host_paths=True
    )


def write(config: AgentConfig, cidr: str = "10.244.0.0/24") -> Path:
    cni.write(cni.conf_dir(config), (cidr,), "knarr0", config.cni_dir / "ipam")
    return cni.conf_dir(config) / cni_files.OWN_FILE


def chain(path: Path, *plugins: object) -> None:
    network = json.loads(path.read_text())
    path.write_text(json.dumps(network | {"plugins": [*network["plugins"][:2], *plugins]}))


@pytest.mark.parametrize("accident", ["none", "deleted", "cut", "down"])
def test_a_chained_plugin_stays_until_its_installer_removes_it(config: AgentConfig, accident: str) -> None:
    chain(path := write(config), CHAINED)
    text = path.read_text()
    assert write(config).read_text() == text
    if accident == "deleted":
        path.unlink()
    elif accident == "cut":
        path.write_text(text[:50])
        os.utime(path, (0, 0))
    elif accident == "down":
        cni.remove_state(config)
    assert cni_files.read_network(write(config, "10.244.7.0/24"))["plugins"][2:] == [CHAINED]
    assert cni.ranges(path.parent) == ("10.244.7.0/24",)
    chain(path)
    write(config).unlink()
    assert "mesh" not in write(config).read_text()


@pytest.mark.parametrize("edits", [{}, {"snat": False}, {"backend": "nftables"}])
def test_host_ports_leave_out_the_ipv6_loopback_also_after_an_upgrade(
    config: AgentConfig, edits: dict[str, object]
) -> None:
    network = cni_files.read_network(path := write(config))
    bridge, portmap = network["plugins"]
    assert portmap["conditionsV6"][-3:] == ["!", "-d", "::1"]
    earlier = {"type": "portmap", "capabilities": {"portMappings": True}, "snat": True} | edits
    path.write_text(json.dumps(network | {"plugins": [bridge, earlier, CHAINED]}))
    assert cni_files.read_network(write(config))["plugins"] == [bridge, earlier if edits else portmap, CHAINED]


@pytest.mark.parametrize(
    ("name", "text", "problem", "replaces"),
    [
        ("05-a.conflist", "", "05-a.conflist is invalid", False),
        ("05-a.conflist", '{"name": "a", "plugins": [1]}', "a plugin has no type", False),
        ("05-a.conf", '{"name": "a", "type": "mesh", "ipam": {"type": "pool"}}', "lib: pool", True),
        ("05-a.json", '{"name": "a", "type": "mesh"}', "", True),
        ("00-multus.conf", '{"name": "a", "type": "mesh", "delegates": [{"name": "knarr0"}]}', "", False),
        ("05-a.conflist.bak", "", "", False),
        ("99-a.conf", '{"name": "a", "type": "absent"}', "", False),
    ],
)
def test_the_first_file_decides(config: AgentConfig, name: str, text: str, problem: str, replaces: bool) -> None:
    directory = write(config).parent
    (directory / name).write_text(text)
    found = cni_files.why_unusable(directory, cni_plugins.directory(config))
    assert problem in found and bool(found) == bool(problem)
    assert bool(cni_files.replacement(directory, "knarr0")) == replaces


def test_installers_change_only_the_nodes_copies_of_plugins(config: AgentConfig, tmp_path: Path) -> None:
    cni_plugins.install(config)
    own, packaged = Path(cni_plugins.directory(config)), tmp_path / "lib"
    (own / "portmap").write_text("installed")
    assert (packaged / "portmap").read_text() != "installed"
    (own / "loopback").unlink()
    for name in ("portmap", "bridge", "loopback"):
        (packaged / name).write_text("upgraded")
    cni_plugins.refresh(config)
    assert [(own / name).read_text() for name in ("portmap", "bridge", "loopback")] == [
        "installed",
        "upgraded",
        "upgraded",
    ]


async def test_docker_gives_chained_plugins_their_arguments_and_survives_their_removal(
    config: AgentConfig, tmp_path: Path
) -> None:
    chain(write(config), CHAINED)
    plugins = Plugins(cni_plugins.directory(config), cni.conf_dir(config), tmp_path / "results")
    await plugins.add("box", SandboxSpec("a", "d", "u1", 0, annotations={"kubernetes.io/egress-bandwidth": "1M"}), "")
    assert json.loads((tmp_path / "lib/mesh.input").read_text())["runtimeConfig"]["bandwidth"]["egressRate"] == 10**6
    assert "K8S_POD_UID=u1" in (tmp_path / "lib/mesh.args").read_text()
    (tmp_path / "lib/mesh").unlink()
    await plugins.remove("box", "")
    assert not plugins.connected()


def test_a_link_of_a_chained_plugin_does_not_hide_the_bridge() -> None:
    links = [{"name": name, "mac": "", "sandbox": ""} for name in ("knarr0", "veth1", "eth0", "bwp1")]
    result = {"interfaces": links, "ips": [{"address": "10.244.0.2/24", "gateway": "10.244.0.1"}]}
    attachment = parse_result("box", {"result": result}).attachment
    assert attachment and (attachment.bridge, attachment.link) == ("knarr0", "veth1")
