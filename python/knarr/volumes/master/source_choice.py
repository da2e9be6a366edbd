"""Chooses the source of a restore, and tells the user which sources were skipped."""

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from knarr.client.kubeconfig import did_you_mean
from knarr.client.protocol import Object
from knarr.cluster import identity
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import annotations_of, name_of
from knarr.kits.restic import ResticError
from knarr.kits.text.timestamps import format_time, seconds_or_zero
from knarr.volumes.conventions.backups import BackupResult
from knarr.volumes.master import copies, objects, sources
from knarr.volumes.master.context import Context
from knarr.volumes.master.inventory import Inventory
from knarr.volumes.master.masters import unreachable_backups
from knarr.volumes.master.questions import Question
from knarr.volumes.master.sources import UNSPECIFIC, Backups, Source

LAST_RESTORE: Final = "knarr.dev/last-restore"  # an annotation of a PersistentVolume
NAMED_SOURCES_MAX: Final = 3


class LastRestore(NamedTuple):
    """The restore that gave a volume its data."""

    time: float = 0.0
    source: str = ""  # the source's id
    wanted: str = ""  # the option `from`

    @classmethod
    def of(cls, volume: Object | None) -> LastRestore:
        with suppress(KeyError, ValueError, TypeError):
            saved = json.loads(annotations_of(volume or {"metadata": {}})[LAST_RESTORE])
            return cls(float(saved["time"]), str(saved["source"]), str(saved["wanted"]))
        return cls()

    def text(self) -> str:
        return json.dumps(self._asdict())


