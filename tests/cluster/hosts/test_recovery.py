"""Goal: for each accident, the commands of its section in docs/operating/recovery.md lead back to a healthy cluster,
and no volume loses a byte. Until then the host does not serve wrong data, and names the cure. Method: hollow hosts on
loopback addresses, each with a file in a volume's directory. The tests of a class share a cluster, and leave it
healthy."""

import dataclasses
import json
import os
import re
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from knarr.cluster.backup.backups import cluster_id_in_name
from knarr.cluster.config import load
from knarr.cluster.identity import cluster_id

from tests.cluster.hosts.test_masters import voters
from tests.support.clusters import KNARR, ROOT, Cluster, Done, eventually, free_port, run
from tests.support.forked_commands import knarr_for_scripts

NET = f"127.{100 + os.getpid() % 100}.40"
PAGE = (ROOT / "docs" / "operating" / "recovery.md").read_text()
SECTIONS = {
    title: re.findall(r"(?ms)^```sh\n(.*?)^```$", text)
    for title, text in re.findall(r"(?ms)^## ([^\n]*)\n(.*?)(?=^## |\Z)", PAGE)
}
LOST, ONLY_MASTER_LOST = "A master has lost data, or was removed", "The only master has lost data"
MOST_FAIL, RESTORE = "Most masters fail", "Restore a snapshot"


class Host(Cluster):
    def knarr(self, *arguments: str | Path) -> Done:
        return run(KNARR, *arguments, "--data-dir", self.data_dir, stdin="")

    def do(self, *arguments: str | Path) -> str:
        done = self.knarr(*arguments)
        assert done.code == 0, done.err
        return done.out

    def refuses(self, *arguments: str | Path) -> str:
        done = self.knarr(*arguments)
        assert done.code == 1 and not re.search("knarr reset|--purge|knarr leave", done.err), done
        return done.err

    def shell(self, script: str, **variables: str) -> Done:
        prelude = 'set -e; knarr() { "$KNARR" "$@" --data-dir "$DIR"; }\n'
        return run("sh", "-c", prelude + script, KNARR=str(knarr_for_scripts()), DIR=str(self.data_dir), **variables)

    def follow(self, section: str, block: int = 0, **variables: str) -> Done:
        done = self.shell(SECTIONS[section][block], **variables)
        assert done.code == 0, done.err
        return done

    def join_again(self, master: Host, section: str = LOST) -> str:
        done = self.shell(master.follow(section).out)
        assert done.code == 0, done.err
        return done.err

    def has(self, name: str) -> bool:
        return name in self.ok("get", "configmaps", "-o", "jsonpath={.items[*].metadata.name}").split()

    def remembers(self, name: str) -> bool:
        """Whether the history has a change of this ConfigMap."""
        code, page = self.http("GET", f"/knarr/v1/history?resource=configmaps&name={name}")
        assert code == 200, page
        return bool(page["changes"])

    def write(self, name: str) -> None:
        body = json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})
        eventually(lambda: self.ok("apply", "-f", "-", stdin=body))  # an election may be under way

    @property
    def group(self) -> dict[str, object]:
        return json.loads((self.data_dir / "group.json").read_bytes())["group"]

    @property
    def rows(self) -> Path:
        return self.data_dir / "volumes" / "pvc-1" / "rows"


@contextmanager
def cluster_of(folder: Path, first_address: int, *names: str) -> Iterator[list[Host]]:
    port = free_port("127.0.0.1")
    hosts = [
        Host(folder / name, f"{NET}.{first_address + at}", port + 3 * at, "hollow", node=name)
        for at, name in enumerate(names)
    ]
    try:
        assert (done := hosts[0].up()).code == 0, done.err
        for host in hosts[1:]:
            role = ["--master"] if host.node.startswith("m") else []
            command = hosts[0].do("token", "create", "--print-join-command", *role).split()[1:]
            own = ("--node-name", host.node, "--node-ip", host.address, "--port", str(host.port))
            host.do(*command, *own, "--runtime", "hollow")
        for host in hosts:
            host.rows.parent.mkdir(parents=True)
            host.rows.write_text(host.node)
        hosts[0].write("precious")
        assert_healthy(hosts)
        yield hosts
    finally:
        for each in folder.glob("*/config.json"):
            run(KNARR, "down", "--data-dir", each.parent)


def assert_healthy(hosts: list[Host]) -> None:
    masters = [each for each in hosts if each.node.startswith("m")]
    eventually(lambda: voters(masters[0]) == {each.node for each in masters})
    for host in hosts:
        eventually(lambda host=host: host.do("status") and host.group == masters[0].group)
        assert host.rows.read_text() == host.node
    assert all(each.has("precious") for each in masters)


