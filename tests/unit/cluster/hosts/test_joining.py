"""Goal: a host joins only the cluster of its command, writes nothing before it is accepted, and on a later join
replaces only what is broken. Method: `join` against a fake master that signs real certificates."""

import base64
import dataclasses
import json
import ssl
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.apiserver.routes.join import KEYS
from knarr.client.errors import ConnectionFailed
from knarr.cluster import lifecycle
from knarr.cluster.api import group_record, masters
from knarr.cluster.api.group_record import GroupRecord
from knarr.cluster.config import load
from knarr.cluster.hosts import join, join_request, rejoin
from knarr.cluster.pki import credentials, keyring, kubeconfig, rotation_state
from knarr.cluster.refusal import Refusal
from knarr.kits.crypto.certificates import key_hash

from tests.unit.cluster.host_fakes import (
    ETCD,
    FIRST,
    NODE_IP,
    OWN_IP,
    SECOND,
    SEGMENT,
    A,
    B,
    C,
    api_error,
    failing,
    master_files,
    member_of,
    members,
    new_master,
    new_node,
    refused,
    sign_requests,
    unusable,
)

JOIN, MEMBERS = "POST /knarr/v1/join", "GET /knarr/v1/members"


class Cluster:
    """Master b, and the command that joins it."""

    def __init__(self, world, directory, said):
        self.directory = directory
        self.settings = {"cluster_domain": "example.internal"}
        self.extra = {}  # More keys for the response.
        self.error = None
        self.requests = []
        self._said = said
        world.api.routes |= {"GET /ca.crt": master_files()["ca.crt"], JOIN: self._respond, MEMBERS: members("a", "b")}
        world.add_peer(B)

    def _respond(self, request):
        body = request.body
        if body.get("settingsOnly"):
            return {"settings": self.settings} | self.extra
        self.requests.append(body)
        response = {"settings": self.settings, "masters": [B, C], "group": dataclasses.asdict(FIRST)}
        if "member" in body:
            response["keys"] = {name: master_files()[name].decode() for name in KEYS}
            response["invitation"] = base64.b64encode(b"welcome").decode()
        else:
            response["certificates"] = sign_requests(body)
        return self.error or response | self.extra

    def join(self, as_master=False, cluster="ours", **given):
        ca_hash = key_hash(master_files(cluster)["ca.crt"])
        if not (self.directory / "config.json").exists():
            given = {"node_name": "n", "runtime": "hollow"} | given
        join.join(str(self.directory), B, "abcdef.0123456789abcdef", ca_hash, as_master, given, self._said)
        return load(str(self.directory))


@pytest.fixture
def cluster(world, tmp_path, said, monkeypatch):
    monkeypatch.setattr(join_request, "server_time", AsyncMock(return_value=None))
    return Cluster(world, tmp_path / "data", said)


def test_a_node_gets_certificates_for_its_own_keys_and_the_clusters_settings(cluster, world, said):
    config = cluster.join()
    assert credentials.certificate_problem(config) is None
    assert (config.role, config.join, config.port, config.cluster_domain) == ("node", B, 6443, "example.internal")
    assert config.node_ip == OWN_IP and config.node_ip_detected
    assert masters.known_addresses(config) == [B, C] and group_record.read(config) == GroupRecord(FIRST)
    assert "PRIVATE" not in json.dumps(cluster.requests) and "changed_at" in cluster.requests[0]["knownSettings"]
    assert world.steps == [JOIN, "preflight", JOIN, "up"] and world.started == config
    assert said == [f"joined https://{B} as n"]


def test_the_agents_certificate_is_written_last(cluster, monkeypatch):
    written = []
    monkeypatch.setattr(join_request, "write_private", lambda path, _content: written.append(path.name))
    cluster.join()
    assert written[-1] == "agent.crt"


def test_a_given_address_and_port_are_kept(cluster):
    config = cluster.join(node_ip=NODE_IP, port=7443, cluster_domain="example.internal")
    assert (config.node_ip, config.node_ip_detected, config.port) == (NODE_IP, False, 7443)


