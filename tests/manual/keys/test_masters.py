"""Goal: on several masters and both stores, a rotation waits for every host, survives kill -9 in every stage, and ends
the access of a removed master. Method: hollow hosts on loopback addresses. Start it with `sh tests/manual.sh keys`."""

import base64
import itertools
import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from knarr.cluster.pki import rotation_state
from knarr.kits.crypto.certificates import PEM, make_key, pem_of_key

from tests.support import raft_port
from tests.support.clusters import KNARR, Cluster, eventually, free_port, logs
from tests.support.etcds import etcd
from tests.support.key_rotation import NODE_PORT, Caller, await_end, copied, join, knarr, stage, succeeds, token_of

SECRET = {
    "metadata": {"name": "permanent", "annotations": {"kubernetes.io/service-account.name": "default"}},
    "type": "kubernetes.io/service-account-token",
}
RETIRE = ("keys", "retire", "--grace", "0s")


@pytest.fixture(params=["embedded", "etcd"])
def hosts(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[list[Cluster]]:
    """m1, m2, m3 and n4 run. h5 has not joined."""
    port, names = free_port("127.0.0.1"), ("m1", "m2", "m3", "n4", "h5")
    made = [
        Cluster(tmp_path / name, f"127.77.5.{at + 1}", port + 3 * at, "hollow", node=name)
        for at, name in enumerate(names)
    ]
    with ExitStack() as stack:
        if request.param == "etcd":
            made[0].flags = stack.enter_context(etcd(tmp_path / "etcd")).flags
        try:
            done = made[0].up()
            assert done.code == 0, done.err
            for host in made[1:4]:
                join(made[0], host, *(["--master"] if host.node[0] == "m" else []))
            assert made[0].http("POST", "/api/v1/namespaces/default/secrets", SECRET)[0] == 201
            yield made
        finally:
            for host in made:
                if host.data_dir.exists():
                    print(host.node, logs(host, 12))
                    host.down("--purge")


def crash(host: Cluster) -> None:
    state = json.loads((host.data_dir / "run/state.json").read_text())
    for process in (state["supervisor"], *state["roles"].values()):
        with suppress(ProcessLookupError):
            os.kill(process["pid"], signal.SIGKILL)


def start(host: Cluster) -> None:
    succeeds(host, "up", "--detach")


def permanent_token(master: Cluster) -> str:
    return eventually(lambda: token_of(master.http("GET", "/api/v1/namespaces/default/secrets/permanent")[1]))


def caller_by_request(master: Cluster, directory: Path) -> Caller:
    """A user with a certificate from a CertificateSigningRequest."""
    key, path = make_key(), "/apis/certificates.k8s.io/v1/certificatesigningrequests"
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name.from_rfc4514_string("CN=user"))
    encoded = base64.b64encode(request.sign(key, hashes.SHA256()).public_bytes(PEM)).decode()
    spec = {"request": encoded, "signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"]}
    assert master.http("POST", path, {"metadata": {"name": "user"}, "spec": spec})[0] == 201
    master.ok("certificate", "approve", "user")
    issued = eventually(lambda: master.http("GET", f"{path}/user")[1]["status"].get("certificate"))
    (directory / "user.pem").write_bytes(base64.b64decode(issued) + pem_of_key(key))
    caller = Caller.of(master)
    caller.context.load_cert_chain(directory / "user.pem")
    return caller


def is_at(host: Cluster, name: str) -> bool:
    state = rotation_state.read_local(host.data_dir / "pki")
    return state is not None and state.stage == name


def test_a_rotation_survives_crashes_in_every_stage(hosts: list[Cluster], tmp_path: Path) -> None:
    *masters, node, late = hosts
    first = masters[0]
    old = [Caller.of(first, "admin"), Caller.of(node, "proxy"), Caller.of(first, token=permanent_token(first))]
    drivers = itertools.cycle(masters)
    for name in rotation_state.STAGES:
        host, arguments = next(drivers), RETIRE if name == "retired" else ("keys", "rotate")
        with subprocess.Popen([KNARR, *arguments, "--data-dir", host.data_dir]) as command:
            try:
                eventually(lambda host=host, name=name: is_at(host, name), step=0.005)
            finally:
                command.kill()
        for each in (host, node):
            crash(each)
        for each in (host, node):
            start(each)
        eventually(lambda name=name: stage(first) == (name, []))
        if name == "trusted":  # the next command writes it again
            first.ok("delete", "secret", "knarr-keys", "-n", "kube-system")
        if name == "signing":
            user = caller_by_request(first, tmp_path)
            join(masters[1], late, "--master")
            masters.append(late)
        assert {each.code(master) for each in old for master in masters} == {401 if name == "retired" else 200}
    succeeds(first, *RETIRE)
    for master in masters:
        assert Caller(old[2].context, permanent_token(first)).code(master) == user.code(master) == 200
        assert master.http("GET", "/api/v1/nodes/n4/proxy/pods")[0] == 200
        master.ok("create", "configmap", master.node)
    for host in hosts:
        succeeds(host, "status")


