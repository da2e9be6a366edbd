"""Goal: a host leaves or is removed in an order that loses nothing, masters can be renumbered, and tokens do what they
say. Method: the commands against a fake API, which records its writes between the host's stops and starts."""

from datetime import UTC, datetime

import pytest
from knarr.cluster.api import group_record, masters
from knarr.cluster.hosts import membership, tokens
from knarr.cluster.hosts.lost_host import LostHost
from knarr.kits.crypto.certificates import key_hash
from knarr.settings.registration import CONTROL_PLANE
from knarr.volumes.conventions.backups import PROVISIONED_BY, RESULT_ANNOTATION, BackupResult
from knarr.volumes.disk.local_volumes import LocalVolumes, Record

from tests.unit.cluster.host_fakes import (
    ETCD,
    NODE_IP,
    OWN_IP,
    A,
    B,
    C,
    api_error,
    as_stored,
    encoded,
    master_files,
    member_of,
    members,
    new_master,
    new_node,
    page,
    refused,
)

MEMBERS, LEAVE = "/knarr/v1/members", "POST /knarr/v1/leave"
EVICT = "POST /api/v1/namespaces/ns/pods/web/eviction"
VOLUMES = "GET /api/v1/persistentvolumes"
CURRENT_LEASE = {"spec": {"renewTime": "2999-01-01T00:00:00Z"}}


def pod(name, phase="Running", grace=30, **metadata):
    metadata |= {"name": name, "namespace": "ns", "uid": name}
    return {"metadata": metadata, "spec": {"terminationGracePeriodSeconds": grace}, "status": {"phase": phase}}


@pytest.fixture
def routes(world):
    """A cluster of the masters a and b, in which an evicted pod is gone at once."""
    pods = [pod("web"), pod("done", "Succeeded"), pod("static", annotations={"kubernetes.io/config.mirror": ""})]
    world.api.routes |= {
        f"GET {MEMBERS}": members("a", "b"),
        f"GET {MEMBERS}/a/removal": {},
        f"DELETE {MEMBERS}/a": {},
        f"DELETE {MEMBERS}/b": {},
        "PATCH /api/v1/nodes/a": {},
        "PATCH /api/v1/nodes/n": {},
        "GET /api/v1/pods": lambda _request: page(*pods),
        EVICT: lambda _request: pods.pop(0),
        LEAVE: {},
        VOLUMES: page(),
    }
    return world.api.routes


@pytest.mark.parametrize("settings", [{}, ETCD])
def test_a_master_is_drained_before_it_leaves_the_group(routes, world, tmp_path, said, settings):
    config = member_of(tmp_path / "data", **settings)
    membership.leave(config, said, lambda: world.steps.append("confirm"))
    removal = [] if settings else [f"DELETE {MEMBERS}/a?leaving=true"]
    assert world.steps == ["confirm", "PATCH /api/v1/nodes/a", EVICT, *removal, "down", LEAVE]
    assert world.api.requests[-1].server == B and not config.paths.data_dir.exists()
    assert said[0].startswith("This deletes") and "node a drained" in said and "node a deleted" in said
    assert ("a is no longer a master" in said) == (not settings)
    assert "knarr keys rotate" in said[-2] and ("certificate for etcd" in said[-2]) == bool(settings)


def test_the_master_that_backs_up_volumes_says_so_before_it_asks(routes, world, tmp_path, said):
    config = member_of(tmp_path / "data", volume_backup_dir="/mnt/backups")
    membership.leave(config, said, lambda: said("confirm"))
    assert said.index("warning: this master backs up the cluster's volumes to /mnt/backups") < said.index("confirm")


