"""Goal: the warning that one host has a volume and all its backups comes exactly then. Method: tables of mounts."""

from dataclasses import replace

import pytest
from knarr.client.resources import NODES, PERSISTENT_VOLUMES
from knarr.volumes.commands import actions
from knarr.volumes.conventions.backups import DUE_ANNOTATION
from knarr.volumes.master import location, masters

from tests.support.jumping_clock import on_jumping_clock

OWN = "192.0.2.1"


@pytest.mark.parametrize(
    ("mounted", "holder"),
    [
        ("ext4 /dev/sdb1 rw", OWN),
        ("fuseblk /dev/sdb1 rw", OWN),
        ("nfs4 nas:/b rw,clientaddr=192.0.2.1,addr=192.0.2.9", "192.0.2.9"),
        ("nfs4 localhost:/b rw,addr=127.0.0.1", OWN),
        ("fuse.sshfs me@nas:/b rw", ""),
        ("ext4 /dev/rbd0 rw", ""),
    ],
)
@pytest.mark.parametrize("path", ["my disk/volumes", "link/volumes"])
def test_a_directory_is_held_by_the_machine_that_serves_it(world, tmp_path, monkeypatch, mounted, holder, path):
    (tmp_path / "link").symlink_to("my disk")
    rows = ["1 0 0:1 / / rw - ext4 /dev/sda rw", rf"2 1 0:2 / {tmp_path}/my\040disk rw shared:1 - {mounted}", ""]
    monkeypatch.setattr(location, "mount_table", lambda: [row.split(" ") for row in rows])
    config = replace(world.config, node_ip=OWN, volume_backup_dir=str(tmp_path / path))
    assert location.holder_of(config) == holder
    assert location.holder_of(replace(config, volume_backup_dir=str(tmp_path / "my disk 2"))) == OWN


@pytest.mark.parametrize(
    ("endpoint", "holder"),
    [("", ""), ("https://s3.example.com", ""), ("http://localhost:9", OWN), ("http://192.0.2.2:9", "192.0.2.2")],
)
def test_a_bucket_is_held_by_its_server(world, endpoint, holder):
    config = replace(world.config, node_ip=OWN, volume_backup_dir="s3://b", snapshot_s3_endpoint=endpoint)
    assert location.holder_of(config) == holder


@on_jumping_clock
async def test_one_warning_names_only_the_claims_that_share_a_host_with_their_backups(world):
    async def warnings(claim=""):
        return [
            (each["severity"], each["message"]) for each in (await actions.list_volumes(world.api, claim, ""))["faults"]
        ]

    world.api.change(NODES, "a", {"status": {"addresses": [{"type": "InternalIP", "address": OWN}]}})
    for claim, node in (("shop/data", "a"), ("shop/cache", "a"), ("shop/far", "b")):
        world.add_claim(claim, node)
    world.api.change(PERSISTENT_VOLUMES, "pvc-cache", {"metadata": {"annotations": {DUE_ANNOTATION: "excluded"}}})
    assert await warnings() == []
    config = replace(world.config, node_name="a", node_ip=OWN)
    await masters.register(world.api, config)
    assert await warnings() == [
        ("warning", f"if a is lost, so are shop/data and all its backups in {config.volume_backup_dir}")
    ]
    assert await warnings("shop/far") == []
    await masters.register(world.api, replace(config, volume_backup_dir="s3://far"))
    assert await warnings() == []
