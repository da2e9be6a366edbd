"""Goal: one command each makes three hosts masters. If any of them dies, the others continue, and so do hosts
without a server. A host that leaves is forgotten. A token for nodes cannot add a master. One surviving master, or a
snapshot, becomes the cluster again. Method: hollow nodes on separate loopback addresses."""

import json
import os
import signal
import stat
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from knarr.cluster.hosts.join_request import request_join
from knarr.cluster.refusal import Refusal
from knarr.kits.crypto.certificates import create_signing_request, make_key

from tests.cluster.api.test_custom import boat, definition
from tests.support.clusters import KNARR, Cluster, Done, eventually, free_port, run
from tests.support.polling import DEADLINE_SECONDS

NET = f"127.{100 + os.getpid() % 100}.0"  # two parallel runs do not interfere


@dataclass
class Group:
    """Hosts of one cluster by name. The first one created it."""

    folder: Path
    port: int
    told: dict[str, str]

    def of(self, name: str) -> Cluster:
        # they share the machine's loopback interface, and each also serves on 127.0.0.1
        port = self.port + 3 * int(name[1:])
        return Cluster(self.folder / name, address(name), port, "hollow", node=name)

    def join(self, name: str, *flags: str, token: str = "node_token") -> Done:
        host = self.of(name)
        return run(
            KNARR, "join", "--data-dir", host.data_dir, "--node-name", name, "--node-ip", host.address,
            "--port", str(host.port), "--runtime", "hollow",
            "--server", self.told["server"], "--ca-hash", self.told["ca_hash"],
            "--token", self.told[token], *flags,
        )  # fmt: skip


def address(name: str) -> str:
    return f"{NET}.{10 + int(name[1:])}"


@pytest.fixture
def group(tmp_path: Path) -> Iterator[Group]:
    yield from run_group(tmp_path)


def run_group(tmp_path: Path) -> Iterator[Group]:
    made = Group(tmp_path, free_port("127.0.0.1"), {})
    first = made.of("m1")
    flags = ("--node-name", "m1", "--node-ip", first.address, "--port", str(first.port), "--runtime", "hollow")
    try:
        done = run(KNARR, "init", "-o", "json", "--data-dir", first.data_dir, *flags)
        assert done.code == 0, done.err
        made.told = json.loads(done.out)
        yield made
    finally:
        for folder in tmp_path.iterdir():
            if (folder / "config.json").exists():
                run(KNARR, "reset", "--yes", "--data-dir", folder)


def voters(cluster: Cluster) -> set[str]:
    done = run(KNARR, "member", "list", "-o", "json", "--data-dir", cluster.data_dir)
    return {each["name"] for each in json.loads(done.out or "[]") if each["voter"]}


class TestLifeOfThreeMasters:
    """The tests share one cluster, and each continues where the previous one ended."""

    @pytest.fixture(scope="class")
    @classmethod
    def group(cls, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Group]:
        yield from run_group(tmp_path_factory.mktemp("masters"))

    def test_a_token_for_nodes_adds_no_master(self, group: Group) -> None:
        done = group.join("m2", "--master")
        assert done.code == 1 and "this token is for nodes" in done.err.splitlines()[0], done
        assert not group.of("m2").data_dir.exists()

    def test_masters_join_and_share_their_data(self, group: Group) -> None:
        for name in ("m2", "m3"):
            done = group.join(name, "--master", token="master_token")
            assert done.code == 0, done.err
        assert group.join("n4").code == 0
        first, second = group.of("m1"), group.of("m2")
        eventually(lambda: voters(first) == {"m1", "m2", "m3"})
        # a write on one master is visible on the others
        second.ok("create", "configmap", "kept", "--from-literal=a=b")
        assert group.of("m3").json("get", "configmap", "kept")["data"] == {"a": "b"}
        assert run(KNARR, "status", "--data-dir", second.data_dir).code == 0

    def test_a_master_without_its_disk_joins_again_after_its_removal(self, group: Group) -> None:
        first, second = group.of("m1"), group.of("m2")
        third = group.of("m3")
        assert run(KNARR, "reset", "--yes", "--data-dir", third.data_dir).code == 0
        done = group.join("m3", "--master", token="master_token")
        assert done.code == 1 and "knarr member remove m3" in done.err.splitlines()[1], done
        assert run(KNARR, "member", "remove", "m3", "--data-dir", second.data_dir).code == 0
        done = group.join("m3", "--master", token="master_token")
        assert done.code == 0, done.err
        eventually(lambda: voters(first) == {"m1", "m2", "m3"})

    def test_the_others_continue_while_a_master_is_dead(self, group: Group) -> None:
        first, second = group.of("m1"), group.of("m2")
        for pid in [role["pid"] for role in first.status()["roles"].values()]:
            os.kill(pid, signal.SIGKILL)
        after = json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "after"}, "data": {"a": "b"}})
        eventually(lambda: second.ok("apply", "-f", "-", stdin=after))  # a write without a response may have happened
        eventually(lambda: group.of("n4").status()["ready"])  # a node finds the masters that are left
        # it comes back
        done = run(KNARR, "up", "--detach", "--data-dir", first.data_dir)
        assert done.code == 0, done.err
        eventually(lambda: first.json("get", "configmap", "after")["data"] == {"a": "b"})

    def test_kubectl_works_on_a_master_whose_server_is_down(self, group: Group) -> None:
        third = group.of("m3")
        for role in ("supervisor", "server"):
            os.kill(third.pid(role), signal.SIGKILL)
        assert eventually(lambda: third.kubectl("get", "configmap", "after", timeout=10).code == 0)
        assert run(KNARR, "up", "--detach", "--data-dir", third.data_dir).code == 0

    def test_hosts_that_leave_are_forgotten(self, group: Group) -> None:
        second = group.of("m2")
        done = run(KNARR, "leave", "--data-dir", group.of("m3").data_dir)
        assert done.code == 0, done.err
        assert not group.of("m3").data_dir.exists()
        assert voters(second) == {"m1", "m2"}
        done = run(KNARR, "leave", "--data-dir", group.of("n4").data_dir)
        assert done.code == 0, done.err
        assert {node["metadata"]["name"] for node in second.json("get", "nodes")["items"]} == {"m1", "m2"}

    def test_one_master_recovers_from_the_loss_of_the_majority(self, group: Group) -> None:
        first, second = group.of("m1"), group.of("m2")
        second_data = second.data_dir
        run(KNARR, "reset", "--yes", "--data-dir", first.data_dir)
        done = run(KNARR, "recover", "--force-new-cluster", "--data-dir", second_data)
        assert done.code == 0, done.err
        assert second.json("get", "configmap", "after")["data"] == {"a": "b"}
        assert voters(second) == {"m2"}


