"""Goal: no directory is taken from a pod or put under one, and each job can be repeated.
Method: runs the short jobs on real directories; see host.py."""

import pytest
from knarr.volumes.node.jobs.job import JobError

from tests.support.jumping_clock import on_jumping_clock
from tests.unit.volumes.node.jobs.host import CLAIM

VOLUME = {"volume": "pvc-1", "claim": CLAIM}
ENTRY = "0000000a"
INSTALL = {"source": ENTRY, "volume": "pvc-1", "replaced": "0000000b", "record": {"claim": CLAIM, "installed_by": "t"}}


@on_jumping_clock
async def test_a_volume_is_retired_only_without_pods_and_under_the_same_hold(host):
    async def retire(token):
        return (await host.run("retire", **VOLUME, token=token, entry=ENTRY, reason="moved"))["retired"]

    assert not await retire("none")
    host.add_pod()
    held = await host.run("hold", **VOLUME, purpose="moved")
    assert held["users"] == {"uid-db": "db"} and not await retire(held["token"])
    host.workers.clear()
    assert not await retire("earlier") and host.directory.exists()
    assert await retire(held["token"]) and not host.directory.exists()
    await host.run("release", **VOLUME)
    assert await retire(held["token"]) and host.volumes.names() == ["pvc-1"]


@on_jumping_clock
async def test_a_release_wakes_the_pods_and_forgets_no_volume_that_is_there(host):
    host.add_pod()
    host.add_pod("other", claim="shop/other")
    await host.run("hold", **VOLUME, purpose="moved")
    await host.run("release", **VOLUME, forget=True)
    assert (host.log, host.is_held(), host.volumes.names()) == (["wake db"], False, ["pvc-1"])


@on_jumping_clock
async def test_an_install_waits_for_the_pods_and_happens_once(host):
    with pytest.raises(JobError, match="0000000a is no longer on this node"):
        await host.run("install", **INSTALL)
    (host.volumes.begin_copy(ENTRY, CLAIM) / "new").touch()
    host.add_pod()
    assert await host.run("install", **INSTALL) == {"installed": False} and host.is_held()
    host.workers.clear()
    assert await host.run("install", **INSTALL) == {"installed": True} and not host.is_held()
    host.add_pod()
    for source in (ENTRY, "pvc-1"):
        await host.run("hold", **VOLUME, purpose="restored")
        assert await host.run("install", **INSTALL | {"source": source}) == {"installed": True} and not host.is_held()
    again = INSTALL | {"source": "pvc-1", "record": {"installed_by": "another"}}
    assert await host.run("install", **again) == {"installed": False}
    assert [path.name for path in host.directory.iterdir()] == ["new"]


@on_jumping_clock
async def test_only_its_owner_purges_a_held_copy(host):
    host.volumes.begin_copy(ENTRY, CLAIM)
    host.volumes.holds.renew(ENTRY, "moved")
    assert await host.run("purge", entries=[ENTRY]) == {"purged": []}
    assert await host.run("purge", entries=[ENTRY, "pvc-1"], own=True) == {"purged": [ENTRY]}
    assert host.directory.exists()
