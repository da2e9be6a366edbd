"""Goal: one command adds a host as a node, with the requested labels and taints. The node has no access to the
cluster's keys, and `knarr up` starts it again. Every mistake results in one clear line and changes nothing. Method:
hollow nodes with separate loopback addresses, which run the same processes as real ones."""

import json
import os
import shlex
import ssl
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from knarr.cluster.hosts.join_request import request_join
from knarr.cluster.refusal import Refusal
from knarr.kits.crypto.certificates import create_signing_request, key_hash, make_key

from tests.support.clusters import KNARR, Cluster, Done, cluster, eventually, free_port, run

ADDRESS = "127.77.0.61"


@pytest.fixture(scope="module")
def master(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """No two tests may join with the same address: a stopped node keeps it until its Lease expires."""
    with cluster(tmp_path_factory.mktemp("master"), ADDRESS) as made:
        yield made


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    """A data directory for a joining host. The host is stopped afterwards."""
    yield tmp_path / "data"
    if (tmp_path / "data").exists():
        assert run(KNARR, "down", "--data-dir", tmp_path / "data", "--purge").code == 0


def token(master: Cluster, *flags: str) -> str:
    done = run(KNARR, "token", "create", "--data-dir", master.data_dir, *flags)
    assert done.code == 0, done.err
    return done.out.strip()


def join(master: Cluster, folder: Path, name: str, address: str, *more: str, **other: str) -> Done:
    """`knarr join` with valid options, except for `other`."""
    ca_hash = key_hash((master.data_dir / "pki" / "ca.crt").read_bytes())
    wanted = {"server": f"https://{ADDRESS}:{master.port}", "ca_hash": ca_hash, **other}
    if "token" not in wanted:
        wanted["token"] = token(master)
    flags = [part for key, value in wanted.items() for part in (f"--{key.replace('_', '-')}", value)]
    return run(
        KNARR, "join", "--data-dir", folder, "--node-name", name, "--node-ip", address, "--runtime", "hollow",
        *flags, *more,
    )  # fmt: skip


def test_a_host_joins_is_stopped_and_starts_again(master: Cluster, folder: Path) -> None:
    flags = ("--labels", "disk=ssd,rack=7", "--taints", "gpu=yes:NoSchedule")
    done = join(master, folder, "joined-1", "127.77.0.62", *flags)
    assert done.code == 0 and done.out == "" and done.err.splitlines()[-1] == "node joined-1 is Ready", done
    node = master.json("get", "node", "joined-1")
    assert node["metadata"]["labels"]["disk"] == "ssd" and node["metadata"]["labels"]["rack"] == "7"
    assert node["spec"]["taints"] == [{"key": "gpu", "value": "yes", "effect": "NoSchedule"}]
    lease = master.json("get", "lease", "joined-1", "-n", "kube-node-lease")
    assert lease["metadata"]["ownerReferences"][0]["uid"] == node["metadata"]["uid"], "it goes with the Node"
    # it has no keys of the certificate authority, the administrator or ServiceAccounts
    assert {path.name for path in (folder / "pki").glob("*.key")} == {"agent.key", "kubelet.key", "proxy.key"}
    assert not (folder / "admin.conf").exists() and not (folder / "store").exists()
    found = json.loads(run(KNARR, "status", "-o", "json", "--data-dir", folder).out)
    assert found["role"] == "node" and found["node"]["ready"] and set(found["roles"]) == {"supervisor", "agent"}
    # pods run there
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "there"},
        "spec": {"nodeName": "joined-1", "containers": [{"name": "c", "image": "x"}]},
    }
    master.ok("create", "-f", "-", stdin=json.dumps(pod))
    eventually(lambda: master.json("get", "pod", "there")["status"].get("phase") == "Running")
    assert run(KNARR, "down", "--data-dir", folder).code == 0
    done = run(KNARR, "up", "--detach", "--data-dir", folder)
    said = [line for line in done.err.splitlines() if not line.startswith("waiting for ")]  # on a busy machine
    assert done.code == 0 and said == ["node joined-1 is Ready", "Next, on a master: knarr get nodes"], done
    # the same command recognizes a host that has joined
    assert join(master, folder, "joined-1", "127.77.0.62").code == 0


