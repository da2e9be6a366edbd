"""Builds a copy of a volume in the bin of the destination node, either from a backup or from another node."""

import asyncio
import secrets
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from knarr.cluster.refusal import Refusal
from knarr.kits.objects import name_of
from knarr.volumes.conventions.backups import BackupResult
from knarr.volumes.conventions.bin_space import Amount
from knarr.volumes.master import objects
from knarr.volumes.master.agents import Agent, Channel, NodeUnreachable, join_channels
from knarr.volumes.master.context import Context
from knarr.volumes.master.repository import Repository
from knarr.volumes.master.results import RepositoryDamaged, record_result
from knarr.volumes.master.sources import Source
from knarr.volumes.master.target import open_target
lazy from knarr.volumes.node.jobs import messages

RENEWAL_SECONDS: Final = 15.0
SENDER_SECONDS_MAX: Final = 5.0  # How long a failed copy waits to learn whether the sender caused the failure.


async def measure(context: Context, source: Source, node: str) -> Amount:
    """The peak disk space and file count that copying `source` needs on a node. Raises Refusal, NodeUnreachable."""
    if source.kind != "backup":
        measured = await (await context.agent(source.node)).prepare({"source": source.id})
        return Amount(measured["used"], measured.get("files", 0))
    if source.length > source.used:
        with suppress(Refusal):  # restic is missing, which `fetch` reports later.
            if not (await (await context.agent(node)).sparse())["keeps_holes"]:
                return Amount(source.length, source.files)
    return Amount(source.used, source.files)


async def require_restic(context: Context, node: str) -> None:
    """Raises Refusal if a node cannot fetch backups. Also raises NodeUnreachable."""
    await (await context.agent(node)).sparse()


async def fetch_backup(context: Context, receiver: Agent, source: Source, claim: str, entry: str) -> str:
    """Fetch a backup into `entry` of the receiver's bin. Returns the target's id. Raises Refusal, NodeUnreachable."""
    target = await asyncio.to_thread(open_target, context.config, False)
    if target is None:
        raise Refusal(f"{context.config.volume_backup_dir} has no backups", "check volume-backup-dir")
    repository = Repository(context.config, target, source.claim)
    token = secrets.token_hex(16)
    server = repository.server("read", token)
    request: messages.FetchRequest = {
        "entry": entry,
        "scratch": context.entry_id("scratch"),
        "claim": claim,
        "used": source.used,
        "snapshot": source.id,
        "token": token,
        "password": target.password,
        "length": source.length,
        "is_room_checked": context.checkpoint.reservation is not None,
    }
    try:
        await receiver.fetch(request, context.show, lambda _, channel: server.serve(channel))
    except Refusal as refusal:
        if refusal.hint:
            raise
        # restic cannot say whether the repository or the node's disk is the cause, so check the repository.
        damage = repository.damage_error(refusal.message) if isinstance(refusal, RepositoryDamaged) else None
        if damage is None:
            context.show("checking the repository")
            try:
                await repository.check(all_data=True)
            except RepositoryDamaged as error:
                damage = error
            else:
                raise Refusal(refusal.message, "nothing was changed; check that node's disk, or use --node") from None
        await record_damage(context, source.claim, damage)
        hint = f"nothing was changed. Try another backup with --from ID: `knarr volume list --backups {source.claim}`"
        raise Refusal(damage.message, hint) from None
    return target.id


async def record_damage(context: Context, claim: str, damage: Refusal) -> None:
    with suppress(Refusal):  # The claim is gone, or has another kind of volume.
        volume = await objects.require_volume(context.client, claim)
        await record_result(context.client, name_of(volume), BackupResult.of(volume), damage)


@dataclass(frozen=True, slots=True)
class Transfer:
    """Copies `source`, which is a volume or an entry of the bin, into the entry `entry` of the receiver's bin."""

    context: Context
    sender: Agent
    receiver: Agent
    source: str
    claim: str
    entry: str

    async def measure(self) -> messages.Measurement:
        self.context.show(f"{self.claim}: measuring")
        return await self.sender.prepare({"source": self.source})

    async def copy(self, measured: messages.Measurement, is_changing: bool) -> None:
        """Make or update the copy. Raises Refusal, NodeUnreachable."""
        await self._run_rsync({"used": measured["used"], "since": measured["since"], "final": not is_changing}, {}, ())

    async def catch_up(self, since: int, held: Sequence[str]) -> None:
        """Copy what has changed since the measurement for `copy`, now that no pod uses the source."""
        self.context.show(f"{self.claim}: copying the last changes")
        backdated = await self.sender.find_backdated({"source": self.source, "since": since, "held": list(held)})
        await self._run_rsync({"used": 0, "final": True}, backdated, held)

    async def _run_rsync(
        self, arguments: messages.CopyPass, backdated: messages.BackdatedTimes, held: Sequence[str]
    ) -> None:
        token = secrets.token_hex(16)
        senders: list[asyncio.Task[None]] = []

        async def connect_sender(_key: str, receiving: Channel) -> None:
            request: messages.SendRequest = {"source": self.source, "token": token, "held": list(held)}
            join = partial(_join, receiving)
            senders.append(asyncio.ensure_future(self.sender.send(request, join)))
            await asyncio.shield(senders[-1])

        def show(progress: str) -> None:
            self.context.show(f"{self.claim}: {progress}")

        request: messages.ReceiveRequest = {
            "entry": self.entry,
            "claim": self.claim,
            "token": token,
            "is_room_checked": self.context.checkpoint.reservation is not None,
            **arguments,
            **backdated,
        }
        try:
            await self.receiver.receive(request, show, connect_sender)
        except Refusal:
            if senders:  # Prefer the sender's error, because rsync would report only a lost connection.
                for ended in (await asyncio.wait(senders, timeout=SENDER_SECONDS_MAX))[0]:
                    ended.result()
            raise
        finally:
            for sender in senders:
                sender.cancel()
            await asyncio.gather(*senders, return_exceptions=True)


async def _join(receiving: Channel, _key: str, sending: Channel) -> None:
    await join_channels(receiving, sending)


@asynccontextmanager
async def keeping(agent: Agent, entries: Sequence[str]) -> AsyncIterator[None]:
    """Keep these entries in a node's bin, even if they expire or the disk runs low."""

    async def renew() -> None:
        while True:
            for entry in entries:
                with suppress(NodeUnreachable, Refusal):  # The task's next step reports the failure.
                    await agent.hold({"volume": entry, "claim": "", "purpose": "restored"})
            await asyncio.sleep(RENEWAL_SECONDS)

    renewal = asyncio.create_task(renew())
    try:
        yield
    finally:
        renewal.cancel()
        await asyncio.wait([renewal])
        for entry in entries:
            with suppress(NodeUnreachable, Refusal, TimeoutError):  # If the release fails, the hold expires anyway.
                async with asyncio.timeout(SENDER_SECONDS_MAX):
                    await agent.release({"volume": entry, "claim": ""})
