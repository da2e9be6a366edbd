"""Goal: knarr's containerd starts afresh after a reboot, and leaves running pods alone after an upgrade. Method: a real
containerd that is started again with another boot id, or as if the host had systemd."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from knarr.agent import AgentError
from knarr.agent.daemons.containerd import Containerd
from knarr.agent.daemons.cri_wait import wait_for_cri
from knarr.agent.daemons.stray_shims import StrayShims
from knarr.agent.runtime import SandboxSpec
from knarr.agent.runtime.cri import CriRuntime

from tests.cluster.agent.node import config_for, own_containerd


async def restart(data_dir: Path) -> str:
    """Restart containerd as a new agent does. Returns the cgroup driver that it reports."""
    await Containerd(config_for(data_dir)).stop()
    containerd = Containerd(config_for(data_dir))
    await containerd.start()
    runtime = CriRuntime(containerd.endpoint)
    try:
        return (await runtime.info()).cgroup_driver
    finally:
        await runtime.close()


async def test_state_and_driver_survive_an_upgrade_but_not_a_reboot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory, systemd = tmp_path / "agent" / "containerd", tmp_path / "systemd"
    monkeypatch.setattr("knarr.agent.daemons.containerd.SYSTEMD_RUNNING", systemd)
    markers = [directory / name / "marker" for name in ("state", "runc")]
    async with own_containerd(tmp_path) as runtime:
        sandbox = await runtime.run_sandbox(SandboxSpec("p", "default", "uid", 0))
        for marker in markers:
            marker.touch()
        systemd.mkdir()
        (directory / "boot-id").unlink()  # earlier releases wrote none
        assert await restart(tmp_path) == "cgroupfs"
        assert (await runtime.sandbox(sandbox)).ready and all(marker.exists() for marker in markers)

        await runtime.stop_sandbox(sandbox)
        await asyncio.to_thread(Containerd(config_for(tmp_path)).kill_shims)
        (directory / "boot-id").write_text("an earlier boot")
        assert await restart(tmp_path) == "systemd"
        assert not (await runtime.sandbox(sandbox)).ready and not any(marker.exists() for marker in markers)
        assert await runtime.image("knarr.dev/busybox:1") is not None


async def test_the_nri_socket_of_the_machine_is_left_alone(tmp_path: Path) -> None:
    def listeners() -> int:
        return Path("/proc/net/unix").read_text().count("/nri.sock")

    before = listeners()
    async with own_containerd(tmp_path):
        assert listeners() == before


async def test_the_wait_for_a_missing_runtime_ends_with_the_cause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("knarr.agent.daemons.cri_wait.STALL_SECONDS", 0.05)
    with pytest.raises(AgentError, match=r"none\.sock does not respond: .*No such file"):
        await wait_for_cri(f"unix://{tmp_path}/none.sock")


async def test_the_shim_of_a_living_sandbox_is_never_stray(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.agent.daemons.stray_shims.STRAY_SECONDS", 0.0)
    async with own_containerd(tmp_path) as runtime:
        sandbox = await runtime.run_sandbox(SandboxSpec("p", "default", "uid", 0))
        shims = StrayShims(containerd := Containerd(config_for(tmp_path)))
        assert await shims._known_ids() == {sandbox}
        monkeypatch.setattr(shims, "_known_ids", AsyncMock(return_value=set()))
        await shims.sweep()
        assert [each for _, each in containerd.shims("k8s.io")] == [sandbox]
