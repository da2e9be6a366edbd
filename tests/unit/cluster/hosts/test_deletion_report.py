"""Goal: before a host's data is deleted, the user reads exactly what goes and what stays. Method: data directories, a
fake API and a fake table of mounts."""

import pytest
from knarr.cluster.hosts import deletion
from knarr.cluster.refusal import Refusal
from knarr.settings.registration import CONTROL_PLANE
from knarr.volumes.disk.local_volumes import LocalVolumes, Record

from tests.unit.cluster.host_fakes import ETCD, B, failing, member_of, new_master, new_node, page, refused, write_files


def add_volumes(config, *names):
    local = LocalVolumes(config.paths.data_dir)
    for name in names:
        local.open(local.directory / name, Record(claim=f"ns/{name}", policy="Delete"), was_created=False)
    return local


@pytest.mark.parametrize(
    ("place", "is_kept"), [("data/mine", False), ("disk", True), ("s3://bucket", True), ("", False)]
)
def test_backups_are_either_deleted_or_kept(tmp_path, said, place, is_kept):
    is_path = place and "://" not in place
    config = new_master(tmp_path / "data", snapshot_dir=str(tmp_path / place) if is_path else place or None)
    write_files(tmp_path / place if is_path else config.paths.backups, {"one.tar": b"", ".partial": b""})
    deletion.report_impact(config, said)
    assert ("will be kept" in said.text) == is_kept and ("one.tar" in said.text) == (place != "disk")
    assert ".partial" not in said.text


@pytest.mark.parametrize(
    ("host", "nodes", "leaving", "expected"),
    [
        (member_of, None, False, ["only master, so the whole cluster is deleted.", "The API does not respond"]),
        (member_of, "an", False, ["only master, so the whole", "lose their master:\n  n (node)"]),
        (lambda path: member_of(path, **ETCD), "a", False, ["This is the only master."]),
        (
            lambda path: member_of(path, B),
            None,
            False,
            [f"\n  {B} (master, as last", "still count", "The API does not"],
        ),
        (member_of, "ab", False, ["(`knarr leave` tells them):\n  b (master)", "still count"]),
        (lambda path: member_of(path, **ETCD), "ab", False, ["tells them):\n  b (master)"]),
        (member_of, "abn", True, ["stay in the cluster:\n  b (master)\n  n (node)"]),
        (new_node, "ab", False, [f"tells them):\n  {B} (master, as last known)"]),
        (member_of, "acdefghijklmnopqrstuvwxyz", True, ["v (node)\n  and 4 more"]),
    ],
)
def test_the_other_hosts_are_listed(world, tmp_path, said, monkeypatch, host, nodes, leaving, expected):
    config = host(tmp_path)
    items = [
        {"metadata": {"name": name, "labels": {CONTROL_PLANE: ""} if name in "ab" else None}} for name in nodes or ""
    ]
    world.api.routes["GET /api/v1/nodes"] = page(*items)
    monkeypatch.setattr(deletion, "supervisor_of", lambda _config: None if leaving else nodes)
    deletion.report_impact(config, said, leaving)
    assert ("store and keys" in said[0]) == (config.master and not config.store)
    assert all(part in line for part, line in zip(expected, said[1:], strict=True))


def test_the_size_of_a_volume_is_measured_up_to_a_limit(tmp_path, monkeypatch):
    def size():
        return deletion.describe_volume(deletion.Volume(tmp_path / "v", Record(), True))

    assert size().endswith("claim unknown, missing, policy unknown")
    write_files(tmp_path / "v", {"a": b"", "b": b"", "c": b""})
    assert "at least" not in size()
    monkeypatch.setattr(deletion, "MEASURED_FILES_MAX", 2)
    assert "at least" in size()


def test_a_volume_of_the_same_name_elsewhere_does_not_decide(world, tmp_path, said):
    config = new_node(tmp_path)
    add_volumes(config, "v")
    spec = {"local": {"path": "/other"}, "persistentVolumeReclaimPolicy": "Delete"}
    world.api.routes["GET /api/v1/persistentvolumes/v"] = {"spec": spec}
    assert deletion.report_impact(config, said, leaving=True) == []


@pytest.mark.parametrize("has_left", [False, True])
def test_a_purge_asks_first(world, tmp_path, said, has_left):
    config = new_node(tmp_path / "data")
    add_volumes(config, "v")
    if has_left:
        deletion.delete_after_leaving(config, [], said)
        assert "uses them again" in said[-1]
    with refused("cancelled"):
        deletion.purge(config.data_dir, said, failing(Refusal("cancelled")))
    assert (
        not world.steps
        and "Volumes that will be deleted" in said.text
        and ("holds no cluster" in said.text) == has_left
    )
    deletion.purge(config.data_dir, said, said)
    assert said[-2:] == [
        f"Delete {'' if has_left else 'this node in '}{config.data_dir}?",
        f"{config.data_dir} deleted",
    ]
    assert world.steps == ([] if has_left else ["down"]) and not config.paths.data_dir.exists()


@pytest.mark.parametrize(
    ("mount", "is_refused"), [("agent/x", True), ("volumes/gone/x", True), ("volumes/kept", False), ("", False)]
)
def test_leave_deletes_nothing_below_a_mount(tmp_path, said, monkeypatch, mount, is_refused):
    config = new_node(tmp_path)
    local = add_volumes(config, "gone", "kept")
    monkeypatch.setattr(deletion, "mount_points", lambda _directory: [str(tmp_path / mount)])
    if is_refused:
        with refused("nothing was deleted"):
            deletion.delete_after_leaving(config, ["gone"], said)
    else:
        deletion.delete_after_leaving(config, ["gone"], said)
    assert sorted(local.names()) == ["gone"] * is_refused + ["kept"] and config.paths.config.exists() == is_refused
    if not is_refused and mount:
        with refused("nothing was deleted"):
            deletion.purge(config.data_dir, said, None)


@pytest.mark.parametrize("volumes", [(), ("v",)])
@pytest.mark.parametrize("content", [b"ours", b"edited", None])
def test_the_exported_kubeconfig_goes_only_if_it_is_unchanged(tmp_path, said, content, volumes):
    config = new_master(tmp_path / "data", kubeconfig=str(tmp_path / "exported"))
    add_volumes(config, *volumes)
    config.paths.admin_kubeconfig.write_bytes(b"ours")
    write_files(tmp_path, {"exported": content} if content else {})
    deletion.delete_after_leaving(config, [], said)
    assert (tmp_path / "exported").exists() == (content == b"edited") and said[0].startswith(
        f"{config.data_dir} deleted"
    )
