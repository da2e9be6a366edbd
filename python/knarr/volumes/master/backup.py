"""The task `backup`: backs up claims, checks their repositories, and applies the retention."""

import asyncio
import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Final

from knarr.client.protocol import Object
from knarr.cluster import identity
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.kits import restic
from knarr.kits.objects import is_ready, name_of
from knarr.kits.text.timestamps import format_micro_time, format_time, seconds_or_zero
from knarr.settings.parsing import NEVER
from knarr.volumes.conventions.backups import BackupResult
from knarr.volumes.disk import claim_metadata
from knarr.volumes.master import objects, retention
from knarr.volumes.master.agents import Agent, Channel, NodeUnreachable
from knarr.volumes.master.checkpoints import BackupCheckpoint
from knarr.volumes.master.context import Context
from knarr.volumes.master.masters import unreachable_backups
from knarr.volumes.master.repository import Repository, Snapshot
from knarr.volumes.master.results import RepositoryDamaged, record_result
from knarr.volumes.master.storage import TargetFull
from knarr.volumes.master.target import TURN_ON, Target, open_target
lazy from knarr.volumes.master.documents import Tag
lazy from knarr.volumes.node.jobs.messages import BackupOutcome, BackupRequest, BackupVolume

DESCRIPTIONS = {
    "unchanged": "nothing changed while it was read",
    "frozen": "its pods were frozen for {seconds:.1f} s",
    "hook": "after its hook",
    "live": "while its files changed",
}
LIVE_HINT = (
    "give the pod the annotation knarr.dev/backup-hook, or raise its knarr.dev/backup-freeze-limit;"
    " with the limit 0s, such backups are accepted"
)
CHECK_SECONDS: Final = 3000
"""A check and a prune walk through every snapshot, and cost far more than a small backup.

Scheduled backups do them at most this often, which means every time on an hourly schedule.
"""


async def back_up(context: Context) -> None:
    """Run the task. Claims that share a pod are backed up together. One group's failure does not stop the others."""
    claims = context.task.request.claims
    if unreachable := await unreachable_backups(context.client, context.config):
        raise unreachable
    if not context.config.volume_backup_dir:
        raise Refusal("backups of volumes are off", TURN_ON)
    _require_own_location(context.config)
    checkpoint = context.checkpoint_as(BackupCheckpoint)
    failures = checkpoint.failures
    for group in objects.group_by_pods(claims, set(), await objects.pods_near(context.client, claims)):
        if remaining := [claim for claim in group if claim not in checkpoint.done]:
            for claim, refusal in (await _GroupBackup(context, remaining).run()).items():
                failures[claim] = [f"{claim}: {refusal.message}", refusal.hint or "see `knarr status`"]
            checkpoint.done = [*checkpoint.done, *remaining]
            await context.save()
    if failures:
        raise Refusal(*("\n".join(lines) for lines in zip(*failures.values(), strict=True)))


def _require_own_location(config: Config) -> None:
    """Refuse to back up into the original cluster's location.

    A restored copy of a cluster may read the original's backups to test them, but must not write there.
    """
    is_inherited = "volume_backup_dir" in config.file_fields and config.volume_backup_schedule_cron == NEVER
    if is_inherited and identity.cluster_id(config).startswith(identity.COPY_PREFIX):
        message = f"this cluster is a restored copy, and {config.volume_backup_dir} may be its original's"
        raise Refusal(message, "give it a volume-backup-dir and a volume-backup-schedule-cron of its own")


