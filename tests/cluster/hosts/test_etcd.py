"""Goal: a cluster whose data is in an external etcd works like one with the embedded store, and can move between them
(docs/operating/etcd.md). Method: hollow clusters on a real etcd, used with kubectl."""

import contextlib
import http.client
import json
import os
import shutil
import signal
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from knarr import _core
from knarr.apiserver import upgrade
from knarr.apiserver.local import CONTROL_PLANE

from tests.support.clusters import KNARR, Cluster, Done, cluster, eventually, free_port, run
from tests.support.etcds import Etcd, certificates, etcd
from tests.support.polling import DEADLINE_SECONDS
from tests.unit.cluster.test_upgrade_countdown import DAY, api_on, days_left, let_pass


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Etcd]:
    with etcd(tmp_path_factory.mktemp("etcd")) as made:
        yield made


def deploy(made: Cluster, name: str = "web") -> None:
    """A Deployment of three pods, all of which become ready."""
    made.ok("create", "deployment", name, "--image=web:1", "--replicas=3")
    made.ok("rollout", "status", f"deployment/{name}", "--timeout=120s")


def test_a_cluster_works_on_an_external_etcd(server: Etcd, tmp_path: Path) -> None:
    with cluster(tmp_path, "127.0.0.41", "hollow", *server.flags) as made:
        deploy(made)
        before = {item["metadata"]["name"]: item["metadata"] for item in made.json("get", "pods")["items"]}
        assert len(before) == 3
        found = made.status()
        assert found["store"]["url"] == server.url
        assert [each["healthy"] for each in found["store"]["members"]] == [True]
        assert "etcd        127.0.0.1:" in run(KNARR, "status", "--data-dir", made.data_dir).out
        assert "/knarr/objects/core/pods/default/" in server.ctl("get", "--prefix", "--keys-only", "/knarr").out
        # nothing is lost with the processes, and a second start needs no flags
        assert made.down().code == 0
        assert run(KNARR, "up", "--detach", "--data-dir", made.data_dir).code == 0
        after = {item["metadata"]["name"]: item["metadata"] for item in made.json("get", "pods")["items"]}
        assert {name: each["uid"] for name, each in after.items()} == {
            name: each["uid"] for name, each in before.items()
        }
        made.ok("scale", "deployment/web", "--replicas=4")
        made.ok("rollout", "status", "deployment/web", "--timeout=120s")


def test_the_feature_level_rises_when_the_upgrade_is_finished(server: Etcd, tmp_path: Path) -> None:
    def settings(name: str, level: int, prefix: str) -> dict:
        tls = server.folder / "ca.crt", (server.folder / "etcd.crt", server.folder / "etcd.key")
        where = {"members": server.members, "prefix": prefix, "tls": tls}
        return where | {"cluster": "c", "known": False, "name": name, "address": "127.0.0.1:1", "level": level}

    def connect(name: str, level: int) -> _core.Store:
        return _core.Store.connect(settings(name, level, "/levels"))

    before = _core.FEATURE_LEVEL - 1
    with contextlib.closing(connect("old", before)) as old, contextlib.closing(connect("new", before + 1)) as new:
        assert new.standing()["level"] == before
        new.expect_masters(["old", "new"])
        new.finish_upgrade()
        old.close()
        eventually(lambda: [each["level"] for each in new.members()[1]] == [before + 1])
        new.finish_upgrade()
        assert new.standing()["level"] == before
        new.save(tmp_path / "held")
        new.expect_masters(["new"])
        new.finish_upgrade()
        assert new.standing()["level"] == before + 1
        new.save(tmp_path / "saved")
    with pytest.raises(OSError, match="needs a newer version"):
        connect("old", before)
    _core.Store.restore(tmp_path / "store", tmp_path / "saved", "m", "127.0.0.1:1")
    with pytest.raises(OSError, match="start the newer version again"):
        _core.Store.open(tmp_path / "store", level=before)

    # Neither a snapshot nor a copy finishes an upgrade.
    _core.Store.restore(tmp_path / "held-store", tmp_path / "held", "m", "127.0.0.1:1")
    with contextlib.closing(_core.Store.open(tmp_path / "held-store")) as held:
        held.raise_level()
        held.copy(settings("copy", before + 1, "/copy"))
    _core.Store.connect(settings("copy", before, "/copy")).close()


