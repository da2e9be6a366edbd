"""Goal: a master never serves a lost or outdated store, `recover` founds a group only if the old one cannot work, and
`store copy` keeps the old data. Method: data directories with a fake store, among fake masters."""

import dataclasses
from types import SimpleNamespace

import pytest
from knarr import _core
from knarr.cluster import store_copy, store_guard
from knarr.cluster.api import group_record
from knarr.cluster.api.group_record import GroupRecord
from knarr.cluster.config import load
from knarr.cluster.hosts import recovery
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision import failures

from tests.unit.cluster.host_fakes import (
    ETCD,
    FIRST,
    SECOND,
    SEGMENT,
    A,
    B,
    C,
    failing,
    member_of,
    members,
    new_master,
    new_node,
    refused,
    unusable,
    write_files,
)

D, E = "192.0.2.4:6443", "192.0.2.5:6443"


@pytest.fixture(autouse=True)
def recover_errors(world):
    """What the next attempts to recover the store raise."""
    errors = []

    def recover(*_):
        world.steps.append("recover")
        if errors:
            raise errors.pop(0)
        return "0a"

    _core.Store.recover = recover
    return errors


def change_record(config, **changes):
    group_record.write(config, dataclasses.replace(group_record.read(config), **changes))


def test_the_last_master_founds_a_group_that_stops_the_others(world, tmp_path, said):
    config = member_of(tmp_path, B, C)
    change_record(config, former=(D, B, A))
    config.paths.invitation.touch()
    failures.save_refusal(config, "server", Refusal("no majority"))
    recovery.recover(config, said)
    record = group_record.read(config)
    assert record == GroupRecord(record.group, member=1, masters={"a": A}, former=(B, C, D))
    assert record.group.succeeds(FIRST) and group_record.read_label(config.paths.store) == record.group
    assert not (config.paths.invitation.exists() or config.paths.masters.exists() or failures.saved_refusals(config))
    assert world.steps == ["stop", "recover", "up"] and said[0].startswith("a is now the only master, of group 0a")
    assert said[1] == "writes that had not reached this master are lost" and "the other masters stop" in said[2]


def test_the_user_may_stop_at_a_master_that_is_only_unreachable(world, tmp_path, said):
    config = member_of(tmp_path, B, C)
    world.unreachable = {B}
    with pytest.raises(Refusal, match="declined"):
        recovery.recover(config, said, confirm=failing(Refusal("declined")))
    assert world.steps == [] and f"{B} cannot be reached, which does not prove" in said.text and C not in said.text
    recovery.recover(config, said)
    assert world.steps == ["stop", "recover", "up"]


@pytest.mark.parametrize("is_rescued", [False, True])
def test_a_single_master_is_told_if_its_store_lacks_writes(world, tmp_path, said, is_rescued):
    config = member_of(tmp_path)
    world.store_error = unusable("rolled back")
    world.add_peer(A, ready=False)
    if is_rescued:
        (config.paths.store / store_guard.RESCUE_MARKER).touch()
    recovery.recover(config, said)
    assert said[1:] == (
        [] if is_rescued else ["this master's store was not up to date: the writes that it lacks are lost"]
    )


def test_a_single_master_that_works_is_left_alone(world, tmp_path, said):
    world.add_peer(A)
    recovery.recover(member_of(tmp_path), said)
    assert "nothing to recover" in said.text and not world.steps
    recovery.recover(member_of(tmp_path, B), said)
    assert "recover" in world.steps