class _GroupBackup:
    def __init__(self, context: Context, claims: list[str]) -> None:
        self._context = context
        self._claims = claims
        self._id = secrets.token_hex(4)
        self._began = 0.0
        self._volumes: dict[str, Object] = {}
        self._repositories: dict[str, Repository] = {}
        self._new_repositories: set[str] = set()
        self._results: dict[str, BackupResult] = {}
        self._failures: dict[str, Refusal] = {}

    async def run(self) -> dict[str, Refusal]:
        """Record the outcome on each volume, and return the failures by claim."""
        try:
            await self._back_up()
        except NodeUnreachable as error:
            if not self._context.is_last_attempt:
                raise
            self._failures = dict.fromkeys(self._claims, Refusal(str(error), "see `knarr status` on that node"))
        except restic.ResticError as error:
            self._failures = dict.fromkeys(self._claims, Refusal(str(error), error.hint))
        except Refusal as refusal:
            self._failures = dict.fromkeys(self._claims, refusal) | self._failures
        for claim in self._volumes:
            await self._record(claim)
        return self._failures

    async def _back_up(self) -> None:
        context = self._context
        for claim in self._claims:
            try:
                self._volumes[claim] = await objects.require_volume(context.client, claim)
            except Refusal as refusal:
                self._failures[claim] = refusal
        if not self._volumes:
            return
        target = await asyncio.to_thread(open_target, context.config, True)
        assert target is not None
        await restic.require_version(context.config.node_name)
        agent = await self._agent()
        for claim in self._volumes:
            try:
                self._repositories[claim] = await self._open_repository(target, claim)
            except Refusal as refusal:
                self._failures[claim] = refusal
        if not self._repositories:
            return
        self._began = time.time()
        try:
            outcome, snapshots = await self._run_job(agent, target)
        except TargetFull:
            for repository in self._repositories.values():
                with suppress(Refusal):  # Free this attempt's data, so that backups of smaller volumes still fit.
                    await repository.prune()
            raise
        as_of = format_micro_time(outcome["as_of"]) if "as_of" in outcome else ""
        frozen = f"{outcome['frozen_seconds']:.1f}" if outcome["frozen_seconds"] else ""
        began = format_time(self._began)
        made = BackupResult(began, "", outcome["consistency"], target.id, as_of=as_of, frozen=frozen)
        is_scheduled = context.task.request.is_scheduled
        is_check_due = not (is_scheduled and self._was_checked_recently(target))
        for claim, snapshot in snapshots.items():
            checked = began if is_check_due and is_scheduled else BackupResult.of(self._volumes[claim]).checked
            if not is_check_due or await self._passes_check(claim):
                await self._report(claim, replace(made, id=snapshot[:8], checked=checked), outcome)
        if is_check_due:
            old = self._results.keys() - self._new_repositories
            await self._apply_retention(target, {claim: snapshots[claim] for claim in sorted(old)})

    def _was_checked_recently(self, target: Target) -> bool:
        """Whether the repositories were checked recently.

        The answer is for the whole group, because old backups expire after each check. Backups that were made together
        must expire together, so their repositories must be checked together.
        """
        results = (BackupResult.of(self._volumes[claim]) for claim in self._repositories)
        return all(
            0 <= self._began - seconds_or_zero(each.checked) < CHECK_SECONDS
            and each.target == target.id
            and not each.error
            for each in results
        )

    async def _agent(self) -> Agent:
        claim, volume = next(iter(self._volumes.items()))
        node = await objects.node_of(self._context.client, volume)
        if node is None or not is_ready(node):
            raise objects.lost_node_error(volume, node, claim)
        return Agent(self._context.config, node)

    async def _open_repository(self, target: Target, claim: str) -> Repository:
        self._context.show(f"{claim}: opening its repository")
        repository = Repository(self._context.config, target, claim)
        if await repository.exists():
            await repository.remove_stale_locks()
        else:
            earlier = BackupResult.of(self._volumes[claim])
            is_same_place = await asyncio.to_thread(target.has_held, earlier.target)
            if earlier.id and is_same_place:
                gone = f"are gone from {repository.location}"
                self._context.say(f"warning: the earlier backups of {claim} {gone}")
                await self._context.record_event(claim, "Warning", "BackupsGone", f"The earlier backups {gone}")
            await repository.create()
            self._new_repositories.add(claim)
        return repository

    async def _run_job(self, agent: Agent, target: Target) -> tuple[BackupOutcome, dict[str, str]]:
        """Run the backup job on the agent. Returns the job's result, and the id of each claim's stored snapshot."""
        token = secrets.token_hex(16)
        shown = ", ".join(self._repositories)
        names = {name_of(self._volumes[claim]): claim for claim in self._repositories}
        servers = {name: self._repositories[claim].server("append", token) for name, claim in names.items()}

        async def serve(name: str, channel: Channel) -> None:
            try:
                await servers[name].serve(channel)
            except RepositoryDamaged as damage:
                raise self._repositories[names[name]].damage_error(damage.message) from None

        volumes: list[BackupVolume] = [
            {"name": name, "claim": claim, "tags": await self._tags(claim)} for name, claim in names.items()
        ]
        request: BackupRequest = {"volumes": volumes, "token": token, "password": target.password}
        try:
            outcome = await agent.back_up(request, lambda text: self._context.show(f"{shown}: {text}"), serve)
            stored = {name: await asyncio.to_thread(servers[name].commit, outcome["snapshots"][name]) for name in names}
        except Refusal as refusal:
            if not refusal.hint:  # restic has failed on the node. The master may be able to say why.
                for repository in self._repositories.values():
                    await repository.check()
            raise
        finally:
            for server in servers.values():
                await asyncio.to_thread(server.remove_locks)
        return outcome, {names[name]: snapshot for name, snapshot in stored.items()}

    async def _tags(self, claim: str) -> list[str]:
        """The tags that a new cluster needs to create the claim again, and to find its group.

        Lists are joined with "+", because restic would split a tag at a comma.
        """
        spec = self._volumes[claim]["spec"]
        tags: dict[Tag, str] = {
            "cluster": identity.cluster_id(self._context.config),
            "size": spec["capacity"]["storage"],
            "storage_class": spec.get("storageClassName", ""),
            "access_modes": "+".join(spec["accessModes"]),
            "policy": spec.get("persistentVolumeReclaimPolicy", ""),
            "group": self._id,
            "claims": "+".join(self._repositories),
            "moment": str(int(self._began)),
        }
        if (stored := await objects.find_claim(self._context.client, claim)) is not None:
            tags["metadata"] = claim_metadata.encode(stored)
        return [f"{name}={value}" for name, value in tags.items()]

    async def _passes_check(self, claim: str) -> bool:
        if claim not in self._new_repositories:
            self._context.show(f"{claim}: checking its repository")
            try:
                # Read all data if damage was found earlier, because a new backup may share the damaged data.
                await self._repositories[claim].check(all_data=BackupResult.of(self._volumes[claim]).is_damaged)
            except Refusal as refusal:
                self._failures[claim] = refusal
                return False
        return True

    async def _report(self, claim: str, result: BackupResult, outcome: BackupOutcome) -> None:
        context = self._context
        repository = self._repositories[claim]
        self._results[claim] = result
        how = DESCRIPTIONS[result.consistency].format(seconds=outcome["frozen_seconds"])
        context.say(f"{claim}: backup {result.id} made in {repository.location} ({result.consistency}: {how})")
        await context.record_event(claim, "Normal", "BackupMade", f"Made the backup {result.id}: {how}")
        if outcome["problem"]:
            message = f"the backup {result.id} may not be consistent, because {outcome['problem']}"
            self._failures[claim] = Refusal(message, LIVE_HINT)

    async def _apply_retention(self, target: Target, newest: dict[str, str]) -> None:
        """Delete the backups that the retention does not keep.

        newest: the new snapshots of the claims whose repositories have passed their check.
        """
        config = self._context.config
        snapshots: dict[str, list[Snapshot]] = {}
        for claim in newest:
            with self._reporting_retention(claim):
                if len(await self._repositories[claim].snapshot_ids()) > config.volume_backup_retention:
                    snapshots[claim] = await self._repositories[claim].snapshots()
        partners = {claim for own in snapshots.values() for each in own for claim in each.claims}
        for claim in sorted(partners - snapshots.keys()):
            with suppress(Refusal):  # If this claim is unreadable, no group backup that includes it expires.
                repository = Repository(config, target, claim)
                snapshots[claim] = await repository.snapshots() if await repository.exists() else []
        periods = retention.periods_of(config.volume_backup_schedule_cron)
        chosen = retention.select_expired_groups(snapshots, newest, config.volume_backup_retention, periods)
        for claim, expired in chosen.items():
            if expired:
                self._context.show(f"{claim}: deleting old backups")
                with self._reporting_retention(claim):
                    await self._repositories[claim].forget(expired)

    @contextmanager
    def _reporting_retention(self, claim: str) -> Iterator[None]:
        try:
            yield
        except Refusal as refusal:
            message = f"old backups were not deleted: {refusal.message}"
            # Another restic process holds the lock. The lock of a killed process lasts for half an hour.
            if "already locked" in refusal.message:
                self._context.say(f"{claim}: old backups are deleted next time, because its repository is locked")
            else:
                kind = RepositoryDamaged if isinstance(refusal, RepositoryDamaged) else Refusal
                self._failures.setdefault(claim, kind(message, refusal.hint))

    async def _record(self, claim: str) -> None:
        volume = self._volumes[claim]
        result = self._results.get(claim) or BackupResult.of(volume)
        if (failure := self._failures.get(claim)) is not None:
            text = f"{failure.message}; to fix: {failure.hint}" if failure.hint else failure.message
            await self._context.record_event(claim, "Warning", "BackupFailed", text)
        await record_result(self._context.client, name_of(volume), result, failure)