def test_a_master_gets_the_keys_and_an_invitation(cluster, monkeypatch):
    restored = []
    monkeypatch.setattr(join_request.encryption, "restore_keys", lambda _config, keys: restored.append(keys))
    cluster.extra = {"encryptionKeys": "secret"}
    config = cluster.join(as_master=True, tls_san=("api.example",))
    assert config.master and config.paths.invitation.read_bytes() == b"welcome" and restored == [b"secret"]
    assert (config.paths.pki / "ca.key").read_bytes() == master_files()["ca.key"]
    assert (cluster.requests[0]["member"], cluster.requests[0]["replaces"]) == (f"{OWN_IP}:6444", False)


def test_a_master_inherits_the_security_settings_before_it_asks_to_join(cluster, monkeypatch):
    inherited = {"api_audiences": ("vault",)}, {"pki/inherited.yaml": b"rules"}
    monkeypatch.setattr(join_request.security, "inherit", lambda *_: inherited)
    cluster.extra = {"security": {}}
    config = cluster.join(as_master=True)
    assert config.api_audiences == ("vault",) and (config.paths.pki / "inherited.yaml").read_bytes() == b"rules"
    assert list(cluster.requests[0]["security"]) == ["api-audiences"]


def test_a_node_inherits_no_security_settings(cluster, monkeypatch):
    monkeypatch.setattr(join_request.security, "inherit", failing(AssertionError()))
    cluster.extra = {"security": {}}
    assert not cluster.join().api_audiences


def test_a_master_on_etcd_gets_the_files_that_its_flags_do_not_name(cluster, tmp_path, said):
    cluster.extra = {"store": {"settings": ETCD, "files": {"store_ca": "theirs", "store_cert": "theirs"}}}
    config = new_master(tmp_path)
    response = join_request.join_as_master(config, f"https://{B}", "", "", {"store_cert": "/mine"}, said)
    assert response.contents["pki/store_ca.pem"] == b"theirs" and response.settings["store"] == ETCD["store"]
    assert not {"pki/store_cert.pem", "invitation"} & response.contents.keys() and "store_cert" not in response.settings
    assert response.settings["store_ca"] == str(config.paths.pki / "store_ca.pem")


def test_a_master_that_does_not_send_its_settings_first_can_be_joined(cluster, world):
    world.api.routes[JOIN] = iter([api_error(400), world.api.routes[JOIN]])
    assert cluster.join().cluster_domain == "example.internal"


@pytest.mark.parametrize(
    ("code", "as_master", "message", "hint"),
    [
        (401, False, "token is unknown or has expired", "token create"),
        (400, False, "the cluster refuses: no", "behind NAT"),
        (409, False, "the cluster refuses: no", "--node-name and --node-ip"),
        (409, True, "the cluster refuses: no", "knarr member remove n"),
        (422, True, "the cluster refuses: no", "choose another"),
    ],
)
def test_a_rejected_host_keeps_no_files(cluster, world, code, as_master, message, hint):
    cluster.error = api_error(code)
    with refused(message, hint) as caught:
        cluster.join(as_master)
    assert ("member remove" in caught.value.hint) == ("member remove" in hint)
    assert not cluster.directory.exists() and "up" not in world.steps


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"cluster_domain": "other.internal"}, "--cluster-domain is example.internal in this cluster"),
        ({"tls_san": ("x",)}, "--tls-san is for masters"),
        ({"cluster": "theirs"}, "does not belong to the cluster of --ca-hash"),
    ],
)
def test_a_command_that_does_not_fit_the_cluster_never_asks_to_join(cluster, given, message):
    with refused(message):
        cluster.join(**given)
    assert not cluster.requests and not cluster.directory.exists()


@pytest.mark.parametrize("check", ["log_config.check_files", "audit.check_log_path"])
def test_the_hosts_files_are_checked_before_it_asks_to_join(cluster, monkeypatch, check):
    monkeypatch.setattr(f"knarr.cluster.settings.{check}", failing(Refusal("unusable")))
    with refused("unusable"):
        cluster.join()
    assert not cluster.requests


def test_a_store_without_settings_is_not_overwritten(cluster):
    (cluster.directory / "store").mkdir(parents=True)
    with refused("holds a cluster's data"):
        cluster.join()


