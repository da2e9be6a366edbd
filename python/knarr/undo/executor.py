"""Checks the steps of a plan with the server, and carries them out. Each write has the planned uid or revision as its
precondition."""

import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from knarr.client import resources as kinds
from knarr.client.errors import AlreadyExists, ApiError, Conflict, Forbidden, Invalid, NotFound
from knarr.client.http import PATCH_TYPES, HttpClient, delete_options
from knarr.client.protocol import Object, Preconditions, Resource
from knarr.kits.objects import at, find_controller, owners_of, uid_of
from knarr.kits.polling import Polls
from knarr.undo import bin, recreation
from knarr.undo.field_managers import MANAGER, former_managers, manager_names, managers_at_creation
from knarr.undo.objects import Key
from knarr.undo.plan import Note, Step, UndoFailed, UndoPlan
from knarr.undo.reversal import merge_patch, path_text, reverse
from knarr.undo.rights import Rights
from knarr.undo.webhooks import is_webhook_starting, with_webhook_first
from knarr.volumes.conventions import tasks as volume_tasks

POLL_SECONDS: Final = 0.2
_WEBHOOK_POLL_SECONDS: Final = 0.5
_ATTEMPTS_MAX: Final = 20  # limits the retries after conflicts, as when an object's status keeps changing
_SERVED_SECONDS_MAX: Final = 30.0  # how long to wait until the server serves the kind of a restored CRD
_VERBS: Final = {"create": "create", "update": "patch", "finish": "patch", "delete": "delete"}
_AGAIN: Final = "what was done so far stays; run the same undo again to continue"


class _Replaced(UndoFailed):
    """An object that the undo has written was replaced by another object with the same name."""


class StalePlan(Exception):
    """The garbage collector has deleted an object before its rescue step ran, so the history now has that deletion.

    Only rescue steps have been written so far.
    """


def dependent_steps(steps: Sequence[Step]) -> list[bool]:
    """For each step, whether it depends on earlier steps. The server may refuse such a step until they have run."""
    earlier: set[Key] = set()
    changed_limits: set[str] = set()  # by namespace
    has_pod_settings = False
    answers = []
    for step in steps:
        key = step.key
        needs = {Key.of(kinds.CUSTOM_RESOURCE_DEFINITIONS, "", key.group_resource)}
        is_limited = False
        if step.action == "create":
            role = at(step.body, "roleRef", "name") or ""
            needs |= {key, Key.of(kinds.NAMESPACES, "", key.namespace)}
            needs |= {Key.of(kinds.ROLES, key.namespace, role), Key.of(kinds.CLUSTER_ROLES, "", role)}
            is_limited = key.namespace in changed_limits or (has_pod_settings and key.is_a(kinds.PODS))
        answers.append(is_limited or bool(needs & earlier))
        earlier.add(key)
        has_pod_settings |= key.is_a(kinds.SERVICE_ACCOUNTS, kinds.PRIORITY_CLASSES, kinds.RUNTIME_CLASSES)
        if step.action == "update" and key.is_a(kinds.RESOURCE_QUOTAS, kinds.LIMIT_RANGES):
            changed_limits.add(key.namespace)
    return answers


