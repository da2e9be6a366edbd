"""Reads the result of an undo, and lists where it is not what the plan promised."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

from knarr.client import resources as kinds
from knarr.client.errors import ApiError, Forbidden, NotFound
from knarr.client.field_diff import FieldChange, field_changes
from knarr.client.history import Change, read_changes
from knarr.client.http import HttpClient
from knarr.client.protocol import Object, Resource
from knarr.diagnosis.data_table import claim_row, ordinals_of
from knarr.kits.objects import at, is_terminating, labels_of, resource_version_of, uid_of
from knarr.kits.polling import Polls
from knarr.kits.text.wording import format_names
from knarr.undo import recreation, volumes
from knarr.undo.executor import POLL_SECONDS
from knarr.undo.facts import Facts
from knarr.undo.former_state import former_object, known_keys
from knarr.undo.host_directories import misplaced_pods
from knarr.undo.needed_data import Need
from knarr.undo.objects import Key, is_by_undo
from knarr.undo.obstacles import start_obstacles
from knarr.undo.plan import Note, Step, UndoPlan, undo_command
from knarr.undo.surroundings import list_by_key

#: Up to this many objects of one kind and namespace are read one by one. More are read with one list request.
_SINGLE_READS_MAX: Final = 5
_RECENT_CHANGES: Final = 100  # how many changes are searched for the undo's own write to an object
#: After a scale-down is undone, a StatefulSet may take this long to remove a pod from the owners of its claim.
_RELEASE_SECONDS_MAX: Final = 30.0
#: An operator may still be reacting to the entry, and scale a StatefulSet down after the undo. The check of the claims
#: waits this long for such a write.
_OPERATOR_SECONDS: Final = 5.0
_CLAIMS: Final = kinds.PERSISTENT_VOLUME_CLAIMS


async def check_outcome(client: HttpClient, facts: Facts, plan: UndoPlan, needs: Sequence[Need]) -> list[Note]:
    """Compare the result of an undo with its plan. Returns a note for each difference that the plan did not predict."""
    again = f"run `{undo_command(plan.entry.id, facts.only, facts.is_partial)}`"
    try:
        differences = await _data_differences(client, facts, plan, needs) if plan.steps else {}
        differences |= await _object_differences(client, plan)
        notes = await misplaced_pods(client, facts, plan) + await start_obstacles(client, facts, plan, needs)
    except ApiError as error:
        return [Note(f"the steps were carried out, but their result could not be read: {error.message}", again)]
    hint = f"{again}. It takes back the rest, or says what is in the way"
    return [Note(f"{key} {text}", hint, key) for key, text in differences.items()] + notes


async def _read(client: HttpClient, wanted: Iterable[tuple[Resource, Key]]) -> dict[Key, Object]:
    """Read those of the wanted objects that exist. The result may include other objects."""
    groups: dict[tuple[Resource, str], list[Key]] = {}
    for resource, key in wanted:
        groups.setdefault((resource, key.namespace), []).append(key)
    found: dict[Key, Object] = {}
    for (resource, namespace), keys in groups.items():
        if len(keys) > _SINGLE_READS_MAX:
            with suppress(Forbidden, NotFound):
                found |= await list_by_key(client, resource, namespace)
                continue
        for key in keys:
            with suppress(NotFound):
                found[key] = await client.get(resource, key.name, namespace)
    return found


# Objects


async def _object_differences(client: HttpClient, plan: UndoPlan) -> dict[Key, str]:
    steps = {step.key: step for step in plan.steps if step.action in ("create", "update", "delete")}
    found = await _read(client, ((step.resource, key) for key, step in steps.items()))
    warned = {each.key for each in plan.warnings}  # The plan has said how these objects differ.
    differences = {}
    for key, step in steps.items():
        live = found.get(key)
        if step.action == "delete":
            if live is not None and not is_terminating(live) and not recreation.is_default_account(key):
                differences[key] = "was deleted, but exists again"
        elif step.action == "create" and recreation.is_replaceable(key, step.before):
            continue  # The operator manages this object again, and may change or replace it.
        elif live is None or is_terminating(live):
            differences[key] = "has been deleted meanwhile"
        elif uid_of(live) != (uid_of(step.live) or plan.new_uids.get(uid_of(step.before))):
            differences[key] = "has been replaced meanwhile"
        elif not (step.action == "create" and key in warned) and (paths := await _wrong_fields(client, step, live)):
            differences[key] = f"does not have its former {format_names(paths)}"
    return differences


async def _wrong_fields(client: HttpClient, step: Step, live: Object) -> list[str]:
    """The fields in which the undo failed: the server ignored them, or something set them back to the entry's value.

    Any other later change is a deliberate edit, and is ignored.
    """
    wrong = _differing_fields(step, live)
    if not wrong or step.is_rescue:
        return []
    key = step.key
    changes = await read_changes(
        client,
        limit=_RECENT_CHANGES,
        group=key.group,
        resource=key.plural,
        namespace=key.namespace,
        name=key.name,
        secrets=True,
    )
    written = next((each.after for each in reversed(changes) if _is_write_of(step, live, each)), None)
    not_taken = {each.path for each in _differing_fields(step, written or live)}
    of_entry = field_changes(step.live, step.body) if step.action == "update" else []
    return [each.path for each in wrong if each.path in not_taken or each in of_entry]


def _is_write_of(step: Step, live: Object, change: Change) -> bool:
    is_newer = change.revision > resource_version_of(step.live)
    return is_newer and is_by_undo(change) and uid_of(change.after) == uid_of(live)


def _differing_fields(step: Step, live: Object) -> list[FieldChange]:
    """The step's fields whose live values differ.

    Fields that the server and controllers add to a new object are ignored.
    """
    if step.action == "update":
        own = tuple(each.path for each in field_changes(step.live, step.body))
        return [each for each in field_changes(live, step.body) if _overlaps(each.path, own)]
    if _comparable_content(live) == _comparable_content(step.body):
        return []
    return [
        each
        for each in field_changes(_comparable_content(live), _comparable_content(step.body))
        if each.new and not _only_adds_or_reorders(each)
    ]


def _comparable_content(item: Object) -> Object:
    content = {name: value for name, value in item.items() if name not in ("apiVersion", "kind", "status")}
    return content | {"metadata": {"labels": labels_of(item)}}


def _only_adds_or_reorders(change: FieldChange) -> bool:
    """Whether a list has only gained items, or has them in another order."""
    are_lists = isinstance(change.old, list) and isinstance(change.new, list)
    return are_lists and all(each in change.old for each in change.new)


def _overlaps(path: str, others: Iterable[str]) -> bool:
    def is_inside(inner: str, outer: str) -> bool:
        return inner == outer or inner.startswith((f"{outer}.", f"{outer}["))

    return any(is_inside(path, other) or is_inside(other, path) for other in others)


# Data


async def _data_differences(client: HttpClient, facts: Facts, plan: UndoPlan, needs: Sequence[Need]) -> dict[Key, str]:
    """Compare each claim with the claim that the plan expected.

    The plan has already compared the expected claim with the former one.
    """
    named = {each.key for each in plan.missing}
    expected = {need.claim: facts.live.get(need.claim) for need in needs if need.user not in named}
    expected |= {step.key: step.body for step in plan.steps if step.action == "create" and step.key.is_a(_CLAIMS)}
    claims = {key: claim for key, claim in expected.items() if claim and volumes.volume_key(claim).name}
    at_risk = await _claims_at_risk(client, facts, plan, needs)
    found = await _settled_claims(client, list(claims))
    differences = {}
    for key, claim in claims.items():
        if key not in found or is_terminating(found[key]):
            differences[key] = "has been deleted meanwhile, so its pods may start on an empty volume"
        elif not claim_row(found[key], None).has_data_of(claim_row(claim, None)):
            differences[key] = "has got another volume meanwhile, so its pods do not find their data"
        elif _goes_with_pod(found[key]):
            differences[key] = "still belongs to its pod, and is deleted with it"
        elif key in at_risk:
            differences[key] = "may still be deleted, because its StatefulSet has not been scaled up again yet"
    restored = {step.key for step in plan.steps if step.action == "restore"} & found.keys()
    wanted = {key: volumes.volume_key(found[key]) for key in restored}
    existing = await _read(client, ((kinds.PERSISTENT_VOLUMES, each) for each in wanted.values()))
    lacking = {key: "has no volume, although its data was restored" for key in wanted if wanted[key] not in existing}
    return {key: text for key, text in (lacking | differences).items() if key not in named}


async def _settled_claims(client: HttpClient, keys: Sequence[Key]) -> dict[Key, Object]:
    """Read claims once their owner references have settled.

    After a scale-down is undone, a pod may still own its claim for a moment. Until that changes, it is unknown whether
    the claim will be deleted with the pod.
    """
    async for _ in Polls(_RELEASE_SECONDS_MAX, POLL_SECONDS, client.wire.sleep):
        found = await _read(client._patient(), ((_CLAIMS, key) for key in keys))
        if not any(_goes_with_pod(found.get(key)) for key in keys):
            break
    return found


def _goes_with_pod(claim: Object | None) -> bool:
    return not is_terminating(claim) and bool(volumes.owning_pod_name(claim))


async def _claims_at_risk(client: HttpClient, facts: Facts, plan: UndoPlan, needs: Sequence[Need]) -> list[Key]:
    """Wait for the StatefulSets that delete claims on a scale-down to act on the undo.

    Returns the claims that may still be deleted when the wait ends. Claims that the undo has brought back are safe,
    because no pod owns them.
    """
    updated = {step.key for step in plan.steps if step.action == "update"}
    kept = [need.claim for need in needs if need.user in updated and facts.live.get(need.claim)]
    live = {key: facts.live.get(key) or {} for key in known_keys(facts, kinds.STATEFUL_SETS)}
    sets = {
        key: volumes.claims_of(key, item, kept) for key, item in live.items() if volumes.deletes_scaled_claims(item)
    }
    sets = {key: claims for key, claims in sets.items() if claims}
    if any(key not in updated and at(former_object(facts, key), "spec") == live[key]["spec"] for key in sets):
        await client.wire.sleep(_OPERATOR_SECONDS)
    async for _ in Polls(_RELEASE_SECONDS_MAX, POLL_SECONDS, client.wire.sleep):
        found = await _read(client._patient(), ((kinds.STATEFUL_SETS, key) for key in sets))
        at_risk = [claim for key, claims in sets.items() for claim in claims if _may_delete(found.get(key), claim)]
        if not at_risk:
            break
    return at_risk


def _may_delete(stateful_set: Object | None, claim: Key) -> bool:
    if stateful_set is None or not volumes.deletes_scaled_claims(stateful_set):
        return False
    is_observed = (at(stateful_set, "status", "observedGeneration") or 0) >= stateful_set["metadata"]["generation"]
    return not is_observed or volumes.ordinal_of(claim) not in ordinals_of(stateful_set)