def all_at_once(work, hosts: list[Host]) -> list:
    with ThreadPoolExecutor(len(hosts)) as pool:
        return list(pool.map(work, hosts))


def put_back(copy: Path, directory: Path) -> None:
    shutil.rmtree(directory)
    copy.rename(directory)


def test_the_commands_of_every_section_are_run() -> None:
    source = Path(__file__).read_text() + (ROOT / "tests/api/test_unsafe_deletion.py").read_text()
    assert [title for title, blocks in SECTIONS.items() if blocks and f'"{title}"' not in source] == []


class TestThreeMasters:
    @pytest.fixture(scope="class")
    @classmethod
    def hosts(cls, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Host]]:
        with cluster_of(tmp_path_factory.mktemp("three"), 10, "m1", "m2", "m3", "n4") as made:
            yield made

    def test_a_working_cluster_is_neither_recovered_nor_restored(self, hosts: list[Host], tmp_path: Path) -> None:
        m1, _, m3, n4 = hosts
        m1.do("snapshot", "save", tmp_path / "backup")
        assert "the cluster works" in m3.refuses("recover", "--force-new-cluster")
        assert "is running" in m3.refuses("snapshot", "restore", tmp_path / "backup")
        assert "is a node" in n4.refuses("snapshot", "restore", tmp_path / "backup")
        m3.do("down")
        assert "the cluster works" in m3.refuses("recover", "--force-new-cluster")
        assert "the cluster still works" in m3.refuses("snapshot", "restore", tmp_path / "backup")
        trusted = (m3.data_dir / "pki" / "ca.crt").rename(tmp_path / "ca.crt")
        assert "not trusted" in m3.refuses("recover", "--force-new-cluster")
        assert "not trusted" in m3.refuses("snapshot", "restore", tmp_path / "backup")
        trusted.rename(m3.data_dir / "pki" / "ca.crt")
        assert not (m3.data_dir / "replaced").exists()
        m3.do("up", "--detach")

    def test_the_first_master_does_not_found_a_second_cluster(self, hosts: list[Host], tmp_path: Path) -> None:
        m1, m2, *_ = hosts
        m1.do("down")
        (m1.data_dir / "store").rename(tmp_path / "store")
        assert re.search("has lost its data.*\nhint: .*knarr join", m1.refuses("up", "--detach"))
        assert "has lost its data" in m1.refuses("status")
        for_nodes = m2.do("token", "create", "--print-join-command").split()[1:]
        assert "add --master" in m1.refuses(*for_nodes)
        assert "are kept in" in m1.join_again(m2)
        assert_healthy(hosts)

    def test_a_master_with_a_damaged_key_file_joins_again(self, hosts: list[Host]) -> None:
        m1, m2, *_ = hosts
        m2.do("down")
        (m2.data_dir / "pki" / "encryption-config.yaml").write_text("")
        for command in (["status"], ["up", "--detach"], ["status"]):
            assert re.search("encryption-config.yaml.*\nhint: .*knarr join --master", m2.refuses(*command))
        m2.join_again(m1)
        assert_healthy(hosts)

    def test_a_master_whose_disk_was_rolled_back_is_replaced(self, hosts: list[Host], tmp_path: Path) -> None:
        m1, _, m3, _ = hosts
        m3.do("down")
        shutil.copytree(m3.data_dir, tmp_path / "earlier", ignore=shutil.ignore_patterns("*.sock"))
        m3.do("up", "--detach")  # another master leads now, and learns how far this one comes
        term = m1.status()["cluster"]["standing"]["term"]
        m3.write("later")
        m3.do("down")
        put_back(tmp_path / "earlier", m3.data_dir)
        started = m3.knarr("up", "--detach")
        if started.code == 0:  # only a new leader does not know that, and lets it catch up
            assert m1.status()["cluster"]["standing"]["term"] > term
        else:
            assert re.search("rolled back.*\nhint: .*knarr join", started.err)
            assert "rolled back" in m3.refuses("status")
            m3.join_again(m1)
        assert_healthy(hosts)
        assert m3.has("later")

    def test_no_removal_ends_the_majority_and_a_removed_master_learns_it(self, hosts: list[Host]) -> None:
        m1, m2, m3, n4 = hosts
        m3.do("down")
        m1.write("without-m3")
        assert all("m3" in host.refuses("status") for host in (m1, m2))
        for host, *command in ((m1, "host", "remove", "m2"), (m2, "member", "remove", "m2"), (m2, "leave")):
            assert "no majority: first start or remove m3" in host.refuses(*command)
        assert not m1.json("get", "node", "m2")["spec"].get("unschedulable")
        removal = SECTIONS["A host is lost for good"][0].rstrip()
        assert "m3 is not lost" in m1.shell(removal, NAME="m3").err  # Its loopback address refuses connections.
        assert (done := m1.shell(f"{removal} --force", NAME="m3")).code == 0, done.err
        eventually(lambda: n4.do("status"))
        assert "this master was removed" in m3.refuses("up", "--detach")
        assert "this master was removed" in m3.refuses("status")
        assert "knarr join" in m3.refuses("recover", "--force-new-cluster")
        m3.join_again(m1)
        assert_healthy(hosts)

    def test_a_master_moves_and_its_copy_does_not(self, hosts: list[Host], tmp_path: Path) -> None:
        m2 = hosts[1]
        copy = dataclasses.replace(m2, data_dir=m2.data_dir.with_name("copy"))
        m2.do("down")
        shutil.copytree(m2.data_dir, copy.data_dir, ignore=shutil.ignore_patterns("*.sock"))
        m2.do("up", "--detach")
        said = copy.refuses("up", "--detach", "--node-ip", f"{NET}.19", "--port", str(m2.port + 12))
        assert f"another host runs as m2, at {m2.address}" in said
        m2.address = f"{NET}.21"
        m2.follow("A host has a new address", ADDRESS=m2.address)
        assert_healthy(hosts)
        assert f"{m2.address}:" in hosts[0].do("member", "list")

    def test_all_masters_move_at_once(self, hosts: list[Host]) -> None:
        for at, host in enumerate(hosts[:3]):
            host.do("down")
            host.address = f"{NET}.{31 + at}"
        assert "there is no master m9" in hosts[0].refuses("member", "move", f"m9={NET}.9")
        addresses = {f"ADDRESS{at + 1}": host.address for at, host in enumerate(hosts[:3])}
        before = hosts[0].group
        all_at_once(lambda host: host.follow("All masters have new addresses", **addresses), hosts)
        assert_healthy(hosts)
        assert hosts[0].group == before

    def test_old_masters_stop_after_a_recovery(self, hosts: list[Host]) -> None:
        m1, m2, m3, n4 = hosts
        for host in (m2, m3):
            host.do("down")
        assert "are lost" in m1.follow(MOST_FAIL).err
        assert "nothing to recover" in m1.follow(MOST_FAIL).err
        eventually(lambda: n4.group == m1.group and n4.group["recoveries"] == 1)

        m1.do("down")  # so the old majority works, and the node has no other masters
        (n4.data_dir / "masters.json").write_text(json.dumps([f"{each.address}:{each.port}" for each in hosts[:3]]))
        n4.do("down")
        with ThreadPoolExecutor() as pool:
            starting = pool.submit(n4.knarr, "up", "--detach")
            all_at_once(lambda host: host.do("up", "--detach"), [m2, m3])
            m2.write("on-the-old-side")
            assert not starting.done() and "is of an earlier group" in n4.refuses("status")
            m1.do("up", "--detach")
        for host in (m2, m3):
            eventually(lambda host=host: "recovered or restored without this master" in host.refuses("status"))
        for host in (m2, m3):
            host.join_again(m1)
        assert_healthy(hosts)
        assert not m2.has("on-the-old-side")


