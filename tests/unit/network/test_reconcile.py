"""Goal: changes that come together cost one round. Method: a step that counts, and pauses that pass at once."""

import asyncio
import errno
import os
import time

import pytest
from knarr.kits.tasks import Latch
from knarr.network import reconcile
from knarr.network.linux import links
from knarr.network.nft import NftError

from tests.support.jumping_clock import on_jumping_clock, settled


async def test_changes_during_the_pause_cause_no_further_round(monkeypatch: pytest.MonkeyPatch) -> None:
    changed, rounds, pauses, sleep = Latch(), [], [], asyncio.sleep

    async def pause(seconds: float) -> None:
        pauses.append(seconds)
        changed.set()
        await sleep(0)

    async def step() -> None:
        rounds.append(len(pauses))

    monkeypatch.setattr(asyncio, "sleep", pause)
    monkeypatch.setattr(reconcile, "BUSY_SECONDS", 3600)
    monkeypatch.setattr(reconcile, "CHECK_SECONDS", 3600)
    changed.set()
    running = asyncio.create_task(reconcile.reconcile(step, "", changed, busy_gather_seconds=7))
    for _ in range(20):
        await sleep(0)
    running.cancel()
    assert (rounds, pauses) == ([0, 1], [2 * reconcile.GATHER_SECONDS])


@on_jumping_clock
async def test_batches_grow_only_while_changes_keep_coming() -> None:
    changed, rounds = Latch(), []

    async def step() -> None:
        rounds.append(time.monotonic())

    async with settled(reconcile.reconcile(step, "", changed, busy_gather_seconds=0.25)):
        for _ in range(300):
            changed.set()
            await asyncio.sleep(0.007)
        assert 0.25 <= rounds[-1] - rounds[-2] < 0.26
        await asyncio.sleep(1)
        changed.set()
        before = time.monotonic()
        await asyncio.sleep(2 * reconcile.GATHER_SECONDS)
        assert rounds[-1] > before


@pytest.mark.parametrize(
    ("error", "hint"),
    [
        (errno.ENOENT, "install it"),
        (errno.EMFILE, "LimitNOFILE"),
        (errno.ENFILE, "fs.file-max"),
        (errno.ENOMEM, "free some memory"),
        (errno.EAGAIN, "TasksMax"),
        (errno.EACCES, "may execute it"),
        (errno.ENOEXEC, "is intact"),
        (NftError(f"cannot reach the kernel's netfilter: {os.strerror(errno.EMFILE)}"), "LimitNOFILE"),
        (PermissionError(errno.EACCES, "a sysctl"), "install it"),
    ],
)
@on_jumping_clock
async def test_the_hint_fits_the_reason_why_a_program_cannot_start(monkeypatch, error, hint) -> None:
    """A number is the errno of the program's start. Any other error is the step's own."""
    reported = []

    def start(*_, **__):
        raise OSError(error, os.strerror(error))

    async def step() -> None:
        if not isinstance(error, int):
            raise error
        links.run("iptables")

    monkeypatch.setattr(links.subprocess, "run", start)
    monkeypatch.setattr(reconcile, "report_failure", reported.append)
    async with settled(reconcile.reconcile(step, "install it")):
        await asyncio.sleep(reconcile.CHECK_SECONDS)
    assert hint in reported[-1].partition("(hint: ")[2]
