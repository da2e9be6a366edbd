"""Goal: what the supervisor calls checks, runs and removes the right kind of node. Method: the functions of
`knarr.agent`, with the host's side replaced."""

from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from knarr import agent
from knarr.agent import AgentConfig, AgentError
from knarr.agent.runtime import RuntimeCallError


@pytest.fixture
def missing(monkeypatch):
    """The set of things that the host lacks."""
    lacking = set()

    def require(name, hint="get it"):
        if name in lacking:
            raise AgentError(f"no {name}", hint)

    for name in ("root", "docker", "cri"):
        monkeypatch.setattr(f"knarr.agent.host.requirements.require_{name}", lambda *_, name=name: require(name))
    monkeypatch.setattr("knarr.agent.host.requirements.require_program", require)
    monkeypatch.setattr("knarr.agent.host.paths.cni_bin_dir", lambda _directories: require("cni"))
    return lacking


@pytest.mark.parametrize(
    ("cri", "docker", "needed"),
    [
        (None, None, {"root", "containerd", "runc", "cni", "ip"}),
        ("unix:///x", None, {"root", "cri", "ip"}),
        (None, "", {"root", "docker", "cni", "ip"}),
    ],
)
def test_preflight_asks_only_for_what_the_runtime_needs(missing, cri, docker, needed):
    for name in ("root", "containerd", "runc", "cni", "ip", "cri", "docker"):
        missing.clear()
        missing.add(name)
        problem = agent.preflight(cri, docker)
        assert (problem and problem[0]) == (f"no {name}" if name in needed else None)


def test_preflight_names_the_package_of_a_program(missing):
    missing.add("ip")
    assert agent.preflight(None) == ("no ip", "apt-get install iproute2")


@pytest.mark.parametrize(
    ("cri", "docker", "plugins", "expected"),
    [
        (None, None, None, ("cri", "", "", AgentConfig.cni_bin_dirs)),
        ("unix:///x", None, "/cni", ("cri", "unix:///x", "", ("/cni",))),
        (None, "", None, ("docker", "", "", AgentConfig.cni_bin_dirs)),
        (None, "unix:///d", None, ("docker", "", "unix:///d", AgentConfig.cni_bin_dirs)),
    ],
)
@pytest.mark.parametrize("error", [OSError("busy\ndetails"), RuntimeCallError("busy\ndetails")])
def test_a_failed_removal_names_the_log_only_of_knarr_s_containerd(monkeypatch, cri, docker, plugins, expected, error):
    monkeypatch.setattr("knarr.agent.node.teardown.drain_and_remove", remove := AsyncMock(side_effect=[error, None]))
    with pytest.raises(AgentError) as raised:
        agent.remove_node("/none", cri, "n", docker, plugins)
    log = "; see /none/agent/containerd/containerd.log" if cri is docker is None else ""
    assert (raised.value.message, raised.value.hint) == ("busy", f"run it again{log}")
    agent.remove_node("/none", cri, "n", docker, plugins)
    (config,) = remove.await_args.args
    assert (config.runtime, config.cri_endpoint, config.docker_endpoint, config.cni_bin_dirs) == expected


def test_a_lost_node_is_removed_by_its_id(monkeypatch):
    monkeypatch.setattr("knarr.agent.node.lost_node.remove_lost_node", lost := Mock())
    monkeypatch.setattr("knarr.agent.node.leftovers.remove", leftovers := Mock())
    ids = [agent.node_id(directory, name) for directory, name in (("/none", "a"), ("/none", "b"), ("/other", "a"))]
    assert len(set(ids)) == 3
    agent.end_lost_node("/none", ids[0])
    agent.remove_leftovers()
    assert (lost.call_args.args[0].data_dir, lost.call_args.args[1]) == (Path("/none"), ids[0])
    assert leftovers.call_args.args[0].bridge == "knarr0"


def test_the_agent_runs_with_files_that_containers_can_read(monkeypatch):
    masks, config = [], agent.node_config("/none", "n", "")
    monkeypatch.setattr("knarr.agent.main.serve", serve := AsyncMock(side_effect=lambda *_: masks.append("served")))
    monkeypatch.setattr("knarr.client.load_kubeconfig", str)
    monkeypatch.setattr("os.umask", masks.append)
    agent.run(config, print, [len])
    serve.assert_awaited_once_with(config, "/none/agent.conf", print, [len])
    assert masks == [0o022, "served"]
