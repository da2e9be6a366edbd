"""`knarr host remove --restore`: removes a lost host, and restores its claims on other nodes.

    is the host silent? can the backups be read? is there room? --> say what is lost, and ask
    --> take over the backups --> remove the host --> delete its pods --> a restore for each claim --> wait for the pods

Nothing changes before the user confirms. Each later step can be repeated, and the remaining work is read from the
volumes. So running the same command again continues after any interruption.
"""

import asyncio
import math
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from knarr.client.errors import ApiError, NotFound
from knarr.client.http import HttpClient
from knarr.client.protocol import Object
from knarr.client.resources import NODES, PERSISTENT_VOLUMES
from knarr.cluster.api.admin_client import admin_connection, require_master
from knarr.cluster.config import Config
from knarr.cluster.hosts import backup_takeover, lost_host, membership
from knarr.cluster.hosts.lost_host import LostHost, SilenceCheck
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say
from knarr.kits.deadline import Deadline
from knarr.kits.objects import controller_of, has_ended, is_ready, is_terminating, namespaced_name
from knarr.kits.polling import Polls
from knarr.kits.restic import ResticError
from knarr.kits.text.human_time import duration
from knarr.kits.text.timestamps import format_micro_time, format_time
from knarr.kits.text.wording import format_names
from knarr.volumes.commands import actions, follow
from knarr.volumes.conventions.backups import is_local_path
from knarr.volumes.conventions.directories import left_behind
from knarr.volumes.conventions.tasks import READING_OPERATIONS
from knarr.volumes.master import binding, masters, objects, pods, stranded_backups, tasks
from knarr.volumes.master.stranded_restores import PARALLEL_CLAIMS, ClaimRestore, RestoreChooser, StrandedRestores
lazy from knarr.volumes.master.documents import Options

PODS_SECONDS_MAX: Final = 180.0  # give up if no further pod becomes ready for this long
REMINDER_SECONDS: Final = 20.0
POLL_SECONDS: Final = 0.25
_AGAIN: Final = "run the same command again, which continues"


@dataclass(frozen=True, slots=True)
class Removal:
    """What the user has asked for. backup_settings: the flags for backups that were given, by field."""

    name: str
    to: str = ""
    skipped: Sequence[str] = ()
    force: bool = False
    backup_settings: Mapping[str, Any] = field(default_factory=dict)


def remove_and_restore(config: Config, removal: Removal, say: Say, confirm: Callable[[str], None]) -> None:
    """Remove a lost host, and restore its claims.

    confirm(question): raises if the user declines. Raises Refusal, OSError.
    """

    async def run() -> None:
        async with HttpClient(admin_connection(config), user_agent="knarr-volume") as client:
            await HostRestore(client, config, removal, say, confirm).run()

    require_master(config)
    try:
        asyncio.run(run())
    except KeyboardInterrupt:
        raise Refusal("interrupted, so claims may not be restored yet", _AGAIN) from None
    except ResticError as error:
        raise Refusal(str(error), error.hint) from None
    except ApiError as error:
        raise Refusal(error.message, f"see `knarr status`; then {_AGAIN}") from None


def describe_loss(restore: ClaimRestore, host: LostHost) -> str:
    start, is_exact = stranded_backups.as_of(restore.volume, restore.backup)
    shown = f"{format_micro_time(start)[:-4]}Z" if is_exact else f"about {format_time(start)}"
    period = f"after {shown}"
    if host.dead_by > start:
        end = math.ceil(host.dead_by)
        period = f"from {shown} to {format_time(end)} ({duration(math.ceil(end - start))})"
    source = f"backup {restore.backup.short_id} ({restore.backup.note})"
    return f"  {restore.claim}: the writes {period} are lost; {source} goes to node {restore.node}"