def test_an_upgrade_on_etcd_is_finished_after_three_days_of_all_masters(server: Etcd) -> None:
    tls = server.folder / "ca.crt", (server.folder / "etcd.crt", server.folder / "etcd.key")
    where = {"members": server.members, "prefix": "/countdown", "tls": tls, "cluster": "c", "known": False}
    where |= {"name": "a", "address": "127.0.0.1:1"}
    _core.Store.connect(where | {"level": _core.FEATURE_LEVEL - 1}).close()
    store = _core.Store.connect(where)
    with api_on(store) as local:
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "down", "labels": {CONTROL_PLANE: ""}}}
        local.create(node)
        let_pass(DAY, store, local)
        assert (upgrade.describe(store, local)["absentMasters"], days_left(store, local)) == (["down"], 3)
        local.request("delete", "", "v1", "nodes", name="down")
        let_pass(2 * DAY, store, local)
        assert (store.standing()["level"], days_left(store, local)) == (_core.FEATURE_LEVEL - 1, 1)
        store.expect_masters([])  # The server does this too, within a second.
        let_pass(DAY, store, local)
        assert store.standing()["level"] == _core.FEATURE_LEVEL


def create_and_await_pods(made: Cluster, name: str) -> None:
    """Create a Deployment while the leader changes, and wait until the controllers have created its pods."""
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web:1"}]}}
    spec = {"replicas": 3, "selector": {"matchLabels": labels}, "template": template}
    body = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}
    path = "/apis/apps/v1/namespaces/default/deployments"
    eventually(lambda: made.http("POST", path, body)[0] in (201, 409))  # 409: an attempt that timed out has succeeded
    pods = f"/api/v1/namespaces/default/pods?labelSelector=app%3D{name}"
    eventually(lambda: len(made.http("GET", pods)[1]["items"]) == 3, step=0.02)


def test_a_second_master_joins_and_takes_over(server: Etcd, tmp_path: Path) -> None:
    prefix = ("--store-prefix", "/two-masters")
    with cluster(tmp_path / "a", "127.0.0.42", "hollow", *server.flags, *prefix) as first:
        told = json.loads(run(KNARR, "init", "-o", "json", "--data-dir", first.data_dir).out)
        second = Cluster(tmp_path / "b" / "data", "127.0.0.43", free_port("127.0.0.43"), "hollow", node="node-2")
        join = ("join", "--master", "--server", told["server"], "--ca-hash", told["ca_hash"])
        where = ("--data-dir", second.data_dir, "--node-ip", second.address, "--port", str(second.port))
        try:
            done = run(
                KNARR, *join, "--token", told["master_token"], *where, "--node-name", second.node, "--runtime", "hollow"
            )
            assert done.code == 0, done.err
            assert [each["leads"] for each in second.status()["members"]] == [True, False]
            deploy(first)
            assert len(second.json("get", "pods")["items"]) == 3
            second.ok("cordon", "node-1")
            # the first master dies with everything that would restart it
            roles = first.status()["roles"]
            for role in ("supervisor", "server", "controllers"):
                os.kill(int(roles[role]["pid"]), signal.SIGKILL)
            create_and_await_pods(second, "another")
            second.ok("rollout", "status", "deployment/another", "--timeout=120s")
            # the second master is stopped as usual
            assert first.up().code == 0
            eventually(lambda: [each["leads"] for each in first.status()["members"]] == [False, True])
            assert second.down().code == 0
            create_and_await_pods(first, "third")
            status = (KNARR, "status", "--data-dir", first.data_dir)
            eventually(lambda: f"master node-2 is down: https://{second.address}:{second.port} " in run(*status).err)
            assert run(KNARR, "host", "remove", "node-2", "--data-dir", first.data_dir).code == 0
            eventually(lambda: run(*status).code == 0)
        finally:
            assert second.down("--purge").code == 0


MAPS = "/api/v1/namespaces/default/configmaps"


def put(made: Cluster, name: str) -> tuple[int, Any]:
    return made.http("POST", MAPS, {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})


def revision_of(answer: tuple[int, Any]) -> int:
    code, found = answer
    assert code in (200, 201), found
    return int(found["metadata"]["resourceVersion"])