def test_init_prints_what_joins_a_host(tmp_path: Path, folder: Path) -> None:
    made = Cluster(tmp_path / "first", "127.77.0.63", master_port(), "hollow")
    flags = (
        "--data-dir", made.data_dir, "--node-ip", made.address, "--port", str(made.port), "--runtime", "hollow",
        "--node-name", "first",
    )  # fmt: skip
    try:
        done = run(KNARR, "init", *flags)
        assert done.code == 0, done.err
        line, master = (line for line in done.out.splitlines() if line.startswith("  knarr join "))
        assert master.endswith(" --master") and not line.endswith(" --master")
        more = ("--data-dir", folder, "--node-name", "second", "--node-ip", "127.77.0.64", "--runtime", "hollow")
        done = run(KNARR, *shlex.split(line)[1:], *more)
        assert done.code == 0, done.err
        assert {node["metadata"]["name"] for node in made.json("get", "nodes")["items"]} == {"first", "second"}
        found = json.loads(run(KNARR, "init", "--data-dir", made.data_dir, "-o", "json").out)
        assert found["server"] == f"https://{made.address}:{made.port}" and found["ca_hash"].startswith("sha256:")
        assert {"node_token", "master_token"} <= set(found)
    finally:
        run(KNARR, "down", "--data-dir", folder, "--purge")
        assert made.down("--purge").code == 0


def master_port() -> int:
    return free_port("127.0.0.1")


def test_tokens_are_listed_and_deleted_and_reach_nothing_else(master: Cluster, folder: Path) -> None:
    made = token(master, "--ttl", "1h30m")
    listed = run(KNARR, "token", "list", "--data-dir", master.data_dir).out.splitlines()
    assert listed[0].split() == ["TOKEN", "FOR", "TTL", "EXPIRES"]
    assert any(line.startswith(f"{made} ") and "nodes" in line for line in listed)
    secret = master.json("-n", "kube-system", "get", "secret", f"bootstrap-token-{made[:6]}")
    assert secret["type"] == "bootstrap.kubernetes.io/token"
    bearer = {"Authorization": f"Bearer {made}"}
    for path in ("/api/v1/nodes", "/api/v1/namespaces/kube-system/secrets", "/knarr/v1/certificates"):
        code, answer = master.http("GET", path, user=None, headers=bearer)
        assert code == 403 and f"system:bootstrap:{made[:6]}" in answer["message"], answer
    assert run(KNARR, "token", "delete", "--data-dir", master.data_dir, made).code == 0
    assert master.http("GET", "/api/v1/nodes", user=None, headers=bearer)[0] == 401
    done = run(KNARR, "token", "delete", "--data-dir", master.data_dir, made)
    assert done.code == 1 and done.err.startswith(f"error: there is no token {made[:6]}\n")


def refused(done: Done, said: str, folder: Path) -> None:
    lines = done.err.splitlines()
    assert done.code == 1 and len(lines) == 2 and lines[0].startswith("error: ") and said in lines[0], done
    assert lines[1].startswith("hint: ")
    assert not folder.exists(), "nothing is written by a host that did not join"


