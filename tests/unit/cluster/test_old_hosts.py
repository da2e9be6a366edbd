"""Goal: a host that is older than the last release is refused or reported, and no other Node is taken for one. Method:
Nodes and requests as each release writes them, a real API, and the installer's functions with a stand-in for knarr."""

import pytest
from knarr import _core
from knarr.conventions.old_hosts import OLDEST_FEATURE_LEVEL, OLDEST_VERSION, is_old_node, is_old_server
from knarr.errors import Invalid
from knarr.testing.cluster import Cluster

from tests.support.clusters import KNARR, ROOT, run

AGENT = {"knarr.dev/volumes": "/var/lib/my volumes", "knarr.dev/follows-pod-ranges": "true"}
ANNOTATIONS = {
    "of-0-5": AGENT,
    "of-0-6": AGENT | {"knarr.dev/shared-settings": '{"cluster-domain": "cluster.local"}'},
    "kubelet": {},
    "load-test": {"knarr.dev/volumes": "/nowhere"},
}


def node(name):
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "annotations": ANNOTATIONS[name]}}


def test_only_an_old_agents_node_is_old():
    assert [name for name in ANNOTATIONS if is_old_node(node(name))] == ["of-0-5"]


def test_only_an_old_knarr_is_an_old_server():
    versions = ["v1.30.0+knarr0.5.9", "v1.30.0+knarr0.6.0", "v1.30.0+knarr0.10.0", "v1.30.0+k3s1", ""]
    assert list(filter(is_old_server, versions)) == versions[:1]


def test_the_installer_and_the_table_of_releases_agree():
    assert f"\nOLDEST_VERSION={OLDEST_VERSION} " in (ROOT / "deploy/lib/service.sh").read_text()
    rows = (ROOT / "docs/reference/compatibility.md").read_text().splitlines()
    row = next(each for each in rows if each.startswith(f"| {OLDEST_VERSION} |"))
    assert row.endswith(f"| {OLDEST_FEATURE_LEVEL} |") and OLDEST_FEATURE_LEVEL <= _core.FEATURE_LEVEL


def refuse_old_hosts(prefix, version, get="exit 1", running='echo "$1"'):
    """get: what `knarr get` does. running: prints the data directories that are in use."""
    for name in ("bin", "store"):
        (prefix / name).mkdir(exist_ok=True)
    program = prefix / "bin/knarr"
    program.write_text(f'#!/bin/sh\nif [ "$1" = --version ]; then echo knarr {version}; else {get}; fi\n')
    program.chmod(0o755)
    sources = "; ".join(f". {ROOT}/deploy/lib/{name}.sh" for name in ("messages", "service"))
    commands = f'set -eu; {sources}; data_directories() {{ {running}; }}; refuse_old_hosts "$1"'
    return run("sh", "-c", commands, "sh", prefix)


def test_the_installer_refuses_an_old_host_only_while_it_runs(tmp_path):
    done = refuse_old_hosts(tmp_path, "0.5.0")
    assert done.code == 1 and "this host is older than 0.6" in done.err and "upgrade all hosts to 0.6" in done.err
    assert refuse_old_hosts(tmp_path, "0.5.0", running=":").code == 0


def test_the_installer_may_repair_a_master_that_does_not_respond(tmp_path):
    done = refuse_old_hosts(tmp_path, "0.6.0")
    assert done.code == 0 and "could not be checked" in done.err


def test_an_old_agent_cannot_register_but_keeps_its_node_and_stops_the_installer(tmp_path):
    with Cluster(controllers=()) as cluster:
        client = cluster.client
        with pytest.raises(Invalid, match=r"older than 0\.6; upgrade it to 0\.6 first"):
            client.create(node("of-0-5"))
        for name in ("of-0-6", "kubelet", "load-test"):
            client.create(node(name))
        (tmp_path / "admin.conf").symlink_to(cluster.kubeconfig)
        get = f'{KNARR} "$@"'
        assert refuse_old_hosts(tmp_path, "0.6.0", get).code == 0

        client.create(node("kubelet") | {"metadata": {"name": "of-0-5"}})
        client.patch("node/of-0-5", {"metadata": {"annotations": AGENT}})
        done = refuse_old_hosts(tmp_path, "0.6.0", get)
        assert done.code == 1 and "the knarr on of-0-5 is older than 0.6" in done.err