@pytest.mark.parametrize(
    ("others", "peer", "own_store", "applied_there", "message", "hint"),
    [
        ((B, C), {}, "intact", 0, "the cluster works", "nothing needs"),
        ((B, C), {}, "lost", 0, "the cluster works", "to replace this master's store"),
        ((B, C), {"group": SECOND}, "intact", 0, "the cluster works", "to replace this master's store"),
        ((B, C), {"ready": False}, "intact", 0, f"this master and {B} are a majority", "knarr up"),
        ((B, C), {"ready": False}, "lost", 0, "has more of the cluster's data", "there"),
        ((B, C), {"ready": False}, "damaged", 1, "has more of the cluster's data", "there"),
        ((B, C, D), {"ready": False}, "intact", 51, "has more of the cluster's data", "there"),
    ],
)
def test_a_better_master_prevents_a_recovery(
    world, tmp_path, said, others, peer, own_store, applied_there, message, hint
):
    config = member_of(tmp_path, *others)
    world.add_peer(B, **peer)
    world.api.routes["GET /knarr/v1/members"] = members(applied=applied_there)
    if own_store == "lost":
        (config.paths.store / SEGMENT).unlink()
    world.store_error = unusable("damaged") if own_store == "damaged" else None
    with refused(message, hint):
        recovery.recover(config, said)
    assert not world.steps


def test_a_master_that_does_not_say_how_much_data_it_has_prevents_it(world, tmp_path, said):
    config = member_of(tmp_path, B, C, D, E, group=SECOND)
    world.add_peer(B, SECOND, False)
    with refused("does not say how much", "stop it"):
        recovery.recover(config, said)
    assert not world.steps


@pytest.mark.parametrize("peer", ["level", "of an earlier group"])
def test_a_master_without_more_data_does_not_prevent_it(world, tmp_path, said, peer):
    config = member_of(tmp_path, B, C, D, E, group=SECOND)
    world.add_peer(B, *((FIRST, True) if "earlier" in peer else (SECOND, False)))
    if peer == "level":
        world.api.routes["GET /knarr/v1/members"] = members(applied=50)
    recovery.recover(config, said)
    assert group_record.read(config).group.recoveries == 2


def test_a_host_that_cannot_recover_is_not_stopped(world, tmp_path, said, monkeypatch):
    world.unverified.add(B)
    for config, message in (
        (new_node(tmp_path / "node"), "is a node"),
        (member_of(tmp_path / "etcd", **ETCD), "is in etcd"),
        (member_of(tmp_path / "slow", B), "not verified"),
        (new_master(tmp_path / "empty"), "has no data to recover"),
        (member_of(tmp_path / "keys", encryption_provider_config=str(tmp_path / "gone/keys")), "gone"),
    ):
        with refused(message):
            recovery.recover(config, said)
    assert not world.steps


@pytest.mark.parametrize(
    ("errors", "has_member_file", "hint"),
    [
        ([unusable("bad")], True, None),
        ([unusable("bad"), unusable("bad")], True, "snapshot restore"),
        ([unusable("bad")], False, "snapshot restore"),
        ([OSError("bad")], True, "check the disk"),
    ],
)
def test_a_damaged_member_file_is_set_aside_only_if_that_helps(tmp_path, recover_errors, errors, has_member_file, hint):
    config = member_of(tmp_path)
    write_files(config.paths.store, {"member": b""} if has_member_file else {})
    recover_errors += errors
    if hint is None:
        assert recovery.recover_store(config) == "0a" and (config.paths.store / "member.damaged").exists()
    else:
        with refused("bad", hint):
            recovery.recover_store(config)
        assert (config.paths.store / "member").exists() == has_member_file