class SourceChoice:
    """Chooses the source of a restore.

    The methods raise Refusal and ResticError. `warnings` are for the user if the restore goes ahead.
    """

    def __init__(self, context: Context, inventory: Inventory) -> None:
        self._context = context
        self._inventory = inventory
        self._claim = context.options["of"]
        self._wanted = context.options["from"]
        self._volume = next((each for each in inventory.volumes if objects.claim_of(each) == self._claim), None)
        self.backups = Backups()
        self.warnings: list[str] = []

    @property
    def _has_present_data(self) -> bool:
        directory = self._inventory.claimed.get(name_of(self._volume)) if self._volume else None
        return directory is not None and directory["is_present"]

    async def choose(self) -> Source:
        available = sources.find_local(self._inventory)
        await self._read_backups(available)
        available += self.backups.readable
        present_backup = BackupResult.of(self._volume).id if self._volume else ""
        cluster = identity.cluster_id(self._context.config)
        source = sources.choose(self._claim, self._wanted, available, cluster, present_backup)
        if source is not None and not self._wanted and not self._has_present_data:
            source = sources.newer_moved_copy(source, available, LastRestore.of(self._volume).time) or source
        await self._check_lost_backups(source)
        if source is None:
            raise self._nothing_found(available)
        if self._silent_nodes and not self._wanted:
            self._check_silent_nodes(source)
        if self._wanted in UNSPECIFIC and (unknown := [each for each in available if not each.claim]):
            shown = "; ".join(map(str, unknown[:NAMED_SOURCES_MAX]))
            self.warnings.append(f"data of an unknown claim may be newer (see `knarr volume list`): {shown}")
        self.name_newer(source, available)
        return source

    def name_newer(self, source: Source, available: Sequence[Source]) -> None:
        if self._wanted in UNSPECIFIC and (newer := sources.newer_than(source, available)):
            shown = "; ".join(map(str, newer[:NAMED_SOURCES_MAX]))
            self.warnings.append(f"{source.claim} also has data that may be newer, which --from ID takes: {shown}")

    def require_no_repetition(self, source: Source) -> None:
        """Raises Question if this repeats the last restore, as when a command is retried after a lost connection."""
        last = LastRestore.of(self._volume)
        is_same_command = self._wanted == last.wanted and source.time <= last.time
        is_repeated = last.time and (source.id == last.source or is_same_command)
        if is_repeated and self._has_present_data and not self._context.options.get("again"):
            message = (
                f"{self._claim} was already restored at {format_time(last.time)}. Another restore, from {source},"
                " puts all that was written since into the bin"
            )
            raise Question(message, "if you want that, add --again", {"options": {"again": True}})

    @property
    def _silent_nodes(self) -> str:
        return "; ".join(f"node {name} was not asked, because {why}" for name, why in self._inventory.silent.items())

    def _check_silent_nodes(self, source: Source) -> None:
        """Refuse to choose while a bin cannot be read.

        If the claim's own node is lost, its newest data is known to be there, so no bin matters.
        """
        message = f"a bin may have newer data: {self._silent_nodes}"
        if self._volume is None or name_of(self._volume) in self._inventory.claimed:
            hint = f"wait for that node. To take that data, although it may be older, use --from {source.short_id}"
            raise Refusal(f"{message}. The newest that can be read is {source}", hint)
        self.warnings.append(message)

    async def _read_backups(self, local_sources: Sequence[Source]) -> None:
        context = self._context
        wanted = self._wanted
        is_on_node = wanted == "bin" or any(each.id == wanted.partition("@")[0] for each in local_sources)
        unreachable = await unreachable_backups(context.client, context.config)
        if wanted == "backup" or ((context.config.volume_backup_dir or unreachable) and not is_on_node):
            try:
                if unreachable:
                    raise unreachable
                self.backups = await sources.backups_of(context.config, self._claim)
            except (Refusal, ResticError) as error:
                if wanted or not any(each.claim == self._claim and each.note == "deleted" for each in local_sources):
                    raise
                message = f"the backups cannot be read: {error}"
                if self._has_present_data:  # The claim was created again, so its backups may be newer than the bin.
                    raise Refusal(message, "repair that, or take the deleted claim's data with --from bin") from None
                self.warnings.append(message)

    async def _check_lost_backups(self, source: Source | None) -> None:
        """Refuse to take an older backup in place of one that is damaged or gone.

        The time of a damaged backup is unknown, so it may be the newest.
        """
        recorded = BackupResult.of(self._volume) if self._volume else BackupResult()
        damage = self.backups.damage
        if damage is not None:
            await copies.record_damage(self._context, self._claim, damage)
        if source is None:
            if damage is not None:
                raise damage
            return
        if self._wanted not in UNSPECIFIC:
            return
        problem = damage.message if damage else ""
        is_listed = any(each.short_id == recorded.id for each in self.backups.readable)
        if not is_listed and seconds_or_zero(recorded.time) >= int(source.time) and source.kind == "backup":
            problem = problem or f"the newest backup of {self._claim}, {recorded.id} of {recorded.time}, is gone"
        if problem and source.kind == "backup" and source.short_id != recorded.id:
            message = f"{problem}. The newest that can be read is {source}"
            raise Refusal(message, f"to take that, although it may lack later writes, use --from {source.short_id}")
        if problem:
            self.warnings.append(problem)

    def _nothing_found(self, available: Sequence[Source]) -> Refusal:
        claim, wanted = self._claim, self._wanted
        what = {"": "in the bin and no backup", "bin": "in the bin", "backup": "in the backups"}.get(wanted)
        message = f"{claim} has no data {what}" if what else f"{claim} has no backup, bin entry or directory {wanted}"
        hint = "`knarr volume list` shows the bin, and `knarr volume list --backups` the backups"
        others = [each for each in available if (each.claim, each.kind) == (claim, "bin")]
        if wanted in ("", "bin") and others:
            message, hint = f"{claim} has only {'; '.join(map(str, others))}", "take that with --from ID"
        elif not self._context.config.volume_backup_dir:
            hint = "`knarr volume list` shows the bin. To use backups, set volume-backup-dir on a master and restart it"
        known = {each.claim for each in available} | set(map(objects.claim_of, self._inventory.volumes))
        if claim not in known:
            namesakes = [each for each in known if each.partition("/")[2] == claim.partition("/")[2]]
            message += f"; did you mean {min(namesakes)!r}?" if namesakes else did_you_mean(claim, sorted(known))
        return Refusal(f"{message} ({self._silent_nodes})" if self._silent_nodes else message, hint)