@pytest.mark.parametrize(
    ("route", "response", "message"),
    [
        ("GET /ca.crt", b"<html>", "is not a knarr server"),
        ("GET /ca.crt", ConnectionFailed("reset"), "does not respond: reset"),
        (JOIN, ConnectionFailed("reset"), "does not respond: reset"),
    ],
)
def test_a_server_that_is_no_master_is_named(cluster, world, route, response, message):
    world.api.routes[route] = response
    with refused(message, "knarr"):
        cluster.join()


def test_a_server_with_the_ca_but_without_its_key_is_named(cluster, world):
    async def server_time(connection, _seconds):
        assert not connection.token
        if not connection.insecure:
            error = ssl.SSLCertVerificationError()
            error.verify_message = "self-signed certificate"
            raise error

    world.api.routes[JOIN] = ConnectionFailed("any words")
    join_request.server_time.side_effect = server_time
    with refused("could not prove that it belongs.*self-signed certificate", "knarr"):
        cluster.join()


@pytest.mark.parametrize(("vpn", "hint"), [([], "firewall"), ([OWN_IP], "--node-ip 192.0.2.2")])
def test_the_hint_for_a_silent_master_knows_a_vpn(cluster, world, vpn, hint):
    world.api.down.add(B)
    world.vpn_addresses = vpn
    with refused("does not respond", hint):
        cluster.join()


def test_a_host_with_a_wrong_clock_does_not_join(cluster):
    join_request.server_time.return_value = datetime.now(UTC) + timedelta(days=1)
    with refused("clock is .* behind"):
        cluster.join()


def test_an_intact_node_only_starts_again(cluster, world):
    known = new_node(cluster.directory)
    group_record.write(known, GroupRecord(FIRST))
    cluster.join()
    assert world.steps == ["up"] and not known.paths.masters.exists()


def test_an_intact_master_only_starts_again(cluster, world):
    member_of(cluster.directory, B)
    world.add_peer(A)
    cluster.join(as_master=True)
    assert world.steps == ["up"]


@pytest.mark.parametrize(("joined_through", "known"), [(B, [B]), (C, [B, C])])
def test_a_node_starts_although_the_named_master_is_gone(cluster, world, joined_through, known):
    new_node(cluster.directory, join=joined_through)
    world.api.down.add(B)
    assert masters.known_addresses(cluster.join()) == known and world.steps == ["up"]


def test_a_gone_master_that_was_removed_from_the_list_stays_out(cluster, world):
    masters.save_addresses(new_node(cluster.directory), [C], is_complete=True)
    world.api.down.add(B)
    assert masters.known_addresses(cluster.join()) == [C]
    world.api.down.clear()
    assert masters.known_addresses(cluster.join()) == [B, C]


@pytest.mark.parametrize("problem", ["damaged", "foreign"])
def test_a_node_that_needs_the_gone_master_does_not_start(cluster, world, problem):
    known = new_node(cluster.directory)
    world.api.down.add(B)
    if problem == "damaged":
        (known.paths.pki / "agent.key").unlink()
    with refused("does not respond"):
        cluster.join(cluster="theirs" if problem == "foreign" else "ours")


@pytest.mark.parametrize("is_supervised", [False, True])
def test_a_running_agent_restarts_to_use_a_new_master(cluster, monkeypatch, is_supervised):
    new_node(cluster.directory, join=C)
    agent = Mock()
    monkeypatch.setattr(rejoin, "supervisor_of", lambda _config: Mock() if is_supervised else None)
    monkeypatch.setattr(rejoin, "role_process", lambda *_: agent)
    cluster.join()
    assert agent.end.called == is_supervised


def test_a_host_keeps_its_role(cluster, world):
    new_node(cluster.directory)
    with refused("already joined as a node", "leave out --master"):
        cluster.join(as_master=True)
    member_of(cluster.directory, B)
    with refused("already joined as a master", "add --master"):
        cluster.join()