class Executor:
    def __init__(self, client: HttpClient, plan: UndoPlan, seconds: float, say: Callable[[str], object]) -> None:
        """seconds: the limit of each wait."""
        self._client = client
        self._plan = plan
        self._seconds = seconds
        self._say = say
        self._created = {step.key for step in plan.steps if step.action == "create"}
        self._writing: Key | None = None
        self._owner_uids = {owner["uid"] for step in plan.steps for owner in step.owners}

    # Before the first write

    async def check(self) -> None:
        """Add a refusal for each step that the server would not accept. Raises ApiError if it cannot tell."""
        steps = self._plan.steps
        missing_right = Rights(self._client).missing_right
        left_out: set[Key] = set()
        for step, is_dependent in zip(steps, dependent_steps(steps), strict=True):
            key = step.key
            if step.action == "restore":
                problem = await missing_right("create", kinds.CONFIG_MAPS, volume_tasks.NAMESPACE)
            elif step.action == "finish" or is_dependent:
                name = "" if step.action == "create" else key.name
                problem = await missing_right(_VERBS[step.action], step.resource, key.namespace, name)
            else:
                problem = await self._dry_run_error(step)
            if step.owners and not problem:
                problem = await missing_right("patch", step.resource, key.namespace)
            if problem and step.action == "create" and recreation.is_replaceable(key, step.before):
                left_out.add(key)
                self._plan.warnings.append(Note(f"{key} is left to the operator that owns it: {problem}", key=key))
            elif problem:
                self._plan.refusals.append(_refusal(step, problem))
        self._plan.steps = [each for each in steps if each.key not in left_out]

    async def _dry_run_error(self, step: Step) -> str:
        try:
            await self._write(step, is_dry=True)
        except UndoFailed as error:
            return error.message
        except ApiError as error:
            if is_webhook_starting(error, with_webhook_first(error, self._plan.steps, step), step):
                return ""
            if not 400 <= error.code < 500 or error.code in (401, 429):
                raise
            return error.message
        return ""

    # Writing

    async def run(self) -> None:
        """Carry out the steps. Raises UndoFailed."""
        plan = self._plan
        dependents: list[tuple[Step, Object]] = []  # the objects that wait for an owner
        try:
            for position in range(len(plan.steps)):
                await self._refresh_claims(dependents, plan.steps[position])
                if (written := await self._carry_out_at(position)) is None:
                    continue
                current = plan.steps[position]
                dependents.append((current, written))
                # Set the dependents' owner references at once, because an operator looks for the dependents as soon as
                # it sees their owner.
                for step, written in self._take_adoptable(dependents, current):
                    await self._with_webhooks(current, partial(self._adopt, step, written))
            for step, written in dependents:
                await self._with_webhooks(plan.steps[-1], partial(self._adopt, step, written))
        except ApiError as error:
            raise UndoFailed(f"the undo has stopped at {self._writing}: {error.message}", _AGAIN, plan) from error
        except UndoFailed as error:
            raise UndoFailed(error.message, error.hint or _AGAIN, plan) from None
        plan.is_done = True

    async def _carry_out_at(self, position: int) -> Object | None:
        """Carry out one step. If it needs a webhook that later steps bring back, those steps go first."""
        while True:
            step = self._plan.steps[position]
            self._writing = step.key
            try:
                return await self._with_webhooks(step, partial(self._carry_out, step))
            except ApiError as error:
                self._plan.steps = with_webhook_first(error, self._plan.steps, step)
                if self._plan.steps[position] is step:
                    raise

    async def _refresh_claims(self, dependents: list[tuple[Step, Object]], owner: Step) -> None:
        """Read the dependent claims again, because the binder has changed them since their creation.

        Do this before their owner is recreated. Otherwise, setting the owner references would run into conflicts. That
        would prolong the time in which the operator sees only some of its claims.
        """
        if (uid := uid_of(owner.before)) not in self._owner_uids:
            return
        for index, (step, written) in enumerate(dependents):
            if step.key.is_a(kinds.PERSISTENT_VOLUME_CLAIMS) and any(each["uid"] == uid for each in step.owners):
                self._writing = step.key
                dependents[index] = step, await self._read_again(step, written)

    def _take_adoptable(self, dependents: list[tuple[Step, Object]], current: Step) -> list[tuple[Step, Object]]:
        """Remove and return the dependents whose owners all exist now.

        Claims come first, because CloudNativePG starts to act as soon as it owns its Services. If it saw only the
        claim of a stale replica at that point, it could promote that replica.
        """

        def is_adoptable(step: Step) -> bool:
            return all(owner["uid"] in self._plan.new_uids for owner in step.owners)

        if uid_of(current.before) not in self._owner_uids:
            return [dependents.pop()] if is_adoptable(current) else []
        found = [each for each in dependents if is_adoptable(each[0])]
        dependents[:] = [each for each in dependents if not is_adoptable(each[0])]
        return sorted(found, key=lambda each: not each[0].key.is_a(kinds.PERSISTENT_VOLUME_CLAIMS))

    async def _with_webhooks[Result](self, step: Step, write: Callable[[], Awaitable[Result]]) -> Result:
        """Retry a write while its webhook is still starting, if earlier steps have restored that webhook."""
        end = time.monotonic() + self._seconds
        is_announced = False
        while True:
            try:
                return await write()
            except ApiError as error:
                if not is_webhook_starting(error, self._plan.steps, step) or time.monotonic() >= end:
                    raise
            if not is_announced:
                is_announced = True
                self._say(f"waiting until the webhook for {self._writing} answers")
            await self._client.wire.sleep(_WEBHOOK_POLL_SECONDS)

    async def _adopt(self, step: Step, written: Object) -> None:
        self._writing = step.key
        try:
            await self._restore_owners_and_managers(step, written)
        except NotFound, _Replaced:
            if not recreation.is_replaceable(step.key, step.before):
                raise

    async def _carry_out(self, step: Step) -> Object | None:
        """Carry out a step. Returns the object if its owners must still be set."""
        if step.action == "restore":
            await bin.restore(self._client, step.key, step.bin_entry, self._seconds, self._say)
            return None
        if step.action == "finish":
            return step.live
        try:
            written = await self._write(step, is_dry=False)
        except AlreadyExists:
            if not recreation.is_replaceable(step.key, step.before):
                raise
            return None  # The operator has already created the object.
        if step.action == "create":
            self._plan.new_uids[uid_of(step.before)] = uid_of(written)
        if step.action != "delete":
            return written
        if step.key not in self._created:
            return None
        if not await wait_until_gone(self._client, step.key, step.resource, uid_of(step.live), self._seconds):
            raise UndoFailed(f"{step.key} is still being deleted")
        return None

    async def _write(self, step: Step, is_dry: bool) -> Object:
        params = {"fieldManager": MANAGER} | ({"dryRun": "All"} if is_dry else {})
        if step.action == "delete":
            return await self._delete(step, is_dry)
        while True:
            try:
                return await (self._create if step.action == "create" else self._update)(step, params)
            except NotFound:
                if step.is_rescue:
                    raise StalePlan from None
                raise
            except Invalid as error:
                is_service = step.key.is_a(kinds.SERVICES)
                reduced = recreation.without_taken_ports(step.key, step.body, error.causes()) if is_service else None
                if reduced is None:
                    raise
                step = replace(step, body=reduced[0])
                if reduced[1] not in self._plan.warnings:
                    self._plan.warnings.append(reduced[1])

    async def _delete(self, step: Step, is_dry: bool) -> Object:
        options = delete_options(None, "Background", Preconditions(uid_of(step.live)))
        options |= {"dryRun": ["All"]} if is_dry else {}
        try:
            return await self._client.call(
                "DELETE", step.resource.path(step.key.namespace, step.key.name), None, options
            )
        except NotFound:
            return {}

    async def _create(self, step: Step, params: dict[str, str]) -> Object:
        definition = Key.of(kinds.CUSTOM_RESOURCE_DEFINITIONS, "", step.key.group_resource)
        body = self._with_owners_and_managers(step)
        options = params | {"recreates": uid_of(step.before)} | ({"keepStatus": "true"} if "status" in body else {})
        async for _ in Polls(_SERVED_SECONDS_MAX, POLL_SECONDS, self._client.wire.sleep):
            try:
                return await self._client.call("POST", step.resource.path(step.key.namespace), options, body)
            except AlreadyExists:
                if not recreation.is_default_account(step.key):
                    raise
                live = await self._client.get(step.resource, step.key.name, step.key.namespace)
                return await self._update(_replanned(step, live), params)
            except ApiError as error:
                # The server may still have the old definition, which was terminating.
                is_early = error.code == 404 or (error.code in (403, 405) and "terminating" in error.message)
                if not is_early or definition not in self._created:
                    raise
                failure = error
        raise failure

    def _existing_owners(self, step: Step) -> list[Object]:
        uids = self._plan.new_uids
        return [each | {"uid": uids[each["uid"]]} for each in step.owners if each["uid"] in uids]

    def _with_owners_and_managers(self, step: Step) -> Object:
        """A step's body with its owners and field managers added, so that one write is enough.

        A second write could cause a conflict for the object's controller.
        """
        uids = self._plan.new_uids
        owner_uids = {each["uid"]: uids[each["uid"]] for each in step.owners if each["uid"] in uids}
        added = {
            "ownerReferences": self._existing_owners(step),
            "managedFields": managers_at_creation(step.before, step.body, owner_uids),
        }
        return step.body | {"metadata": step.body["metadata"] | {name: each for name, each in added.items() if each}}

    async def _update(self, step: Step, params: dict[str, str]) -> Object:
        for _ in range(_ATTEMPTS_MAX):
            try:
                return await self._patch(step, step.live, merge_patch(step.live, step.body), params, step.subresource)
            except Conflict:
                step = _replanned(step, await self._read_again(step, step.live))
        raise UndoFailed(f"{step.key} changes all the time")

    async def _restore_owners_and_managers(self, step: Step, written: Object) -> None:
        """Set the owners, and give the fields back to their managers."""
        for _ in range(_ATTEMPTS_MAX):
            present = {each["uid"] for each in owners_of(written)}
            former = [each for each in self._existing_owners(step) if each["uid"] not in present]
            if not former and MANAGER not in manager_names(written):
                return
            # To clear the list, send one empty entry. The server treats an empty list as no change.
            metadata = {"managedFields": former_managers(step.before, step.after, written) or [{}]}
            if former:
                metadata["ownerReferences"] = _with_owners(owners_of(written), former)
            try:
                await self._patch(step, written, {"metadata": metadata}, {"fieldManager": "knarr"})
                return
            except Conflict:
                written = await self._read_again(step, written)
            except Forbidden:
                if former:
                    raise
                text = f"you may not patch {step.key}, so the next server-side apply may need --force-conflicts"
                self._plan.warnings.append(Note(text))
                return
        raise UndoFailed(f"{step.key} changes all the time")

    async def _patch(self, step: Step, live: Object, patch: Object, params: Object, subresource: str = "") -> Object:
        metadata = patch.get("metadata", {}) | {"resourceVersion": live["metadata"]["resourceVersion"]}
        path = step.resource.path(step.key.namespace, step.key.name, subresource)
        return await self._client.call("PATCH", path, params, patch | {"metadata": metadata}, PATCH_TYPES["merge"])

    async def _read_again(self, step: Step, known: Object) -> Object:
        live = await self._client.get(step.resource, step.key.name, step.key.namespace)
        if uid_of(live) != uid_of(known):
            raise _Replaced(f"{step.key} has just been replaced")
        return live