class HostRestore:
    def __init__(
        self, client: HttpClient, config: Config, removal: Removal, say: Say, confirm: Callable[[str], None]
    ) -> None:
        self._client = client
        self._config = config
        self._removal = removal
        self._say = say
        self._confirm = confirm

    async def run(self) -> None:
        """Run all steps of the removal and the restore. Raises Refusal, ResticError, ApiError, OSError."""
        client = self._client
        removal = self._removal
        membership.require_other_host(self._config, removal.name)
        await self._await_earlier_restores()
        volumes = list((await client.list(PERSISTENT_VOLUMES))["items"])
        host = await lost_host.find(client, removal.name, volumes)
        is_known = any(host.label in (objects.host_of(each), *left_behind(each)) for each in volumes)
        server = await asyncio.to_thread(
            membership.require_removable, self._config, host.name, removal.force or is_known
        )
        silence = SilenceCheck(client, host, server, removal.force)
        await self._check_target(host)
        await silence.require_no_answer()
        claims = await self._stranded_claims(host, volumes)
        entries = await masters.read_entries(client)
        config = backup_takeover.settings_for(self._config, host.name, entries, removal.backup_settings)
        for warning in backup_takeover.warnings(self._config, config, host.name, entries):
            self._say(f"warning: {warning}")
        stranded = await self._choose_restores(config, host, claims, entries)
        await silence.await_missed_heartbeat(self._say)
        if stranded.restores or await objects.find(client, NODES, host.name):
            await self._ask(host, stranded)
            await silence.require_no_answer()
        if config.volume_backup_dir:
            await backup_takeover.take_over(client, config, host.name)
        expected = await self._remove(host)
        await self._restore_all(host, stranded.restores)
        self._say(backup_takeover.describe_duty(config, host.name, await masters.read_entries(client)))
        await self._await_pods(host, expected)

    async def _await_earlier_restores(self) -> None:
        """Wait for the restores that an interrupted command has started.

        A volume briefly does not exist during its restore, so listing the volumes earlier could miss it.
        """
        for task in await tasks.list_tasks(self._client):
            if task.request.options.get("lost_host") and not task.has_ended:
                self._say(f"the {task.request} is under way already; following it")
                await follow.follow(self._client, task)

    async def _check_target(self, host: LostHost) -> None:
        if self._removal.to == host.name:
            raise Refusal(f"--to names {host.name}, which is the lost host", "name another node, or leave out --to")
        if self._removal.to:
            await binding.require_volume_node(self._client, self._removal.to)

    async def _stranded_claims(self, host: LostHost, volumes: Sequence[Object]) -> list[str]:
        """The claims to restore. Warns about the host's other claims."""
        own = {objects.claim_of(each): each for each in volumes if objects.host_of(each) == host.label}
        own.pop("", None)
        for name in self._removal.skipped:
            if name not in own and await objects.find_claim(self._client, name) is None:
                raise Refusal(f"there is no claim {name}", "give --skip the NAMESPACE/NAME from `knarr volume list`")
        claims = []
        for name, volume in sorted(own.items()):
            claim = await objects.find_claim(self._client, name)
            if claim is not None and objects.is_ephemeral(claim):
                continue  # The replacement pod gets a new claim.
            if claim is None or is_terminating(claim):
                self._say(f"warning: {name} is not restored, because it is being deleted")
            elif not is_local_path(volume):
                self._say(f"warning: {name} is not restored, because knarr backs up only the class local-path")
            elif name in self._removal.skipped:
                self._say(f"warning: {name} is skipped, so its pods cannot run until you restore or replace it")
            else:
                claims.append(name)
        for task in await tasks.list_tasks(self._client):
            shared = sorted(set(task.request.claims) & set(claims))
            if shared and not task.has_ended and task.request.operation not in READING_OPERATIONS:
                hint = f"wait for it (`knarr volume list`), or end it with `knarr volume cancel {shared[0]}`"
                raise Refusal(f"the {task.request} is under way", hint)
        return claims

    async def _choose_restores(
        self, config: Config, host: LostHost, claims: Sequence[str], entries: Mapping[str, str]
    ) -> StrandedRestores:
        if not claims:
            if self._removal.backup_settings:
                await stranded_backups.BackupReader(config).require_password()
            return StrandedRestores()
        if not config.volume_backup_dir:
            raise backup_takeover.no_backups_error(config, host.name, entries)
        self._say(f"checking the backups of {format_names(claims)} in {config.volume_backup_dir}")
        if not await stranded_backups.BackupReader(config).require_password():
            hint = "mount its disk, or name the directory or prefix that has knarr.id with --volume-backup-dir"
            raise Refusal(f"there are no backups in {config.volume_backup_dir}", hint)
        return await RestoreChooser(self._client, config, host.label, self._removal.to).choose(claims)

    async def _ask(self, host: LostHost, stranded: StrandedRestores) -> None:
        if stranded.restores:
            self._say(f"These claims are on {host.name}:")
            for restore in stranded.restores:
                self._say(describe_loss(restore, host))
            if host.heartbeat:
                self._say(
                    f"Its last heartbeat was at {format_time(host.heartbeat)}, and the period ends when the next was"
                    " overdue. If only its network or its agent failed then, its pods have written for longer."
                )
            self._say("Those writes stay on its disk. If it returns, join it again, and `knarr status` shows them.")
        for warning in stranded.warnings:
            self._say(f"warning: {warning}")
        running = [pod for pod in await lost_host.pods_on(self._client, host.name) if not has_ended(pod)]
        if bare := [namespaced_name(pod) for pod in running if not controller_of(pod)]:
            self._say(f"warning: these pods have no controller, so nothing replaces them: {format_names(bare)}")
        self._confirm(f"Remove {host.name}{', and restore these claims' if stranded.restores else ''}?")

    async def _remove(self, host: LostHost) -> set[str]:
        """Remove the host. Returns the claims of the pods that are to be replaced."""
        await asyncio.to_thread(membership.expel, self._config, host.name, self._say)
        self._say(f"host {host.name} removed")
        # Delete the pods now, because the garbage collector would take a minute. A Job's pod is left to the collector,
        # which records the disruption.
        replaced: set[str] = set()
        for pod in await lost_host.pods_on(self._client, host.name):
            if (kind := controller_of(pod).get("kind")) != "Job":
                await pods.delete(self._client, pod, force=True)
            if kind in ("StatefulSet", "ReplicaSet") and not has_ended(pod) and not is_terminating(pod):
                replaced |= objects.claims_of(pod)
        return replaced

    async def _restore_all(self, host: LostHost, restores: Sequence[ClaimRestore]) -> None:
        """Restore the claims. One claim's failure does not stop the others."""
        claims = {each.claim for each in restores}
        for task in await tasks.list_tasks(self._client):
            if task.request.operation == "backup" and not task.has_ended and claims & set(task.request.claims):
                with suppress(NotFound):  # Cancel the backup, or it would wait ten minutes for the lost host.
                    await tasks.cancel_task(self._client, task)
        turns = asyncio.Semaphore(PARALLEL_CLAIMS)
        failures: dict[str, Refusal] = {}

        async def restore(each: ClaimRestore) -> None:
            options: Options = {"of": each.claim, "from": each.backup.id, "node": each.node, "stop_pods": True}
            options |= {"only": True, "lost_host": host.label}
            async with turns:
                try:
                    await actions.run(self._client, tasks.Request("restore", [each.claim], options))
                except Refusal as refusal:
                    failures[each.claim] = refusal

        await asyncio.gather(*map(restore, restores))
        if failures:
            messages = (f"{claim} is not restored: {each.message}" for claim, each in failures.items())
            hint = f"correct that, and {_AGAIN}; or leave a claim out with --skip"
            raise Refusal("; ".join(messages), hint)

    async def _await_pods(self, host: LostHost, expected: set[str]) -> None:
        """Wait for the pods whose claims were restored from the lost host to another node.

        A pod that also uses a claim on the lost host cannot run, and is skipped.
        expected: the claims that should get a new pod, because their deleted pod had a controller."""
        volumes = await objects.local_claims(self._client)
        stranded = {claim for claim, each in volumes.items() if objects.host_of(each) == host.label}
        restored = {claim for claim, each in volumes.items() if host.label in left_behind(each)} - stranded
        deadline = Deadline(PODS_SECONDS_MAX)
        shown_at = -math.inf
        async for _ in Polls(deadline, POLL_SECONDS):
            users = [pod for pod in await objects.pods_of(self._client, restored) if not is_terminating(pod)]
            unused = restored.difference(*map(objects.claims_of, users))
            users = [pod for pod in users if not objects.claims_of(pod) & stranded]
            waiting = [f"pod {namespaced_name(pod)}" for pod in users if not is_ready(pod)]
            waiting += [f"a pod for {claim}" for claim in sorted(unused & expected)]
            if not waiting:
                break
            deadline.progress(len(waiting))
            if time.monotonic() - shown_at > REMINDER_SECONDS:
                self._say(f"waiting for {format_names(waiting)} to be ready")
                shown_at = time.monotonic()
        else:
            raise Refusal(
                f"the claims are restored, but this is not ready: {format_names(waiting)}", "see `knarr why -A`"
            )
        for pod in users:
            self._say(f"pod {namespaced_name(pod)} is ready on node {pod['spec']['nodeName']}")
        if unused:
            self._say(f"No pod uses {format_names(sorted(unused))} now.")
