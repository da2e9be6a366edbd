"""The restic repository of one claim, as the master uses it: create it, list, check and thin out its snapshots."""

import asyncio
import json
import re
import secrets
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.kits.restic import Restic, ResticError
from knarr.kits.system.paths import short_id
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.volumes.master.agents import BUFFER_BYTES, Channel
from knarr.volumes.master.password import PASSWORD_FLAG
from knarr.volumes.master.rest_server import Access, RestServer
from knarr.volumes.master.results import RepositoryDamaged
from knarr.volumes.master.target import Target

if TYPE_CHECKING:
    from knarr.volumes.master.documents import Tag

CHECKED_DATA: Final = "2%"  # Each check also reads this much of the data, chosen at random.
_ID: Final = re.compile("[0-9a-f]{64}")
# Validates the claim names in snapshot tags. The tags come from a node, and the names are used as directory paths.
_CLAIM: Final = re.compile("[-a-z0-9]+/[a-z0-9][-a-z0-9.]*")


class ResticFailed(Refusal):
    """restic has reported an error that knarr does not know."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    id: str
    time: float
    node: str
    tags: Mapping[Tag, str]

    @classmethod
    def parse(cls, listed: Mapping[str, Any]) -> Snapshot:
        tags = {name: value for name, _, value in (tag.partition("=") for tag in listed.get("tags") or ())}
        return cls(listed["id"], seconds_or_zero(listed["time"]), listed.get("hostname", ""), tags)

    def number(self, tag: Tag) -> int:
        return int(text) if (text := self.tags.get(tag, "")).isdecimal() else 0

    @property
    def moment(self) -> float:
        """When the group's backup began, by the master's clock. Release 0.5 records only the node's time."""
        return self.number("moment") or self.time

    @property
    def claims(self) -> set[str]:
        """The claims that were backed up together."""
        return set(filter(_CLAIM.fullmatch, self.tags.get("claims", "").split("+")))


class Repository:
    """The restic repository of one claim. The methods raise Refusal."""

    def __init__(self, config: Config, target: Target, claim: str) -> None:
        self._config, self._target, self.claim = config, target, claim
        self.location = f"{target.location.rstrip('/')}/{claim}"

    def server(self, access: Access, token: str) -> RestServer:
        return RestServer(self._target.storage, self.claim, access, token)

    async def exists(self) -> bool:
        try:
            await asyncio.to_thread(self._target.storage.size, f"{self.claim}/config")
        except FileNotFoundError:
            if await asyncio.to_thread(self._target.storage.sizes, f"{self.claim}/snapshots"):
                raise self.damage_error("its file config is missing") from None
            return False
        return True

    async def create(self) -> None:
        """Create the repository, after checking that the password opens the target's other repositories."""
        for claim in await asyncio.to_thread(self._target.claims):
            with suppress(RepositoryDamaged):
                if claim != self.claim and await (other := Repository(self._config, self._target, claim)).exists():
                    await other.snapshots()
                    break
        # Remove the keys that a killed attempt has left.
        for key in await asyncio.to_thread(self._target.storage.sizes, f"{self.claim}/keys"):
            if not await asyncio.to_thread(self._target.storage.sizes, f"{self.claim}/data"):
                await asyncio.to_thread(self._target.storage.remove, f"{self.claim}/keys/{key}")
        await self._restic("init", "--repository-version=2")

    async def snapshots(self) -> list[Snapshot]:
        """The snapshots, oldest first."""
        try:
            listed = json.loads(await self._restic("snapshots", "--json", "--no-lock"))
        except ResticFailed as failure:
            raise self.damage_error(failure.message) from None
        return sorted(map(Snapshot.parse, listed or ()), key=lambda snapshot: snapshot.time)

    async def snapshot_ids(self) -> set[str]:
        """The ids of all snapshots. Unlike `snapshots`, this includes the snapshots that restic cannot read."""
        names = await asyncio.to_thread(self._target.storage.sizes, f"{self.claim}/snapshots")
        return set(filter(_ID.fullmatch, names))

    async def remove_stale_locks(self) -> None:
        if await asyncio.to_thread(self._target.storage.sizes, f"{self.claim}/locks"):
            await self._restic("unlock")

    async def check(self, all_data: bool = False) -> None:
        """Check that every snapshot has all of its data. The check takes no lock, so a stale lock cannot block it."""
        amount = "--read-data" if all_data else f"--read-data-subset={CHECKED_DATA}"
        try:
            await self._restic("check", "--no-lock", "--no-cache", "--quiet", amount)
        except ResticFailed as failure:
            raise self.damage_error(failure.message) from None

    async def forget(self, snapshots: Iterable[Snapshot]) -> None:
        await self._restic("forget", "--prune", "--quiet", *(snapshot.id for snapshot in snapshots))

    async def prune(self) -> None:
        await self._restic("prune", "--quiet")

    def damage_error(self, why: str) -> RepositoryDamaged:
        hint = (
            f"keep it, because some backups may still restore (`knarr volume list --backups {self.claim}`). Rename it,"
            " and the next backup starts a new one"
        )
        return RepositoryDamaged(f"the repository {self.location} is damaged: {why}", hint)

    async def _restic(self, *arguments: str) -> str:
        token = secrets.token_hex(16)
        server = self.server("all", token)
        failure: asyncio.Future[str] = asyncio.get_running_loop().create_future()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            try:
                await server.serve(Channel(reader, writer))
            except Refusal as refusal:
                if not failure.done():
                    failure.set_exception(refusal)
            finally:
                writer.close()

        async with await asyncio.start_server(serve, "127.0.0.1", 0, limit=BUFFER_BYTES) as listener:
            port = listener.sockets[0].getsockname()[1]
            cache = self._config.paths.volume_backup_cache / short_id(self.claim)
            program = Restic(port, token, self._target.password, cache)
            running = asyncio.ensure_future(program.output(*arguments, "--cleanup-cache"))
            try:
                await asyncio.wait((running, failure), return_when=asyncio.FIRST_COMPLETED)
                return (failure if failure.done() else running).result()
            except RepositoryDamaged as damage:
                raise self.damage_error(damage.message) from None
            except ResticError as error:
                raise self._explain(str(error)) from None
            finally:
                running.cancel()
                await asyncio.gather(running, return_exceptions=True)
                listener.abort_clients()  # Otherwise the block would not end while a request waits for a hung disk.
                await asyncio.to_thread(server.remove_locks)

    def _explain(self, message: str) -> Refusal:
        if "wrong password" in message:
            hint = f"name the file with the password that these backups were made with, by {PASSWORD_FLAG}"
            return Refusal(f"the password in {self._target.password_source} is wrong for {self.location}", hint)
        if "killed by signal" in message:
            return Refusal(message, f"check the memory of {self._config.node_name}")
        return ResticFailed(message, f"try it with restic itself, on {self.location}")