class TestOneMaster:
    @pytest.fixture(scope="class")
    @classmethod
    def hosts(cls, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Host]]:
        with cluster_of(tmp_path_factory.mktemp("one"), 50, "m1", "n2") as made:
            yield made

    def test_a_restore_in_place_keeps_the_rest_and_can_be_undone(self, hosts: list[Host]) -> None:
        m1 = hosts[0]
        backup = m1.do("snapshot", "save").partition(": ")[0]
        m1.write("after-the-backup")
        m1.do("up", "--detach", "--disable", "metrics")
        m1.follow(RESTORE, 0)
        said = m1.follow(RESTORE, 1, BACKUP=backup).err
        assert_healthy(hosts)
        eventually(lambda: [load(str(each.data_dir)).disable for each in hosts] == [(), ()])
        assert "are lost" in said and not m1.has("after-the-backup") and Path(backup).exists()
        assert not m1.remembers("after-the-backup")
        m1.follow("The wrong snapshot was restored", KEPT=re.findall(r"are kept in (\S+)", said)[0])
        assert_healthy(hosts)
        assert m1.has("after-the-backup") and m1.remembers("after-the-backup") and m1.group["recoveries"] == 2
        eventually(lambda: [load(str(each.data_dir)).disable for each in hosts] == [("metrics",)] * 2)
        assert {cluster_id(load(str(each.data_dir))) for each in hosts} == {cluster_id_in_name(backup)}

    def test_a_store_that_went_back_in_time_is_not_served(self, hosts: list[Host], tmp_path: Path) -> None:
        m1, store = hosts[0], hosts[0].data_dir / "store"
        m1.do("down")
        shutil.copytree(store, tmp_path / "earlier")
        m1.do("up", "--detach")
        m1.write("later")
        m1.do("down")
        for segment in store.glob("log-*.seg"):
            segment.unlink()
        assert re.search(r"log-\*.seg are missing\nhint: .*snapshot restore", m1.refuses("up", "--detach"))
        put_back(tmp_path / "earlier", store)
        assert "lost or rolled back" in m1.refuses("up", "--detach")
        assert "the writes that it lacks are lost" in m1.follow(ONLY_MASTER_LOST).err
        assert_healthy(hosts)

    @pytest.mark.parametrize("deleted", ["store", "store/log-*.seg"])
    def test_a_store_that_is_deleted_while_in_use_is_saved_from_memory(self, hosts: list[Host], deleted: str) -> None:
        m1, name = hosts[0], f"only-in-memory-{len(deleted)}"
        m1.write(name)
        run("rm", "-r", *m1.data_dir.glob(deleted))  # fails if the server adds a file meanwhile
        eventually(lambda: "saved its data from memory" in m1.refuses("status"))
        m1.follow(ONLY_MASTER_LOST)
        assert_healthy(hosts)
        assert m1.has(name)

    def test_damaged_settings_come_back_from_their_copy(self, hosts: list[Host]) -> None:
        m1 = hosts[0]
        m1.follow("The store is full")
        assert "of 2048 MiB" in m1.do("status")
        m1.do("down")
        (m1.data_dir / "config.json").write_text("")
        assert "config.json is damaged" in m1.refuses("status")
        m1.follow("The settings are lost")
        assert_healthy(hosts)
        assert "of 2048 MiB" in m1.do("status")

    def test_a_cloned_node_is_refused_and_gets_its_own_name(self, hosts: list[Host]) -> None:
        m1, n2 = hosts
        copy = dataclasses.replace(n2, data_dir=n2.data_dir.with_name("copy"), address=f"{NET}.59")
        shutil.copytree(n2.data_dir, copy.data_dir, ignore=shutil.ignore_patterns("run", "*.sock"))
        said = copy.refuses("up", "--detach", "--node-ip", copy.address, "--port", str(n2.port + 3))
        assert f"another host runs as n2, at {n2.address}" in said
        assert "another host runs as n2" in copy.refuses("leave")
        command = m1.do("token", "create", "--print-join-command")
        told = {name: re.findall(rf"--{flag} (\S+)", command)[0] for name, flag in JOIN_FLAGS.items()}
        copy.follow("A host was cloned", NAME="n3", ADDRESS=copy.address, **told)
        addresses = m1.ok("get", "nodes", "n2", "n3", "-o", "jsonpath={.items[*].status.addresses[0].address}")
        assert addresses.split() == [n2.address, copy.address]
        assert_healthy(hosts)

        # Its Lease is deleted only so that the test need not wait until it runs out.
        copy.do("down")
        m1.ok("delete", "lease", "n3", "--namespace", "kube-node-lease")
        for name in ("agent.key", "ca.crt"):
            (copy.data_dir / "pki" / name).write_text("")
        assert "knarr join" in copy.refuses("status")
        copy.join_again(m1, "A node's certificates are damaged, expired or rejected")
        assert copy.do("status") and copy.rows.read_text() == "n2"


def test_a_host_joins_no_other_cluster_and_an_old_master_stops_after_a_restore_elsewhere(tmp_path: Path) -> None:
    with cluster_of(tmp_path / "a", 70, "m1") as (old,), cluster_of(tmp_path / "b", 71, "m2") as (other,):
        other.do("down")
        (other.data_dir / "pki" / "ca.crt").unlink()
        command = old.do("token", "create", "--master", "--print-join-command").split()[1:]
        assert "belongs to another cluster" in other.refuses(*command)
        other.kubeconfig.unlink()
        assert "belongs to another cluster" in other.refuses(*command)

        old.do("snapshot", "save", tmp_path / "backup")
        old.do("down")
        new = dataclasses.replace(other, data_dir=other.data_dir.with_name("new"))
        host = ("--node-name", "m3", "--node-ip", new.address, "--port", str(new.port), "--runtime", "hollow")
        new.do("snapshot", "restore", tmp_path / "backup", "--take-over", *host)
        new.do("up", "--detach")
        old.up()
        eventually(lambda: "recovered or restored without this master" in old.refuses("status"))


JOIN_FLAGS = {"SERVER": "server", "TOKEN": "token", "HASH": "ca-hash"}
