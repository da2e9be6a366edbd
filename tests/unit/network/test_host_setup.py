"""Goal: the network adapts to its host, and reports what it cannot set up. Method: files in place of the host's."""

import asyncio
import os
from functools import partial
from pathlib import Path

import pytest
from knarr.agent.host import cni
from knarr.kits.tasks import TaskHealth, supervise
from knarr.network import reconcile
from knarr.network.dns import read_nameservers
from knarr.network.linux import kernel


async def test_a_missing_module_is_reported_until_it_loads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kernel, "SYSCTL_DIR", tmp_path)
    monkeypatch.setattr(reconcile, "RETRY_SECONDS_FIRST", 0.001)
    monkeypatch.setenv("PATH", str(tmp_path))
    forwarding, bridged = map(kernel.sysctl_path, kernel.SYSCTLS)
    for path in (forwarding, bridged):
        path.parent.mkdir(parents=True)
    forwarding.write_text("0")
    modprobe = tmp_path / "modprobe"
    modprobe.write_text(f"#!/bin/sh\n[ -e {tmp_path}/$1.ko ] || {{ echo not found >&2; exit 1; }}\necho 0 >{bridged}\n")
    modprobe.chmod(0o755)
    changes = asyncio.Semaphore(0)
    health = TaskHealth(changes.release)
    run = partial(reconcile.reconcile, partial(asyncio.to_thread, kernel.configure), "install it")
    async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
        task = tasks.create_task(supervise("kernel", run, health=health))
        await changes.acquire()
        assert health.failures["kernel"].reason == "`modprobe br_netfilter` failed: not found (hint: install it)"
        (tmp_path / "br_netfilter.ko").touch()
        await changes.acquire()
        assert (health.failures, forwarding.read_text(), bridged.read_text()) == ({}, "1", "1")
        task.cancel()


def test_upstream_servers_keep_their_zone_and_bad_lines_are_skipped(tmp_path: Path) -> None:
    path = tmp_path / "resolv.conf"
    servers = (b"fe80::1%lo", b"fe80::2%gone", b"router", b"\xff", b"192.0.2.1# office")
    path.write_bytes(b"#nameserver 192.0.2.9\n" + b"".join(b"nameserver %s\n" % each for each in servers))
    assert read_nameservers(path) == ["fe80::1%1", "192.0.2.1"]


@pytest.mark.parametrize("content", [b"", bytes(40), b'{"plugins": ['])
def test_a_damaged_cni_configuration_is_replaced(tmp_path: Path, content: bytes) -> None:
    (tmp_path / cni.OWN_FILE).write_bytes(content)
    assert cni.ranges(tmp_path) == ()
    os.utime(tmp_path / cni.OWN_FILE, (0, 0))
    cni.write(tmp_path, ("10.244.1.0/24",), "knarr0", tmp_path / "ipam")
    assert cni.ranges(tmp_path) == ("10.244.1.0/24",)


def test_addresses_are_released_only_after_a_reboot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    kept = {"ipam/knarr0/last_reserved_ip.0": "10.244.0.3", "results/knarr0-a-eth0": "{}", "results/other-c-eth0": ""}
    files = kept | {"ipam/knarr0/10.244.0.2": "a", "ipam/knarr0/10.244.0.3": "", "results/knarr0-b-eth0": ""}
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(content)
    for boot, expected in (("first", files), ("first", files), ("second", kept)):
        monkeypatch.setattr(cni, "boot_id", partial(str, boot))
        cni.recover_after_boot(tmp_path / "ipam", "knarr0", tmp_path / "results")
        assert {name for name in files if (tmp_path / name).exists()} == expected.keys()
