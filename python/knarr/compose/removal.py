"""Removes services. `down` removes all of them, and `up` removes those that are no longer in the Compose file."""

from collections.abc import Callable, Collection, Sequence
from typing import Final

from knarr.client.resources import PODS
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import wait_until
from knarr.compose import silent_nodes
from knarr.compose.deployed import DEPENDS_ON as DEPENDS_ON
from knarr.compose.deployed import dependents_first
from knarr.compose.mount_records import changed_annotations
from knarr.compose.names import object_name, reference_to
from knarr.compose.stored import DATA, ONE_OFF, ROUTES, WORKLOADS, Stored, service_of
from knarr.compose.waiting import Show
from knarr.kits.deadline import Deadline
from knarr.kits.objects import Object, at, is_active, labels_of, name_of
from knarr.releasing.missing_data import find_missing_data
from knarr.releasing.server_checks import NotRead

CLAIM: Final = "PersistentVolumeClaim"


def require_no_last_copies(stored: Stored, workloads: Sequence[Object]) -> None:
    """Raises Refusal if a pod of these workloads may hold the last copy of a volume's data. Raises ApiError.

    That is the case if the volume's directory was deleted while the pod was running, or if that cannot be checked.
    """
    try:
        missing = find_missing_data(stored.client, workloads)
    except NotRead as error:
        problem = f"cannot check whether a pod holds the only copy of its data: {error}"
        raise Refusal(problem, "remove the cause, or take the risk with --yes") from None
    for each in missing:
        if each.last_copy:
            raise Refusal(each.last_copy, f"{each.rescue_hint}. To stop it anyway, add --yes")


def stop_workloads(stored: Stored, workloads: Sequence[Object], show: Show, deadline: Deadline) -> None:
    """Stop the workloads, each before the workloads that it depends on. Raises Refusal, ApiError."""
    for claim in stored.own(CLAIM) if workloads else ():
        if annotations := changed_annotations(claim, workloads):
            stored.patch(claim, {"metadata": {"annotations": annotations}})
    for group in dependents_first(workloads):
        _delete_and_wait(stored, group, deadline)
        for each in group:
            show(name_of(each), "removed")


def _stop_one_offs(stored: Stored, staying: Collection[str], deadline: Deadline) -> None:
    """Stop the pods of `compose run`, which may hold the volumes."""

    def running() -> list[Object]:
        return [each for each in stored.one_offs() if labels_of(each)[ONE_OFF] not in staying]

    def pending() -> str:
        jobs = running()
        _hurry_pods(stored, jobs)
        return ", ".join(map(reference_to, jobs))

    stored.delete(running())
    wait_until("the deletion", pending, deadline, _hint(stored))


def _hurry_pods(stored: Stored, items: Sequence[Object]) -> None:
    """Deal with the pods of the workloads among these deleted objects, if their nodes do not respond."""
    if names := {service_of(each) for each in items if each["kind"] in WORKLOADS}:
        silent_nodes.abandon_or_refuse(stored, [each for each in stored.pods() if service_of(each) in names])


def _hint(stored: Stored) -> str:
    return f"`knarr why -n {stored.namespace}` says what holds it"


def _claims_of(workloads: Sequence[Object]) -> set[str]:
    volumes = (volume for each in workloads for volume in each["spec"]["template"]["spec"].get("volumes") or ())
    return {each["persistentVolumeClaim"]["claimName"] for each in volumes if "persistentVolumeClaim" in each}


def _delete_and_wait(stored: Stored, items: Sequence[Object], deadline: Deadline) -> None:
    def pending() -> str:
        left = stored.remaining(items)
        _hurry_pods(stored, left)
        if claims := {name_of(each) for each in left if each["kind"] == CLAIM}:
            _require_unused(stored, claims)
        return ", ".join(map(reference_to, left))

    stored.delete(items)
    wait_until("the deletion", pending, deadline, _hint(stored))


def _require_unused(stored: Stored, claims: set[str]) -> None:
    """Raises Refusal if a pod that nobody has told to stop holds one of these deleted claims."""
    for pod in filter(is_active, stored.list_of(PODS, {})):
        used = claims & {at(each, "persistentVolumeClaim", "claimName") for each in pod["spec"].get("volumes") or ()}
        if used and pod["spec"].get("nodeName"):
            problem = f"the volume {min(used)} is deleted only when the pod {name_of(pod)} has stopped using it"
            raise Refusal(problem, _hint(stored))


def down(
    stored: Stored,
    confirm: Callable[[list[Object]], None] | None,
    show: Show,
    seconds: float,
    inactive: Collection[str] = (),
    *,
    is_confirmed: bool = False,
) -> list[str] | None:
    """Remove a project. Returns the claims that stay, or None if the project has no objects. Raises Refusal, ApiError.

    confirm: is called with the claims before they are deleted, and may raise. If it is None, the claims are kept.
    inactive: the services of other profiles. They stay, and so does each claim that may be theirs.
    is_confirmed: whether to stop even a pod that may hold the last copy of a volume.
    """
    names = set(map(object_name, inactive))
    claims = stored.own(CLAIM)
    everything = stored.own(*WORKLOADS)
    others = stored.own(*ROUTES, *DATA)
    if not (claims or everything or others):
        return None
    staying = [each for each in everything if service_of(each) in names]
    workloads = [each for each in everything if each not in staying]
    if staying:  # The remaining services need the project's NetworkPolicy too.
        others = [each for each in others if service_of(each) not in {"", *names}]
    deleted = claims if confirm else []
    if names:
        deleted = [each for each in deleted if name_of(each) in _claims_of(workloads) - _claims_of(staying)]
    one_offs = [each for each in stored.one_offs() if labels_of(each)[ONE_OFF] not in names]
    if not is_confirmed:
        require_no_last_copies(stored, [*workloads, *one_offs])
    if confirm and deleted:
        confirm(deleted)
    deadline = Deadline(seconds)
    _stop_one_offs(stored, names, deadline)
    stop_workloads(stored, workloads, show, deadline)
    _delete_and_wait(stored, others, deadline)
    _delete_and_wait(stored, deleted, deadline)
    for each in deleted:
        show(name_of(each), "volume deleted")
    return [name_of(each) for each in claims if each not in deleted]