def test_a_node_is_told_how_to_save_its_claims(routes, world, tmp_path, said):
    config = new_node(tmp_path)
    local = LocalVolumes(tmp_path)
    for name, claim in (("kept", "ns/db"), ("lost", "ns/lost"), ("odd", "")):
        local.open(local.directory / name, Record(claim=claim), was_created=False)
    (local.directory / "lost").rmdir()
    membership.leave(config, said)
    assert world.steps == ["PATCH /api/v1/nodes/n", EVICT, "down", LEAVE] and "keys rotate" not in said.text
    assert "  knarr volume move ns/db --to NODE" in said and "To keep these claims working" in said.text


@pytest.mark.parametrize("spares_volumes", [False, True])
def test_a_leave_that_nobody_confirmed_deletes_no_volume(routes, tmp_path, said, spares_volumes):
    config = new_node(tmp_path / "data")
    local = LocalVolumes(config.paths.data_dir)
    path = local.open(local.directory / "v", Record(claim="ns/db"), was_created=False)
    routes[f"{VOLUMES}/v"] = {"spec": {"local": {"path": str(path)}, "persistentVolumeReclaimPolicy": "Delete"}}
    membership.leave(config, said, spares_volumes=spares_volumes)
    assert path.exists() == spares_volumes == ("Volumes that will be deleted" not in said.text)


def test_a_node_without_a_node_object_has_nothing_to_drain(routes, world, tmp_path, said):
    del routes["PATCH /api/v1/nodes/n"]
    membership.leave(new_node(tmp_path / "data"), said)
    assert EVICT not in world.steps and world.steps[-1] == LEAVE


@pytest.mark.parametrize("obstacle", ["only master", "only voter", "cannot leave: no majority", "192.0.2.7"])
def test_a_master_that_cannot_leave_changes_nothing(routes, world, tmp_path, said, obstacle):
    config = member_of(tmp_path, B)
    if obstacle == "only master":
        routes[f"GET {MEMBERS}"] = members("a")
    elif obstacle == "only voter":
        routes[f"GET {MEMBERS}"]["members"][1]["voter"] = False
    elif "majority" in obstacle:
        routes[f"GET {MEMBERS}/a/removal"] = api_error(409, "no majority")
    else:
        routes["GET /api/v1/nodes/a"] = {"status": {"addresses": [{"type": "InternalIP", "address": obstacle}]}}
        assert membership.duplicate_host_address(config) == ""
        routes[f"GET {membership.LEASES}a"] = CURRENT_LEASE
    with refused(obstacle.replace("voter", "master")):
        membership.leave(config, said)
    assert not world.steps and config.paths.config.exists()


def test_a_drain_waits_for_the_longest_grace_period_and_names_what_stays(routes, world, tmp_path, said):
    routes["GET /api/v1/pods"] = page(pod("web"), pod("slow", grace=100, deletionTimestamp="now"))
    routes[EVICT] = api_error(429, "the budget forbids it")
    with refused("pods to terminate: ns/web: the budget forbids it; ns/slow is terminating"):
        membership.drain(new_node(tmp_path), said)
    assert 280 <= world.clock.elapsed < 290 and not any("slow" in step for step in world.steps)


