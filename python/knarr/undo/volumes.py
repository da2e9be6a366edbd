"""Plans for claims and their data. Pure.

A claim comes back with the name of its former volume. So nothing provisions an empty volume, and the claim's pods wait
until a volume of that name exists: retained, from the bin, or from a backup.
"""

import re
from collections.abc import Iterable
from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.kits.objects import annotations_of, at, is_terminating, name_of, owners_of, uid_of
from knarr.kits.text.wording import command
from knarr.undo.effects import Effect
from knarr.undo.facts import Facts
from knarr.undo.objects import Key, author_of
from knarr.undo.plan import Note, Step, UndoPlan, Wait
from knarr.undo.reversal import reverse
from knarr.volumes.conventions.backups import PROVISIONED_BY, BackupResult, is_local_path

_POLICY: Final = "persistentVolumeReclaimPolicy"


def volume_key(claim: Object) -> Key:
    """The key of a claim's volume. Its name is "" if the claim had no volume."""
    return Key.of(PERSISTENT_VOLUMES, "", at(claim, "spec", "volumeName") or "")


def claim_key(volume: Object) -> Key:
    """The key of a volume's claim. Its name is "" if the volume has no claim."""
    reference = at(volume, "spec", "claimRef") or {}
    return Key.of(PERSISTENT_VOLUME_CLAIMS, reference.get("namespace", ""), reference.get("name", ""))


def last_state(facts: Facts, volume: Key) -> Object | None:
    """The last state of a deleted volume."""
    return next((each.before for each in reversed(facts.later.get(volume, ())) if each.operation == "delete"), None)


def goes_with_claim(volume: Object) -> bool:
    """Whether a provisioner deletes the volume's data once its claim is gone."""
    has_claim = bool(at(volume, "spec", "claimRef", "uid"))
    return has_claim and at(volume, "spec", _POLICY) == "Delete" and PROVISIONED_BY[0] in annotations_of(volume)


def plan_data(facts: Facts, plan: UndoPlan, claim: Effect) -> bool:
    """Extend the plan with the steps and notes that restore a deleted claim's data.

    Returns False if there is no data to restore. The claim may then get a new volume.
    """
    key, wanted = claim.key, volume_key(claim.before or {})
    live = facts.live.get(key)
    if not wanted.name or (live is not None and volume_key(live) != wanted):
        return False
    if at(live, "status", "phase") == "Bound" or any(step.key == wanted for step in plan.steps):
        return True
    if facts.volumes is None:
        plan.missing.append(_administrator_note(facts, key))
        return True
    if (volume := facts.volumes.get(wanted.name)) is not None:
        _plan_existing_volume(facts, plan, key, volume)
        return True
    if not _was_bound(facts, claim.before or {}):
        hint = f"if an earlier claim of yours was, undo its deletion instead. {_start_empty_hint(key)}"
        plan.missing.append(_missing_volume_note(key, f"it was not bound to {wanted}", hint))
        return True
    return _plan_deleted_volume(facts, plan, key, wanted)


def had_data(facts: Facts, key: Key, claim: Object) -> bool:
    """Whether a pod may have written to a claim's volume."""
    wanted = volume_key(claim)
    if not wanted.name or not _was_bound(facts, claim):
        return False
    volume, search = last_state(facts, wanted), facts.bins.get(key)
    return volume is None or search is None or bool(search.entry or search.problem) or _was_used(volume)


def _was_used(volume: Object) -> bool:
    return not is_local_path(volume) or "knarr.dev/directory-created" in annotations_of(volume)


def _was_bound(facts: Facts, claim: Object) -> bool:
    """Whether a claim was really bound to the deleted volume that it names.

    The name alone is no proof: a claim could name a volume that belonged to the namespace's previous owner.
    """
    if at(claim, "status", "phase") not in ("Pending", "Lost"):
        return True
    owner = at(last_state(facts, volume_key(claim)), "spec", "claimRef", "uid")
    return bool(owner == uid_of(claim))


def _plan_existing_volume(facts: Facts, plan: UndoPlan, claim: Key, volume: Object) -> None:
    key = Key.of(PERSISTENT_VOLUMES, "", volume["metadata"]["name"])
    reference = at(volume, "spec", "claimRef") or {}
    is_released = reference.get("uid", "") not in ("", uid_of(facts.live.get(claim)))
    uids = {uid_of(each.before) for each in facts.later.get(claim, ())}
    if (reference and claim_key(volume) != claim) or (is_released and reference["uid"] not in uids):
        text = f"{key} belongs to another claim: {claim_key(volume).full_name}"
        plan.missing.append(_missing_volume_note(claim, text, _start_empty_hint(claim)))
    elif is_terminating(volume) or (is_released and goes_with_claim(volume)):
        if facts.is_partial:
            plan.missing.append(
                _missing_volume_note(claim, f"{key} is still being deleted", "run the undo again when it is gone")
            )
        else:
            plan.waits.append(Wait(key, PERSISTENT_VOLUMES, uid_of(volume)))
    elif is_released:
        reserved = {name: value for name, value in reference.items() if name not in ("uid", "resourceVersion")}
        plan.steps.append(_volume_update(volume, {"claimRef": reserved}))