@pytest.mark.parametrize(
    ("record", "files", "settings", "message"),
    [
        (GroupRecord(FIRST, superseded_by=SECOND), [], ETCD, "continues as group 02"),
        (GroupRecord(FIRST, removed=True), [], ETCD, "was removed"),
        (GroupRecord(FIRST, removed=True), [], {"role": "node"}, None),
        (GroupRecord(FIRST, member=1), [], ETCD, None),
        (GroupRecord(FIRST, member=1), [], {}, "it is missing"),
        (GroupRecord(FIRST, member=1), ["store/spare.seg"], {}, "log-*.seg are missing"),
        (GroupRecord(FIRST, member=1), [f"store/snap-{9:016x}.snap"], {}, None),
        (GroupRecord(FIRST), [], {}, None),
        (GroupRecord(FIRST), ["store/group.json"], {}, "has lost its data"),
        (GroupRecord(FIRST), ["store/group.json", f"store/{SEGMENT}"], {}, None),
        (None, [], {}, None),
        (None, ["agent/x"], {}, "has lost its data"),
        (None, ["masters.json", "invitation"], {}, None),
    ],
)
def test_which_files_prevent_a_start(tmp_path, record, files, settings, message):
    config = new_master(tmp_path, **settings)
    if record:
        group_record.write(config, record)
    for path in (tmp_path / name for name in files):
        write_files(path.parent, {path.name: b""})
    if message is None:
        store_guard.check(config)
    else:
        with refused(message.replace("*", r"\*")):
            store_guard.check(config)
        assert message in store_guard.data_problem(config).message


def test_a_start_remembers_a_later_group(world, tmp_path):
    config = member_of(tmp_path, B)
    world.add_peer(B, SECOND)
    with refused("recovered or restored without this master"):
        store_guard.check(config)
    assert group_record.read(config).superseded_by == SECOND


def test_a_copy_of_a_running_master_does_not_start(world, tmp_path):
    config = member_of(tmp_path, B)
    change_record(config, address=D)
    world.add_peer(B, member=1)
    for other in ({"member": 2}, {"member": 1, "group": None}):
        world.add_peer(D, **other)
        store_guard.check(config)
    world.add_peer(D, member=1)
    with refused(r"192\.0\.2\.4"):
        store_guard.check(config)


def test_the_hint_for_a_lost_store_names_what_is_left(tmp_path):
    assert "knarr join --master" in store_guard.repair_hint(member_of(tmp_path, B))
    config = member_of(tmp_path)
    assert "goes on with what is left" in store_guard.repair_hint(config)
    (config.paths.store / store_guard.RESCUE_MARKER).touch()
    assert "from memory" in store_guard.repair_hint(config)
    (config.paths.store / SEGMENT).unlink()
    assert "knarr recover" not in store_guard.repair_hint(config)


def test_only_the_embedded_store_of_a_member_is_checked(world, tmp_path):
    world.store_error = unusable("bad")
    joined = new_master(tmp_path / "joined")
    group_record.write(joined, GroupRecord(FIRST))
    on_etcd = member_of(tmp_path / "etcd", **ETCD)
    (on_etcd.paths.store / SEGMENT).touch()
    for config in (new_master(tmp_path / "new"), joined, on_etcd):
        assert store_guard.required_checkpoint(config) is None and store_guard.data_problem(config) is None
    world.store_error = OSError("it is locked")
    assert store_guard.data_problem(member_of(tmp_path / "running")) is None


def test_the_newest_snapshot_counts(tmp_path):
    config = member_of(tmp_path)
    write_files(config.paths.store, {f"snap-{index:016x}.snap": b"" for index in (26, 3)})
    assert store_guard.StoreFiles.of(config) == store_guard.StoreFiles((1,), 26)
    assert store_guard.StoreFiles((4,), None).can_follow(store_guard.StoreFiles((), None))


@pytest.fixture
def store():
    """Both the embedded store and etcd."""

    def restore(directory, saved, *_):
        write_files(directory, {SEGMENT: saved.read_bytes()})
        return "0b"

    made = SimpleNamespace(
        copy=lambda _target: (12, 40, True),
        members=lambda: members_of("a"),
        save=lambda path: path.write_bytes(b"from etcd"),
        difference=lambda _other: None,
        revision=lambda: 40,
        stats=lambda: {"cluster": {"keys": 12}},
        close=lambda: None,
    )
    _core.Store.open = _core.Store.connect = lambda *_, **__: made
    _core.Store.restore = restore
    return made