def test_no_node_is_given_a_certificate_in_the_name_of_any_master(group: Group) -> None:
    """With such a certificate, a host could impersonate that master's API server, whichever master signed it."""
    assert group.join("m2", "--master", token="master_token").code == 0
    first, second = group.of("m1"), group.of("m2")
    authority = (first.data_dir / "pki" / "ca.crt").read_text()
    requests = {name: create_signing_request(make_key()) for name in ("agent", "kubelet", "proxy")}
    for asked, other in ((first, second), (second, first)):
        for name, host in ((other.node, other.address), ("thief", other.address), (other.node, address("m9"))):
            wanted = {"name": name, "address": host, "requests": requests}
            with pytest.raises(Refusal, match="belongs to a master"):
                request_join(f"https://{asked.address}:{asked.port}", authority, group.told["node_token"], wanted)


def test_a_file_becomes_the_cluster_again(group: Group, tmp_path: Path) -> None:
    first, file = group.of("m1"), tmp_path / "saved"
    first.ok("create", "configmap", "kept", "--from-literal=a=b")
    token = first.ok("create", "token", "default")
    done = run(KNARR, "snapshot", "save", file, "--data-dir", first.data_dir)
    assert done.code == 0, done.err
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert json.loads(run(KNARR, "snapshot", "status", file).out)["by"] == "m1"
    assert run(KNARR, "snapshot", "save", file, "--data-dir", first.data_dir).code == 1
    assert run(KNARR, "reset", "--yes", "--data-dir", first.data_dir).code == 0
    again = group.of("m2")
    flags = ("--node-name", "m2", "--node-ip", again.address, "--port", str(again.port), "--runtime", "hollow")
    done = run(KNARR, "snapshot", "restore", file, "--take-over", "--data-dir", tmp_path / "m2", *flags)
    assert done.code == 0, done.err
    done = run(KNARR, "up", "--detach", "--data-dir", tmp_path / "m2")
    assert done.code == 0, done.err
    assert again.json("get", "configmap", "kept")["data"] == {"a": "b"}
    # existing tokens stay valid
    bearer = {"Authorization": f"Bearer {token.strip()}"}
    assert again.http("GET", "/api/v1/namespaces/default/configmaps", user=None, headers=bearer)[0] == 403


def test_systemd_unit_adopts_a_running_cluster(group: Group, tmp_path: Path) -> None:
    first = group.of("m1")
    unit = tmp_path / "knarr.service"
    unit.write_text(run(KNARR, "unit", "--data-dir", first.data_dir).out)
    done = run("systemd-analyze", "verify", "--man=no", unit)
    assert done.code == 0 and done.err == "", done
    unit.unlink()
    before = {name: role["pid"] for name, role in first.status()["roles"].items()}
    process = subprocess.Popen([KNARR, "up", "--take-over", "--data-dir", first.data_dir], stderr=subprocess.DEVNULL)
    try:
        eventually(lambda: first.pid("supervisor") == process.pid)
        now = {name: role["pid"] for name, role in first.status()["roles"].items()}
        assert now == before | {"supervisor": process.pid}
    finally:
        process.terminate()
        process.wait(DEADLINE_SECONDS)


def test_every_master_serves_custom_kinds(group: Group) -> None:
    """At once, whoever of them was told."""
    masters = [group.of(name) for name in ("m1", "m2", "m3")]
    for name in ("m2", "m3"):
        assert group.join(name, "--master", token="master_token").code == 0
    masters[1].ok("apply", "-f", "-", stdin=definition())
    masters[1].ok("wait", "--for=condition=Established", "crd/boats.sea.example", "--timeout=120s")
    for number, master in enumerate(masters):
        assert json.loads(master.ok("get", "--raw", "/apis/sea.example/v1/boats"))["kind"] == "BoatList"
        master.ok("create", "-f", "-", stdin=boat(f"b{number}"))
    for pid in [role["pid"] for role in masters[0].status()["roles"].values()]:
        os.kill(pid, signal.SIGKILL)
    eventually(lambda: masters[2].kubectl("apply", "-f", "-", stdin=definition("rafts", "Raft")).code == 0)
    masters[2].ok("wait", "--for=condition=Established", "crd/rafts.sea.example", "--timeout=120s")
    assert json.loads(masters[1].ok("get", "--raw", "/apis/sea.example/v1/rafts"))["items"] == []
    assert len(masters[1].json("get", "boats")["items"]) == 3