def _plan_deleted_volume(facts: Facts, plan: UndoPlan, claim: Key, key: Key) -> bool:
    volume, search = last_state(facts, key), facts.bins.get(claim)
    if volume is not None and not goes_with_claim(volume):
        deletion = facts.last_change(key, "delete")
        hint = command("`knarr undo {}` brings it back", deletion.entry if deletion else "")
        plan.missing.append(_missing_volume_note(claim, f"{key} was deleted {author_of(deletion)}", hint))
    elif volume is not None and not is_local_path(volume):
        hint = f"restore the volume with its storage system's tools. {_start_empty_hint(claim)}"
        plan.missing.append(_missing_volume_note(claim, f"its data was deleted with {key}", hint))
    elif search is None:
        plan.missing.append(_administrator_note(facts, claim))
    elif search.entry:
        plan.steps.append(Step(action="restore", key=claim, resource=PERSISTENT_VOLUME_CLAIMS, bin_entry=search.entry))
    elif search.problem:
        plan.missing.append(_missing_volume_note(claim, search.problem, "run the undo again when the node is back"))
    elif volume is not None and not _was_used(volume):
        return False
    elif search.newer:
        text = f"its data has left the bin, which has later data of this claim ({search.newer})"
        listing = command("knarr volume list -n {}", claim.namespace)
        restore = _bin_restore_command(claim, search.newer)
        hint = f"to give it that data, run `{restore}`. `{listing}` shows all that the bin has"
        plan.missing.append(_missing_volume_note(claim, text, hint))
    elif restore := _backup_restore_hint(claim, volume):
        plan.missing.append(
            _missing_volume_note(claim, "its data is not in the bin any more", f"{restore}. {_start_empty_hint(claim)}")
        )
    else:
        restore = command("knarr volume restore {} -n {}", claim.name, claim.namespace)
        hint = f"if it has a backup or other data in the bin, run `{restore}`. {_start_empty_hint(claim)}"
        plan.missing.append(_missing_volume_note(claim, "its data is not in the bin any more", hint))
    return True


def _bin_restore_command(claim: Key, entry: str) -> str:
    """The command that restores an entry of the bin. entry: ID@NODE."""
    name, _, node = entry.partition("@")
    return command("knarr volume restore {} -n {} --from {}@{}", claim.name, claim.namespace, name, node)


def _backup_restore_hint(claim: Key, volume: Object | None, flags: str = "") -> str:
    """A hint on how to restore a volume's newest backup, or "".

    The undo does not restore a backup by itself, because a backup lacks the later writes.
    """
    backup = BackupResult.of(volume or {})
    if not backup.id:
        return ""
    restore = command("knarr volume restore {} -n {} --from {}", claim.name, claim.namespace, backup.id)
    return f"to give the claim its backup of {backup.time}, run `{restore}{flags}`"


def _missing_volume_note(claim: Key, why: str, hint: str) -> Note:
    return Note(f"{claim} has no volume, so its pods wait: {why}", hint, claim)


def _administrator_note(facts: Facts, claim: Key) -> Note:
    hint = f"ask an administrator to run `{command('knarr undo {}', facts.entry.id)}` before the data leaves the bin"
    return _missing_volume_note(claim, "you may not restore volumes", hint)


def _start_empty_hint(claim: Key) -> str:
    return f"To start empty, run `knarr delete {claim.arguments}`, and create the claim again"


def _volume_update(volume: Object, spec: Object) -> Step:
    wanted = volume | {"spec": volume["spec"] | spec}
    key = Key.of(PERSISTENT_VOLUMES, "", volume["metadata"]["name"])
    body = reverse(wanted, volume, volume).result
    return Step(
        action="update", key=key, resource=PERSISTENT_VOLUMES, before=wanted, after=volume, live=volume, body=body
    )


def _goes_to_bin(volume: Object) -> bool:
    return is_local_path(volume) and annotations_of(volume).get("knarr.dev/bin") != "false"


def is_lost_with_claim(facts: Facts, volume: Object) -> bool:
    problem = facts.bin_problems.get(name_of(volume))
    return goes_with_claim(volume) and (
        not _goes_to_bin(volume) or (problem is not None and problem.cause != "unknown")
    )


def volumes_at_stake(facts: Facts, plan: UndoPlan) -> list[str]:
    """The names of the volumes that the plan may delete, or whose deletion the plan may wait for."""
    if not plan.dangers and not plan.waits:
        return []
    known = {*(each.key for each in facts.listed), *(each.key for each in plan.waits), *facts.live}
    awaited = {each.key.name for each in plan.waits if each.key.is_a(NAMESPACES)}
    return [
        name
        for name, volume in (facts.volumes or {}).items()
        if known & {claim_key(volume), Key.of(PERSISTENT_VOLUMES, "", name)} or claim_key(volume).namespace in awaited
    ]