@pytest.mark.parametrize("reason", ["agent.key is missing", "rejects its certificate", "is a copy of n at 192.0.2.7"])
def test_a_node_joins_anew_and_keeps_its_old_keys(cluster, world, said, monkeypatch, reason):
    known = new_node(cluster.directory)
    masters.save_addresses(known, ["192.0.2.77:6443"])
    given = {}
    if "missing" in reason:
        (known.paths.pki / "agent.key").unlink()
    elif "rejects" in reason:
        world.api.routes["GET /version"] = api_error(401)
    else:
        monkeypatch.setattr(rejoin, "duplicate_host_address", lambda _config: "192.0.2.7")
        cluster.join()
        assert world.steps.pop() == "up" and not cluster.requests
        assert said.pop() == "this host is already the node n of that cluster, so the token is not checked"
        given = {"node_name": "copy"}
    config = cluster.join(**given)
    assert world.steps == ["stop", JOIN, "up"] and credentials.certificate_problem(config) is None
    assert reason in said[0] and said[1].startswith("the keys that were here") and said[2].endswith("a node")
    assert masters.known_addresses(config) == [B, C] and config.cluster_domain == "example.internal"
    assert list(config.paths.replaced.glob("*/pki/proxy.key"))


def test_after_a_rotation_a_join_writes_the_lost_ca_file_again(cluster, world, tmp_path):
    signer = new_master(tmp_path / "signer").paths.pki
    state = keyring.first_stage(signer, ["ca"], None)
    pki = new_node(cluster.directory).paths.pki
    (pki / rotation_state.FILE).write_text(keyring.sign_state(signer, state))
    (pki / "ca.crt").unlink()
    cluster.join()
    assert (pki / "ca.crt").read_text() == "".join(state.authorities)
    assert world.steps == ["up"]


def test_a_node_moves_to_the_vpn_through_which_it_joins(cluster, world):
    new_node(cluster.directory, node_ip_detected=True)
    cluster.join()
    assert world.started.node_ip == NODE_IP
    world.vpn_addresses = [OWN_IP]
    cluster.join(node_ip=NODE_IP)
    assert world.started.node_ip == NODE_IP
    cluster.join()
    assert world.started.node_ip == OWN_IP
    for settings in ({}, {"node_ip_detected": True, "node_ip_on_vpn": True}):
        new_node(cluster.directory, **settings)
        cluster.join()
        assert world.started.node_ip == NODE_IP


@pytest.mark.parametrize("reason", ["lost its data", "continues as group 02", "was removed", "rolled back"])
def test_a_master_replaces_its_store_and_keeps_the_old_one(cluster, world, said, reason):
    known = member_of(cluster.directory, B)
    (known.paths.store / "note").touch()
    if reason == "lost its data":
        (known.paths.store / SEGMENT).unlink()
    elif reason == "was removed":
        world.api.routes[MEMBERS] = members("b", "c")
    elif reason == "rolled back":
        world.store_error = unusable(reason)
    else:
        world.add_peer(B, SECOND)
    config = cluster.join(as_master=True)
    assert reason in said[0] and cluster.requests[0]["replaces"] and world.steps[-4:] == ["stop", JOIN, JOIN, "up"]
    assert world.steps.count("stop") == 1 + (reason == "rolled back")
    assert not any(config.paths.store.iterdir()) and list(config.paths.replaced.glob("*/store/note"))
    assert config.paths.invitation.read_bytes() == b"welcome"


def test_a_stopped_master_on_etcd_need_not_be_listed(cluster, world):
    member_of(cluster.directory, B, **ETCD)
    world.api.routes[MEMBERS] = members("b")
    cluster.join(as_master=True)
    assert not cluster.requests


def test_a_rollback_that_shows_only_at_the_start_is_repaired(cluster, world, monkeypatch):
    def up(*_):
        if not cluster.requests:
            world.store_error = errors.pop()
            raise Refusal("it does not start")

    member_of(cluster.directory, B)
    errors = [unusable("rolled back"), None]
    monkeypatch.setattr(lifecycle, "up_detached", up)
    with refused("it does not start"):
        cluster.join(as_master=True)
    cluster.join(as_master=True)
    assert cluster.requests[0]["replaces"]