class Follower(threading.Thread):
    """A watch of the ConfigMaps, from a revision until it ends. seen: their names."""

    def __init__(self, made: Cluster, revision: int) -> None:
        super().__init__(daemon=True)
        self.seen: list[str] = []
        context = ssl.create_default_context(cafile=str(made.data_dir / "pki" / "ca.crt"))
        context.load_cert_chain(made.data_dir / "pki" / "admin.crt", made.data_dir / "pki" / "admin.key")
        connection = http.client.HTTPSConnection(made.address, made.port, context=context)
        connection.request("GET", f"{MAPS}?watch=1&resourceVersion={revision}")
        self.answer = connection.getresponse()
        assert self.answer.status == 200
        self.start()

    def run(self) -> None:
        with contextlib.suppress(OSError, http.client.HTTPException):
            for line in self.answer:
                self.seen.append(json.loads(line)["object"]["metadata"]["name"])


def test_clients_learn_what_happens_to_etcd(tmp_path: Path) -> None:
    with etcd(tmp_path / "etcd") as server, cluster(tmp_path, "127.0.0.45", "hollow", *server.flags) as made:

        def restart(*flags: str) -> None:
            server.kill(0)
            server.start(0, *flags)

        def written(name: str) -> int:
            """Write as soon as etcd responds."""
            code, _ = response = eventually(lambda: done if (done := put(made, name))[0] in (201, 409) else None)
            return revision_of(response if code == 201 else made.http("GET", f"{MAPS}/{name}"))

        first = revision_of(put(made, "first"))
        follower = Follower(made, first)

        # somebody else compacts: watches go on, and old revisions can be used as long as this master remembers them
        second = revision_of(put(made, "second"))
        assert server.ctl("compact", str(second)).code == 0
        third = revision_of(put(made, "third"))
        eventually(lambda: follower.seen == ["second", "third"])

        # no etcd responds: writes say so, and watches wait
        server.kill(0)
        code, refused = put(made, "refused")
        assert code in (503, 504) and refused["message"], refused
        code, refused = eventually(lambda: done if (done := put(made, "refused"))[0] == 503 else None)
        assert refused["message"] == "etcdserver: no leader", refused
        server.start(0)
        written("fourth")
        eventually(lambda: follower.seen[-1] == "fourth")

        # its database is full
        restart("--quota-backend-bytes", "100000")
        code, refused = eventually(lambda: done if "exceeded" in str((done := put(made, "large"))[1]) else None)
        assert code == 503, refused
        assert "NOSPACE" in made.status()["store"]["members"][0]["problem"]
        restart()
        eventually(lambda: server.ctl("alarm", "disarm").code == 0)
        written("fifth")
        eventually(lambda: follower.seen[-1] == "fifth")
        assert follower.is_alive() and revision_of(made.http("GET", MAPS)) > third

        # the owner goes back to an older state: the newer objects are gone, and so is every watch that has seen them
        server.kill(0)
        shutil.copytree(server.folder / "m0", tmp_path / "saved")
        server.start(0)
        last = max(written(f"late-{number}") for number in range(100))
        server.kill(0)
        shutil.rmtree(server.folder / "m0")
        (tmp_path / "saved").rename(server.folder / "m0")
        server.start(0)
        follower.join(DEADLINE_SECONDS)
        assert not follower.is_alive()
        again = f"{MAPS}?watch=1&resourceVersion={last}"
        code, gone = eventually(lambda: done if (done := answer(made, again))[0] not in (0, 503) else None)
        assert code == 410, gone
        names = {item["metadata"]["name"] for item in made.json("get", "configmaps")["items"]}
        assert "fifth" in names and "late-0" not in names
        written("sixth")


def answer(made: Cluster, path: str) -> tuple[int, Any]:
    """The response to a GET; (0, None) while the server restarts."""
    try:
        return made.http("GET", path)
    except OSError, http.client.IncompleteRead:  # The old server may accept a watch just before it ends.
        return 0, None


def test_a_cluster_moves_into_etcd_and_back(tmp_path: Path) -> None:
    def pods(made: Cluster) -> dict[str, tuple[str, str]]:
        items = made.json("get", "configmaps", "--all-namespaces")["items"]
        return {
            each["metadata"]["name"]: (each["metadata"]["uid"], each["metadata"]["resourceVersion"]) for each in items
        }

    def copy(*arguments: str) -> Done:
        return run(KNARR, "store", "copy", *arguments)

    with etcd(tmp_path / "etcd") as target, cluster(tmp_path, "127.0.0.44") as made:
        deploy(made)
        made.ok("create", "configmap", "mine", "--from-literal=a=b")
        there = ("--from", str(made.data_dir), "--to", target.url, *target.files)
        assert "is running" in copy(*there).err
        before = pods(made)
        assert made.down().code == 0
        done = copy(*there)
        assert done.code == 0 and "each with its revision" in done.err, done.err
        assert made.up().code == 0
        assert made.status()["store"]["url"] == target.url
        assert pods(made) == before
        made.ok("create", "configmap", "another", "--from-literal=a=b")
        before = pods(made)
        assert made.down().code == 0
        (made.data_dir / "store.old").rename(tmp_path / "old")
        done = copy("--from", target.url, "--to", str(made.data_dir))
        assert done.code == 0, done.err
        assert made.up().code == 0
        assert made.status()["store"]["url"] == "embedded"
        assert pods(made) == before