def test_wrong_ways_to_join_end_in_one_line(master: Cluster, folder: Path) -> None:
    expired = token(master, "--ttl", "1s")
    time.sleep(1.1)
    here = "127.77.0.65"
    refused(join(master, folder, "j", here, token=expired), "unknown or has expired", folder)
    refused(join(master, folder, "j", here, token="abcdef.0123456789abcdef"), "unknown or has expired", folder)
    refused(join(master, folder, "j", here, ca_hash=f"sha256:{'0' * 64}"), "does not belong to the cluster", folder)
    strange = folder.with_name("strange")
    strange.mkdir()
    (strange / "file").write_text("somebody's")
    done = join(master, strange, "j", here)
    assert done.code == 1 and "holds no cluster" in done.err.splitlines()[0] and (strange / "file").exists(), done
    refused(join(master, folder, "j", here, server="https://127.77.0.66:1"), "does not respond", folder)
    refused(join(master, folder, "j", here, "--cluster-cidr", "10.9.0.0/16"), "--cluster-cidr is 10.244", folder)
    refused(join(master, folder, "node-1", here), "node-1", folder)
    refused(join(master, folder, "kubernetes.default.svc", here), "belongs to a master", folder)


def test_two_hosts_of_one_name_are_not_both_taken(master: Cluster, folder: Path) -> None:
    assert join(master, folder, "twin", "127.77.0.67").code == 0
    other = folder.with_name("other")
    refused(join(master, other, "twin", "127.77.0.68"), "node twin already exists, at 127.77.0.67", other)


def test_no_host_is_given_a_certificate_for_another_ones_address(master: Cluster, folder: Path) -> None:
    address = "127.77.0.69"
    assert join(master, folder, "victim", address).code == 0
    requests = {name: create_signing_request(make_key()) for name in ("agent", "kubelet", "proxy")}
    asked = {"name": "thief", "address": address, "requests": requests}
    authority = (master.data_dir / "pki" / "ca.crt").read_text()
    with pytest.raises(Refusal, match=f"{address} is the address of node victim"):
        request_join(f"https://{ADDRESS}:{master.port}", authority, token(master), asked)


def served(address: str, port: int) -> str:
    """The certificate that a server presents, as PEM."""
    return ssl.get_server_certificate((address, port), timeout=5)


def test_certificates_are_renewed_while_all_goes_on(master: Cluster, folder: Path) -> None:
    """The renewal is forced, because certificates last a year. Servers then present the new ones without a restart."""
    assert join(master, folder, "renewing", "127.77.0.70").code == 0
    places = {("127.77.0.70", 10250), (ADDRESS, 10250), (ADDRESS, master.port)}
    before = {place: served(*place) for place in places}
    pids = [roles(each) for each in (folder, master.data_dir)]
    for each in (folder, master.data_dir):
        assert run(KNARR, "certs", "renew", "--due", "--data-dir", each).out == "no certificate needs renewal\n"
        done = run(KNARR, "certs", "renew", "--data-dir", each)
        assert done.code == 0 and "kubelet" in done.out, done
    eventually(lambda: all(served(*place) != before[place] for place in places), step=1)
    assert [roles(each) for each in (folder, master.data_dir)] == pids
    rows = json.loads(run(KNARR, "certs", "status", "-o", "json", "--data-dir", folder).out)
    assert {row["name"] for row in rows} == {"agent", "kubelet", "proxy", "ca"}
    assert master.json("get", "node", "renewing")


def roles(folder: Path) -> dict[str, int]:
    found = json.loads(run(KNARR, "status", "-o", "json", "--data-dir", folder).out)["roles"]
    return {name: role["pid"] for name, role in found.items()}


def test_a_host_of_another_cluster_keeps_what_it_has(master: Cluster, tmp_path: Path) -> None:
    with cluster(tmp_path, "127.77.0.72") as other:
        before = (other.data_dir / "config.json").read_bytes()
        done = join(master, other.data_dir, "node-9", other.address)
        assert done.code == 1 and "belongs to another cluster" in done.err.splitlines()[0], done
        assert (other.data_dir / "config.json").read_bytes() == before
        # nor does a host whose settings are lost
        assert other.down().code == 0
        for name in ("config.json", "config.copy"):
            (other.data_dir / name).unlink()
        done = join(master, other.data_dir, "node-9", other.address)
        assert done.code == 1 and "config.json is gone" in done.err.splitlines()[0], done
        assert os.path.exists(other.data_dir / "store") and (other.data_dir / "pki" / "ca.key").exists()
        (other.data_dir / "config.json").write_bytes(before)