async def wait_until_gone(client: HttpClient, key: Key, resource: Resource, uid: str, seconds: float) -> bool:
    """Wait until the object with this uid is gone. Returns False if it is still there after `seconds`."""
    async for _ in Polls(seconds, POLL_SECONDS, client.wire.sleep):
        try:
            if uid_of(await client._patient().get(resource, key.name, key.namespace)) != uid:
                return True
        except NotFound:
            return True
    return False


def _replanned(step: Step, live: Object) -> Step:
    """Recompute an update step for a newer state of the object."""
    body, conflicts = reverse(step.before, step.after, live)
    if conflicts:
        raise UndoFailed(f"{path_text(conflicts[0])} of {step.key} has just been changed again")
    return replace(step, live=live, body=body)


def _with_owners(present: list[Object], former: list[Object]) -> list[Object]:
    """Add the former owners to the present owners.

    The former controller is left out if the object has a controller now, because an object can have only one. That
    happens if another controller has adopted the object meanwhile.
    """
    uids = {each["uid"] for each in present}
    has_controller = find_controller(present) is not None
    return present + [
        each for each in former if each["uid"] not in uids and not (has_controller and each.get("controller"))
    ]


def _refusal(step: Step, problem: str) -> Note:
    key = step.key
    what = {"create": "created", "delete": "deleted", "restore": "restored"}.get(step.action, "changed back")
    hint = ""
    if step.action == "update" and any(words in problem for words in ("immutable", "Forbidden: ")):
        hint = "the server allows this change only in one direction. To go back, delete the object and create it again"
        if key.is_a(kinds.PERSISTENT_VOLUME_CLAIMS, kinds.PERSISTENT_VOLUMES):
            hint = "the server allows this change only in one direction"
    # Without objects of these kinds, the rest cannot come back, or would start on an empty volume.
    is_needed = key.is_a(kinds.NAMESPACES, kinds.CUSTOM_RESOURCE_DEFINITIONS, kinds.PERSISTENT_VOLUME_CLAIMS)
    is_firm = is_needed and step.action in ("create", "restore")
    return Note(f"{key} cannot be {what}: {problem}", hint, key, is_firm)