def test_a_rejected_master_keeps_its_store(cluster, world):
    known = member_of(cluster.directory, B)
    world.add_peer(B, SECOND)
    cluster.error = api_error(409)
    with refused("the cluster refuses"):
        cluster.join(as_master=True)
    assert (known.paths.store / SEGMENT).exists() and not known.paths.replaced.exists()


def test_a_master_becomes_a_node_only_on_request(cluster, world):
    member_of(cluster.directory, B, tls_san=("x",), snapshot_retention=3)
    world.add_peer(B, SECOND)
    with refused("this command is for nodes", "--no-master"):
        cluster.join()
    config = cluster.join(master=False)
    assert config.role == "node" and not config.tls_san and config.snapshot_retention != 3


def test_the_master_of_the_later_group_does_not_join_the_earlier_one(cluster):
    known = member_of(cluster.directory, group=SECOND)
    with refused("which this host's has succeeded"):
        cluster.join(as_master=True)
    group_record.write(known, GroupRecord(SECOND, removed=True))
    assert group_record.read(cluster.join(as_master=True)).group == FIRST


@pytest.mark.parametrize("named", [FIRST, None])
def test_a_node_goes_back_to_an_earlier_group_only_if_its_own_is_gone(cluster, world, said, named):
    known = new_node(cluster.directory, join=C)
    group_record.write(known, GroupRecord(SECOND))
    world.add_peer(B, named)
    world.add_peer(C, SECOND)
    with refused("is not part of this node's group 02", C):
        cluster.join()
    del world.peers[C]
    cluster.join()
    assert group_record.read(known) == (named and GroupRecord(named)) and "leaving group 02" in said.text


def test_a_host_of_another_cluster_is_left_alone(cluster, world):
    known = new_master(cluster.directory)
    theirs = master_files("theirs")["ca.crt"]
    for hint in ("check that this is the right host", "if the command or a restored snapshot is older"):
        world.api.routes["GET /ca.crt"] = iter([theirs, ConnectionFailed("the server's certificate")])
        with refused("belongs to another cluster") as caught:
            cluster.join(as_master=True, cluster="theirs")
        assert caught.value.hint.startswith(hint)
        state = keyring.first_stage(known.paths.pki, ["ca"], None)
        (known.paths.pki / rotation_state.FILE).write_text(keyring.sign_state(known.paths.pki, state))


def test_a_master_whose_chain_leads_to_the_saved_ca_is_of_the_same_cluster(cluster, world):
    new_node(cluster.directory)
    world.api.routes["GET /ca.crt"] = master_files("theirs")["ca.crt"]
    cluster.join(cluster="theirs")
    assert world.steps == ["up"]


def test_without_a_ca_the_group_identifies_the_cluster(cluster):
    known = new_node(cluster.directory)
    (known.paths.pki / "ca.crt").write_text("damaged")
    group_record.write(known, GroupRecord(SECOND))
    with refused("belongs to another cluster", "copy pki/ca.crt"):
        cluster.join()
    group_record.write(known, GroupRecord(FIRST))
    assert credentials.certificate_problem(cluster.join()) is None


def test_a_lost_ca_is_read_from_the_kubeconfig(tmp_path):
    known = new_master(tmp_path)
    kubeconfig.write_admin(known)
    (known.paths.pki / "ca.crt").unlink()
    assert rejoin.saved_ca_bundle(known).encode() == master_files()["ca.crt"]


def test_only_files_that_came_from_the_cluster_are_inherited_again(tmp_path):
    (tmp_path / "there").touch()
    paths = {str(tmp_path / "lost"): True, str(tmp_path / "there"): False, "/elsewhere/lost": False, None: False}
    for path, is_missing in paths.items():
        config = SimpleNamespace(paths=SimpleNamespace(pki=tmp_path), file=path)
        assert rejoin.is_inherited_file_missing(config, "file") == is_missing


def test_a_master_that_becomes_a_node_drops_the_settings_of_masters(tmp_path, world):
    known = new_master(tmp_path, node_lease_interval=20, snapshot_retention=2, max_pods=7)
    config = rejoin.new_settings(known, SimpleNamespace(address=B), False, {})
    assert (config.node_lease_interval, config.snapshot_retention, config.max_pods) == (None, 5, 7)