def request_certificates(master: Cluster, name: str, address: str, renewal: bool = False) -> tuple[int, Any]:
    """Code and body of the response to a node that joins or renews."""
    requests = {file: create_signing_request(make_key()) for file in ("agent", "kubelet", "proxy")}
    body = {"name": name, "address": address, "requests": requests}
    if not renewal:
        return master.http("POST", "/knarr/v1/join", body | {"knownSettings": []})
    node = {"Impersonate-User": f"system:node:{name}", "Impersonate-Group": "system:nodes"}
    return master.http("POST", "/knarr/v1/certificates", body, headers=node)


def test_a_host_of_0_4_is_refused(master: Cluster) -> None:
    code, response = master.http("POST", "/knarr/v1/join", {"name": "of-0-4", "address": "127.77.3.10"})
    assert code == 422 and "upgrade it to 0.6 first" in response["message"]


def register(master: Cluster, name: str, *addresses: str) -> None:
    status = {"addresses": [{"type": "InternalIP", "address": address} for address in addresses]}
    assert master.http("POST", "/api/v1/nodes", {"metadata": {"name": name}, "status": status})[0] == 201


@pytest.mark.parametrize("name", ["KUBERNETES", "*.example", "hook.team.svc", "a.b.svc.cluster.local", "10.96.0.10"])
def test_a_node_name_cannot_stand_for_something_else(master: Cluster, name: str) -> None:
    assert request_certificates(master, name, "127.77.3.10")[0] in (409, 422)


def test_a_new_host_must_not_be_in_an_added_service_range(master):
    added = {"metadata": {"name": "added"}, "spec": {"cidrs": ["127.77.4.0/24"]}}
    assert master.http("POST", "/apis/networking.k8s.io/v1/servicecidrs", added)[0] == 201
    code, status = request_certificates(master, "inside", "127.77.4.10")
    master.ok("delete", "servicecidr", "added")
    assert (code, status["message"]) == (422, "127.77.4.10 is in the range 127.77.4.0/24 of the ServiceCIDR added")


def test_a_node_renews_only_for_its_own_address_while_it_exists(master: Cluster) -> None:
    own = "127.77.3.11"
    assert request_certificates(master, "renewer", own, renewal=True)[0] == 403
    codes = {own: 200, ADDRESS: 409, f"::ffff:{ADDRESS}": 422, "10.96.0.10": 422, "hook.team.svc": 422}
    register(master, "renewer", *codes)  # a node can write anything into its status
    codes["127.77.3.12"] = 403
    assert {each: request_certificates(master, "renewer", each, renewal=True)[0] for each in codes} == codes


def test_the_name_of_a_live_node_is_free_only_after_its_lease_expires(master: Cluster) -> None:
    assert request_certificates(master, "alive", "127.77.3.13")[0] == 200
    register(master, "alive", "127.77.3.13")
    code, status = request_certificates(master, "alive", "127.77.3.13")
    assert code == 409 and status["details"]["retryAfterSeconds"], status
    expired = json.dumps({"spec": {"renewTime": "2020-01-01T00:00:00.000000Z"}})
    master.ok("patch", "lease", "alive", "-n", "kube-node-lease", "-p", expired)
    assert request_certificates(master, "alive", "127.77.3.13")[0] == 200


def test_a_host_that_has_left_joins_again_with_its_volumes(master: Cluster, folder: Path) -> None:
    assert join(master, folder, "returning", "127.77.0.71").code == 0
    volume = folder / "volumes" / "pvc-1"
    volume.mkdir(parents=True)
    done = run(KNARR, "leave", "--data-dir", folder, stdin="")
    assert done.code == 0 and f"except for these volumes:\n  {volume}" in done.err, done
    done = join(master, folder, "returning", "127.77.0.71")
    assert done.code == 0 and volume.exists(), done