def test_a_stage_waits_for_hosts_that_are_down(hosts: list[Cluster]) -> None:
    first, _, third, node, _ = hosts
    for host in (third, node):
        crash(host)
    done = knarr(first, "keys", "rotate", "--timeout", "20s", "--skip", "m3")
    assert done.code == 1 and "the stage trusted: master m3 " in done.err and "; node n4 " in done.err, done
    done = knarr(first, *RETIRE)
    assert done.code == 1 and "the old keys are still in use" in done.err, done
    start(third)
    succeeds(first, "keys", "rotate", "--skip", "n*")
    assert stage(first) == ("renewed", ["n4"])
    start(node)  # it knows only the old CA
    eventually(lambda: stage(first) == ("renewed", []))
    succeeds(first, *RETIRE)

    crash(node)
    succeeds(third, "keys", "rotate", "ca", "--skip", "n4")
    succeeds(third, *RETIRE, "--skip", "n4")
    done = knarr(node, "up", "--detach")
    assert done.code == 1 and "missed a rotation" in done.err and "knarr token create" in done.err, done
    join(first, node)
    eventually(lambda: stage(first) == ("retired", []))


def test_a_removed_master_loses_its_access(hosts: list[Cluster], tmp_path: Path) -> None:
    first, second, third, node, successor = hosts
    on_etcd = bool(first.flags)
    admin, kubelet_client = Caller.of(third, "admin"), Caller.of(third, "kubelet-client")
    member = copied(third, "raft", tmp_path)
    watches = [admin.watch(master) for master in (first, second)]
    assert kubelet_client.code(node, "/pods", NODE_PORT) == 200
    if on_etcd:
        crash(third)
    assert "knarr keys rotate" in succeeds(first, "host", "remove", "m3").err
    for watch in watches:
        await_end(watch)
    assert [admin.code(master) for master in (first, second)] == [401, 401]
    eventually(lambda: {each.code(node, "/pods", NODE_PORT) for each in (admin, kubelet_client)} == {401})
    assert third.down().code == 0

    successor.node = "m3"
    join(first, successor, "--master")
    assert [each.code(successor) for each in (admin, Caller.of(successor, "admin"))] == [401, 200]

    (third.data_dir / "pki/joined").unlink()  # with the CA's key, it makes certificates that are not revoked
    succeeds(third, "certs", "renew")
    renewed = Caller.of(third, "admin")
    assert renewed.code(first) == 200
    succeeds(successor, "keys", "rotate")
    succeeds(successor, *RETIRE)
    assert [renewed.code(master) for master in (first, second, successor)] == [401, 401, 401]
    if on_etcd:
        done = knarr(third, "up", "--detach")
        assert done.code == 1 and "while this master was away" in done.err, done
    else:
        candidates = (member, second.data_dir / "pki/raft.crt")
        assert [raft_port.accepts(f"{first.address}:{first.port + 1}", each) for each in candidates] == [False, True]

    leaving = Caller.of(second, "admin")
    succeeds(second, "leave")
    assert leaving.code(first) == 401


def test_a_node_returns_to_a_snapshot_from_before_a_rotation(tmp_path: Path) -> None:
    port, snapshot = free_port("127.0.0.1"), str(tmp_path / "snapshot")
    master = Cluster(tmp_path / "m1", "127.77.5.1", port, "hollow", node="m1")
    node = Cluster(tmp_path / "n2", "127.77.5.2", port + 3, "hollow", node="n2")
    try:
        assert master.up().code == 0
        join(master, node)
        succeeds(master, "snapshot", "save", snapshot)
        succeeds(master, "keys", "rotate")
        succeeds(master, *RETIRE)
        assert master.down("--purge").code == 0
        own = ("--node-name", "m1", "--node-ip", master.address, "--port", str(port), "--runtime", "hollow")
        succeeds(master, "snapshot", "restore", snapshot, "--take-over", *own)
        start(master)
        (kept := node.data_dir / "kept").touch()
        command = succeeds(master, "token", "create", "--print-join-command").out.split()[1:]
        assert "see docs/operating/keys.md" in knarr(node, *command).err
        shutil.copy(master.data_dir / "pki/ca.crt", node.data_dir / "pki")
        join(master, node)
        succeeds(master, "keys", "rotate")
        succeeds(master, *RETIRE)
        assert kept.exists() and master.http("GET", "/api/v1/nodes/n2/proxy/pods")[0] == 200
    finally:
        for host in (master, node):
            host.down("--purge")


def test_a_snapshot_from_a_rotation_finishes_it(hosts: list[Cluster], tmp_path: Path) -> None:
    first, *_, new = hosts
    old = Caller.of(first, token=permanent_token(first))
    succeeds(first, "keys", "rotate", "--pause")
    succeeds(first, "snapshot", "save", str(tmp_path / "snapshot"))
    for host in hosts[:4]:
        assert host.down("--purge").code == 0
    own = ("--node-name", "m2", "--node-ip", new.address, "--port", str(new.port), "--runtime", "hollow")
    succeeds(new, "snapshot", "restore", str(tmp_path / "snapshot"), "--take-over", *own)
    start(new)
    for name in ("m1", "m3", "n4"):
        succeeds(new, "host", "remove", name)
    succeeds(new, "keys", "rotate")
    assert old.code(new) == 200
    succeeds(new, *RETIRE)
    assert old.code(new) == 401
