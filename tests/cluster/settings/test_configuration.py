"""Goal: the settings of a file are obeyed, and the cluster's reach joining hosts and snapshots. Method: a hollow master
and a hollow node that get no flag but --config."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr.cluster.config import load

from tests.support.clusters import KNARR, Cluster, eventually, free_port, run

ROLE = "node-role.kubernetes.io/control-plane"


def knarr(*arguments: str | Path) -> str:
    done = run(KNARR, *arguments)
    assert done.code == 0, done.err
    return done.out


def file_of(master: Cluster) -> Path:
    return master.data_dir.with_name("master.yaml")


@pytest.fixture(scope="module")
def master(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    made = Cluster(tmp_path_factory.mktemp("configured") / "data", "127.77.3.1", free_port("127.0.0.1"), "hollow")
    file_of(made).write_text(f"""
data-dir: data
runtime: hollow
node-name: first
node-ip: {made.address}
port: {made.port}
max-pods: 7
control-plane-only: true
cluster-domain: corp.example
service-node-port-range: 20000-20010
pod-routing: vxlan
""")
    try:
        knarr("init", "--detach", "--config", file_of(made))
        yield made
    finally:
        knarr("down", "--purge", "--config", file_of(made))


def test_the_server_obeys_the_port_range_and_the_domain(master: Cluster) -> None:
    service = master.json("create", "service", "nodeport", "a", "--tcp=80")
    assert 20000 <= service["spec"]["ports"][0]["nodePort"] <= 20010
    assert "20000-20010" in master.fails("create", "service", "nodeport", "b", "--tcp=80", "--node-port=30000")
    assert master.ok("get", "--raw=/readyz", "--tls-server-name=kubernetes.default.svc.corp.example") == "ok"


def test_a_running_cluster_passes_the_checks_and_a_second_one_does_not(master: Cluster, tmp_path: Path) -> None:
    command = ("check", "-o", "json", "--config", file_of(master))
    assert json.loads(knarr(*command))["ok"]
    done = run(KNARR, *command, "--data-dir", tmp_path / "second")
    assert {each["name"] for each in json.loads(done.out)["checks"] if each["status"] == "error"} == {"ports"}
    assert done.code == 1 and not (tmp_path / "second").exists()


def test_a_joining_host_gets_the_shared_settings_and_the_pods(master: Cluster, tmp_path: Path) -> None:
    told = json.loads(knarr("init", "-o", "json", "--config", file_of(master)))
    keys = {"server": told["server"], "token": told["node_token"], "ca-hash": told["ca_hash"], "data-dir": "data"}
    file = tmp_path / "node.yaml"
    file.write_text(json.dumps(keys | {"runtime": "hollow", "node-name": "second", "node-ip": "127.77.3.2"}))
    master.ok("run", "waiting", "--image=x")
    try:
        knarr("join", "--config", file)
        joined = load(str(tmp_path / "data"))
        assert (joined.cluster_domain, joined.pod_routing, joined.max_pods) == ("corp.example", "vxlan", 110)
        assert told["node_token"] not in joined.paths.config.read_text()
        assert eventually(lambda: master.json("get", "pod", "waiting")["spec"].get("nodeName")) == "second"
        eventually(lambda: master.ok("get", "nodes", "-l", ROLE, "-o", "name") == "node/first\n")
    finally:
        run(KNARR, "down", "--purge", "--config", file)


def test_a_snapshot_restores_the_shared_settings(master: Cluster, tmp_path: Path) -> None:
    knarr("snapshot", "save", tmp_path / "saved", "--config", file_of(master))
    knarr("snapshot", "restore", tmp_path / "saved", "--data-dir", tmp_path / "data")
    restored = load(str(tmp_path / "data")).shared()
    assert restored | {"changed_at": (), "cluster_id": ""} == load(str(master.data_dir)).shared()


def test_an_edit_takes_effect_at_the_next_start(master: Cluster) -> None:
    file = file_of(master)
    eventually(lambda: ROLE in master.json("get", "node", "first")["metadata"]["labels"])
    assert master.json("get", "node", "first")["status"]["allocatable"]["pods"] == "7"
    file.write_text(file.read_text().replace("max-pods: 7", "max-pods: 8").replace("control-plane-only: true", ""))
    knarr("down", "--config", file)
    knarr("up", "--detach", "--data-dir", master.data_dir)
    assert master.json("get", "node", "first")["status"]["allocatable"]["pods"] == "8"
    eventually(lambda: not master.json("get", "node", "first")["spec"].get("taints"))