def test_a_drain_goes_on_while_pods_end_and_ignores_new_ones(routes, world, tmp_path, said):
    pods = [pod(str(number), deletionTimestamp="now") for number in range(3)]
    routes["GET /api/v1/pods"] = lambda _: page(*pods[int(world.clock.elapsed // 150) :], *newcomers())

    def newcomers():
        return [pod("new")] if world.clock.elapsed else []

    membership.drain(new_node(tmp_path), said)
    assert said[-1] == "node n drained" and world.clock.elapsed >= 450


@pytest.mark.parametrize(
    ("name", "objects", "settings", "knew_keys"),
    [
        ("b", {}, {}, True),
        ("b", {}, ETCD, True),
        ("n", {membership.NODES: {"metadata": {}}}, {}, False),
        ("n", {membership.NODES: {"metadata": {"labels": {CONTROL_PLANE: ""}}}}, {}, True),
        ("n", {membership.HOST_RECORDS: {"data": encoded({"role": "master"})}}, {}, True),
        ("n", {membership.HOST_RECORDS: {"data": encoded({"role": "node"})}}, {}, False),
    ],
)
def test_a_removed_host_loses_its_access(routes, world, tmp_path, said, name, objects, settings, knew_keys):
    routes |= {f"GET {path}{name}": item for path, item in objects.items()}
    membership.remove_host(new_master(tmp_path, **settings), name, False, said)
    removal = [f"DELETE {MEMBERS}/b"] if name == "b" and not settings else []
    assert world.steps == [*removal, LEAVE, f"DELETE /api/v1/nodes/{name}"]
    assert world.api.bodies(LEAVE) == [{"name": name}] and ("knew the cluster's keys" in said.text) == knew_keys


def local_volume(claim, host, backup_time="", phase="Bound"):
    annotations = dict([PROVISIONED_BY]) | {RESULT_ANNOTATION: BackupResult(backup_time).text()}
    term = {"matchExpressions": [{"operator": "In", "values": [host]}]}
    spec = {"claimRef": {"namespace": "ns", "name": claim}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
    return {"metadata": {"name": claim, "annotations": annotations}, "spec": spec, "status": {"phase": phase}}


@pytest.mark.parametrize("host", ["b", "relabelled"])
def test_the_volumes_of_a_removed_host_are_named_with_their_backups(routes, tmp_path, said, host):
    if host != "b":
        routes["GET /api/v1/nodes/b"] = {"metadata": {"name": "b", "labels": {"kubernetes.io/hostname": host}}}
    routes |= {f"PATCH /api/v1/persistentvolumes/{name}": {} for name in ("db", "new")}
    routes[VOLUMES] = page(
        local_volume("db", host, "2020-01-01T00:00:00Z"),
        local_volume("new", host),
        local_volume("elsewhere", "a"),
        local_volume("released", host, phase="Released"),
    )
    membership.remove_host(new_master(tmp_path), "b", False, said)
    assert "ns/db: backed up" in said.text and "ns/new: no backup" in said.text and said.text.count("ns/") == 2
    assert "knarr host remove b --restore" in said.text


def test_the_volumes_of_a_removed_host_keep_its_address_and_last_heartbeat(routes, world, tmp_path, said):
    status = {"addresses": [{"type": "InternalIP", "address": "192.0.2.7"}]}
    routes["GET /api/v1/nodes/b"] = {"metadata": {"name": "b"}, "status": status}
    routes[f"GET {membership.LEASES}b"] = {"spec": {"renewTime": "1970-01-01T00:01:00Z"}}
    routes[VOLUMES] = page(local_volume("db", "b"), local_volume("elsewhere", "a"))
    routes[patch := "PATCH /api/v1/persistentvolumes/db"] = {}
    membership.remove_host(new_master(tmp_path), "b", False, said)
    assert world.steps[:3] == [f"DELETE {MEMBERS}/b", patch, LEAVE]
    (noted,) = world.api.bodies(patch)
    assert LostHost.recorded("b", [local_volume("db", "b") | noted]) == LostHost("b", "b", "192.0.2.7", 10250, 60)


def test_a_host_is_removed_although_its_volumes_cannot_be_listed(routes, world, tmp_path, said):
    routes[VOLUMES] = api_error(500, "broken")
    membership.remove_host(new_master(tmp_path), "b", False, said)
    assert LEAVE in world.steps and "knarr volume list" in said.text


def test_only_another_known_host_is_removed_unless_forced(routes, world, tmp_path, said):
    config = new_master(tmp_path)
    for name, message in (("a", "is this host"), ("../x", "not the name of a host"), ("x", "there is no host x")):
        with refused(message):
            membership.remove_host(config, name, False, said)
    assert not world.steps
    membership.remove_host(config, "x", True, said)
    assert LEAVE in world.steps
    with refused("there is no member x"):
        membership.remove_member(config, "x")


@pytest.mark.parametrize(
    ("leads", "leader", "other_leads", "expected"),
    [(True, 1, False, True), (False, None, False, True), (False, 2, True, True), (False, 3, False, False)],
)
def test_a_follower_expects_to_hear_only_from_the_leader(leads, leader, other_leads, expected):
    assert membership.expects_heartbeats({"leads": leads, "leader": leader}, {"leads": other_leads}) == expected


def test_a_master_learns_new_addresses_and_keeps_the_ports(world, tmp_path, said):
    config = member_of(tmp_path, "192.0.2.2:7443", C)
    membership.update_master_addresses(config, {"a": NODE_IP, "b": "2001:db8::2"}, said)
    moved = {"a": f"{NODE_IP}:6443", "b": "[2001:db8::2]:7443"}
    assert group_record.read(config).masters == moved | {"c": C}
    assert masters.known_addresses(config)[:2] == list(moved.values())
    assert world.steps == ["stop", "up"] and world.started.node_ip == NODE_IP


def test_wrong_new_addresses_stop_nothing(world, tmp_path, said):
    config = member_of(tmp_path, B)
    for moved, message in (({"x": OWN_IP}, "there is no master x"), ({"a": "192.0.2.7"}, "does not have the address")):
        with refused(message):
            membership.update_master_addresses(config, moved, said)
    assert not world.steps
    world.addresses = []
    membership.update_master_addresses(config, {"b": "192.0.2.7"}, said)
    assert world.started.node_ip == OWN_IP


def test_a_node_tries_the_new_addresses_first(world, tmp_path, said):
    config = new_node(tmp_path)
    membership.update_master_addresses(config, {"any": OWN_IP}, said)
    assert masters.known_addresses(config) == [A, B] and world.started.join == A


def token_secret(name, **values):
    return {"data": encoded({"token-id": name, "token-secret": "0" * 16} | values)}


@pytest.mark.parametrize(("for_master", "seconds"), [(False, 0), (True, 3600)])
def test_a_new_token_is_listed_as_it_was_made_and_expired_ones_go(world, tmp_path, for_master, seconds):
    config = new_master(tmp_path)
    secrets = [
        token_secret("oldold", expiration="2020-01-01T00:00:00Z"),
        token_secret("future", expiration="2999-01-01T00:00:00Z"),
        token_secret("always"),
        token_secret("broken", expiration="soon"),
        token_secret("no"),
    ]
    world.api.routes |= {
        f"GET {tokens.SECRETS}": lambda _request: page(*secrets),
        f"POST {tokens.SECRETS}": lambda request: secrets.append(as_stored(request.body)) or {},
        f"DELETE {tokens.SECRETS}/bootstrap-token-oldold": lambda _request: secrets.pop(0),
    }
    token = tokens.create(config, for_master, seconds)
    *others, listed = tokens.list_tokens(config)
    assert [each.id for each in others] == ["future", "always"] and listed == token and token.master == for_master
    assert token.expires > datetime.now(UTC) if seconds else token.seconds_left() is None
    command = f"knarr join --server https://{A} --token {token.text} --ca-hash {key_hash(master_files()['ca.crt'])}"
    assert tokens.join_command(config, token) == command + " --master" * for_master


@pytest.mark.parametrize(("text", "message"), [("../x", "is not a token"), ("abcdef.x", "there is no token abcdef")])
def test_deleting_an_unknown_token_fails(tmp_path, text, message):
    with refused(message):
        tokens.delete(new_master(tmp_path), text)


@pytest.mark.parametrize(
    ("names", "settings", "warns"), [("ab", {}, False), ("abc", {}, True), ("abc", ETCD, False), ("abcd", {}, False)]
)
def test_a_removal_that_leaves_two_masters_asks_for_a_third(routes, tmp_path, said, names, settings, warns):
    routes[f"GET {MEMBERS}"] = {"members": [{"name": name, "voter": True} for name in names]}
    membership.remove_host(new_master(tmp_path, **settings), "b", False, said)
    assert ("Join a third" in said.text) == warns