def plan_rescue(facts: Facts, plan: UndoPlan) -> None:
    """Set the policy Retain on each volume that would otherwise be lost while the undo waits for a deletion to end."""
    awaited = {each.key for each in plan.waits}
    for volume in (facts.volumes or {}).values():
        claim = claim_key(volume)
        is_doomed = claim in awaited or Key.of(NAMESPACES, "", claim.namespace) in awaited
        if is_doomed and at(volume, "status", "phase") == "Bound" and is_lost_with_claim(facts, volume):
            step = _volume_update(volume, {_POLICY: "Retain"})
            plan.steps.append(step)
            plan.dangers.append(
                Note(f"the data of {claim} is about to be deleted, so {step.key} gets the policy Retain")
            )


def data_loss(facts: Facts, claim: Key, edited: dict[str, Object]) -> Note | None:
    """What happens to a claim's data if the undo deletes the claim. edited: volumes as the undo leaves them."""
    if facts.volumes is None:
        return Note(f"this deletes {claim}, and probably its data", key=claim, is_uncertain=True)
    bound = (each for each in facts.volumes.values() if at(each, "status", "phase") != "Released")
    volume = next((each for each in bound if claim_key(each) == claim), None)
    if volume is None:
        return None
    volume = edited.get(volume["metadata"]["name"], volume)
    if not goes_with_claim(volume):
        return Note(f"this deletes {claim}. Its data stays in PersistentVolume {volume['metadata']['name']}", key=claim)
    return _loss_note(facts, f"this deletes {claim}", claim, volume)


def reclaim_loss(facts: Facts, step: Step) -> Note | None:
    """A note about lost data, if after an edit a volume has the policy `Delete` and the volume's claim is gone."""
    has_other_claim = at(step.body, "spec", "claimRef", "uid") != at(step.live, "spec", "claimRef", "uid")
    is_released = has_other_claim or at(step.live, "status", "phase") != "Bound"
    if not is_released or not goes_with_claim(step.body):
        return None
    return _loss_note(facts, f"its claim is gone, so this deletes {step.key}", step.key, step.body)


def _loss_note(facts: Facts, what: str, key: Key, volume: Object) -> Note:
    if problem := facts.bin_problems.get(name_of(volume)):
        is_uncertain = problem.cause == "unknown"
        return Note(f"{what}; {problem}", key=key, is_for_good=not is_uncertain, is_uncertain=is_uncertain)
    if _goes_to_bin(volume):
        return Note(f"{what} and its data, which stays in the bin for a limited time", key=key)
    return Note(f"{what} and its data FOR GOOD", key=key, is_for_good=True)


def former_data_hint(facts: Facts, claim: Key, former: Object) -> str:
    """The hint for a deleted claim if another claim has taken its name."""
    volume, search = volume_key(former), facts.bins.get(claim)
    if search is not None and search.entry and _was_bound(facts, former):
        return f"to give the new claim the former data, run `{_bin_restore_command(claim, search.entry)} --stop-pods`"
    if volume.name in (facts.volumes or {}):
        return f"the former data is in {volume}. To get it back, delete the new claim"
    has_left_bin = search is not None and not search.problem and _was_bound(facts, former)
    if has_left_bin and (restore := _backup_restore_hint(claim, last_state(facts, volume), " --stop-pods")):
        return restore
    listing = command("knarr volume list -n {}", claim.namespace)
    return f"`{listing}` shows whether the bin has the former data, and `knarr volume restore` gives it to the claim"


def deletes_scaled_claims(workload: Object | None) -> bool:
    return bool(at(workload, "spec", "persistentVolumeClaimRetentionPolicy", "whenScaled") == "Delete")


def owning_pod_name(claim: Object | None) -> str:
    """The name of the pod that owns a claim, or "". A StatefulSet sets this owner to delete the claim with the pod."""
    name = at(claim, "metadata", "name") or ""
    pods = (each.get("name", "") for each in owners_of(claim) if each.get("kind") == "Pod")
    return next((pod for pod in pods if name.endswith(f"-{pod}")), "")


def ordinal_of(claim: Key) -> int:
    """The StatefulSet ordinal at the end of a claim's name. The claim must come from `claims_of`."""
    return int(claim.name.rpartition("-")[2])


def claims_of(stateful_set: Key, item: Object, candidates: Iterable[Key]) -> list[Key]:
    """The candidates that are claims of a StatefulSet's pods."""
    names = [at(each, "metadata", "name") or "" for each in at(item, "spec", "volumeClaimTemplates") or ()]
    patterns = [re.compile(rf"{re.escape(name)}-{re.escape(stateful_set.name)}-\d+") for name in names]
    return [
        each
        for each in candidates
        if each.is_a(PERSISTENT_VOLUME_CLAIMS)
        and each.namespace == stateful_set.namespace
        and any(pattern.fullmatch(each.name) for pattern in patterns)
    ]