def members_of(*names):
    return "e7cd", members(*names)["members"]


@pytest.mark.parametrize(("keeps_revisions", "place"), [(True, "history"), (False, "store.old/history")])
def test_the_history_stays_only_if_the_revisions_do(store, tmp_path, said, keeps_revisions, place):
    config = member_of(tmp_path)
    write_files(config.paths.history, {"segment": b""})
    store.copy = lambda _target: (12, 40, keeps_revisions)
    store_copy.copy(config.data_dir, ETCD["store"], {}, said)
    assert list(tmp_path.rglob("segment")) == [tmp_path / place / "segment"]
    assert ("the history begins anew" in said.text) != keeps_revisions


def test_a_cluster_moves_to_etcd_and_back(store, tmp_path, said):
    config = member_of(tmp_path, group=SECOND)
    store_copy.copy(config.data_dir, ETCD["store"], {"store_prefix": "/mine", "store_ca": None}, said)
    moved = load(config.data_dir)
    on_etcd = group_record.read(moved).group
    assert (moved.store, moved.store_prefix, on_etcd.id, on_etcd.recoveries) == (
        ETCD["store"],
        "/mine",
        moved.store_cluster,
        2,
    )
    assert list(config.paths.store.iterdir()) == [config.paths.external] and (tmp_path / "store.old" / SEGMENT).exists()
    assert "each with its revision" in said[0] and "store.old" in said[1]

    store_copy.copy(ETCD["store"], config.data_dir, {}, said)
    assert not load(config.data_dir).store and group_record.read(config).group.succeeds(on_etcd)
    assert (config.paths.store / SEGMENT).read_bytes() == b"from etcd" and not config.paths.external.exists()
    assert said[2].startswith("12 records copied") and "under /mine" in said[3] and not any(config.paths.run.iterdir())
    with refused("exists from an earlier copy"):
        store_copy.copy(config.data_dir, ETCD["store"], {}, said)


def test_a_copy_that_makes_no_sense_is_refused(store, tmp_path, said, monkeypatch):
    etcd, embedded = ETCD["store"], member_of(tmp_path / "embedded").data_dir
    external = member_of(tmp_path / "external", **ETCD).data_dir
    lost = member_of(tmp_path / "lost")
    (lost.paths.store / SEGMENT).unlink()
    for source, target, given, message in (
        (embedded, external, {}, "one of --from and --to"),
        (new_node(tmp_path / "node").data_dir, etcd, {}, "contains a node"),
        (external, etcd, {}, "already has its data"),
        (lost.data_dir, etcd, {}, "has lost its data"),
        (etcd, embedded, {}, "has an embedded store"),
        ("etcd://192.0.2.51:2379", external, {}, f"is in {etcd}"),
        (etcd, external, {"store_prefix": "/other"}, "is under /knarr"),
    ):
        with refused(message):
            store_copy.copy(source, target, given, said)
    for finder in ("supervisor_of", "role_process"):
        with monkeypatch.context() as patch, refused("is running"):
            patch.setattr(store_copy, finder, lambda *_: "a process")
            store_copy.copy(embedded, etcd, {}, said)


@pytest.mark.parametrize(
    ("method", "fake", "message"),
    [
        ("copy", failing(OSError("etcd is down")), "etcd is down"),
        ("save", failing(OSError("the disk is full")), "the disk is full"),
        ("members", lambda: members_of("a", "b"), "master b is running"),
        ("difference", lambda _other: "/pods/x", "the copy of /pods/x differs"),
    ],
)
def test_a_failed_copy_leaves_the_settings(store, tmp_path, said, method, fake, message):
    config = member_of(tmp_path, **({} if method == "copy" else ETCD))
    setattr(store, method, fake)
    ends = [ETCD["store"], config.data_dir]
    with refused(message):
        store_copy.copy(*(ends if config.store else reversed(ends)), {}, said)
    assert load(config.data_dir) == config