def test_an_etcd_that_cannot_be_used_is_refused_in_one_line(server: Etcd, tmp_path: Path) -> None:
    def refused(*flags: str) -> str:
        done = run(KNARR, "up", "--data-dir", tmp_path / "data", "--runtime", "hollow", *flags)
        assert done.code == 1 and done.err.count("\n") <= 2 and done.err.startswith("error: "), done.err
        assert not (tmp_path / "data").exists(), "something was written"
        return done.err

    absent = refused("--store", "etcd://127.0.0.1:1", *server.files)
    assert "no etcd answers at 127.0.0.1:1" in absent and "hint: check etcd and its logs" in absent
    certificates(tmp_path, ["127.0.0.1"])
    wrong = refused("--store", server.url, "--store-ca", str(tmp_path / "ca.crt"))
    assert "is not signed by the given CA" in wrong
    assert server.ctl("put", "/registry/namespaces/default", "x").code == 0
    assert "Kubernetes cluster" in refused(*server.flags, "--store-prefix", "/registry")
    assert server.ctl("put", "/theirs/cluster", "0123 3").code == 0
    assert "another knarr cluster (0123)" in refused(*server.flags, "--store-prefix", "/theirs")
    assert "without TLS" in refused("--store", "etcd://10.0.0.1:2379")
    assert "is not an etcd" in refused("--store", "postgres://127.0.0.1:1")
    assert "needs --store" in refused("--store-ca", "/ca.crt")


def status_of(made: Cluster) -> Done:
    return run(KNARR, "status", "--data-dir", made.data_dir)


def test_a_rejected_certificate_is_named_and_a_renewed_one_is_used(tmp_path: Path) -> None:
    with etcd(tmp_path / "etcd") as store:
        own = Path(shutil.copytree(store.folder, tmp_path / "own", ignore=shutil.ignore_patterns("m0")))
        flags = [flag.replace(str(store.folder), str(own)) for flag in store.flags]
        with cluster(tmp_path, "127.0.0.41", "hollow", *flags) as made:
            store.kill(0)
            certificates(store.folder, ["127.0.0.1"])
            store.start(0)
            eventually(lambda: "not signed by the given CA" in status_of(made).out)
            shutil.copy(store.folder / "ca.crt", own)
            eventually(lambda: "rejects this master's certificate" in status_of(made).out)
            assert "cannot connect to etcd" in (made.data_dir / "logs" / "server.log").read_text()
            for name in ("etcd.crt", "etcd.key"):
                shutil.copy(store.folder / name, own)
            eventually(lambda: status_of(made).code == 0)
            made.ok("create", "configmap", "after")


def test_a_server_starts_on_a_full_database_without_the_role_root(tmp_path: Path) -> None:
    with etcd(tmp_path / "etcd") as store:
        for command in (
            "user add root:secret", "user grant-role root root", "user add etcd --no-password", "role add knarr",
            "role grant-permission knarr --prefix readwrite /knarr/", "user grant-role etcd knarr", "auth enable",
        ):  # fmt: skip
            assert store.ctl(*command.split()).code == 0
        with cluster(tmp_path, "127.0.0.41", "hollow", *store.flags) as made:
            assert f"{store.members[0]} (healthy)" in status_of(made).out
            made.ok("create", "configmap", "kept")
            store.kill(0)
            store.start(0, "--quota-backend-bytes=1")
            eventually(lambda: "space exceeded" in store.ctl("put", "/knarr/x", "x").err)
            os.kill(made.pid("server"), signal.SIGKILL)
            eventually(lambda: "serving only reads" in (made.data_dir / "logs" / "server.log").read_text())
            eventually(lambda: made.kubectl("get", "configmap", "kept").code == 0)
            assert "its database is full" in status_of(made).out
            store.kill(0)
            store.start(0)
            eventually(lambda: store.ctl("--user=root:secret", "alarm", "disarm").code == 0)
            eventually(lambda: status_of(made).code == 0)
            deploy(made)
