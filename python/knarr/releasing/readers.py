"""Finds the "readers": the workloads that use a ConfigMap or Secret that a release changes.

A reader need not be one of the release's own objects.
"""

from collections.abc import Sequence

from knarr.client.http import HttpClient
from knarr.client.workload_resources import workload_resources
from knarr.conventions.config_sources import Source, content_digest, find_uses
from knarr.conventions.pod_needs import pod_needs
from knarr.conventions.rollouts import RESTART_ON_CHANGE, is_on
from knarr.conventions.workload_kinds import ROLLOUT_KINDS
from knarr.kits.objects import annotations_of, name_of
from knarr.planning.writes import Write
from knarr.releasing.survey import list_all
from knarr.releasing.writes import (
    Effect,
    has_new_data,
    has_new_template,
    has_rollouts,
    is_new,
    pod_spec_of,
    ref_of_write,
)


def other_readers(http: HttpClient, writes: Sequence[Write]) -> list[Write]:
    """A no-op write for each reader outside these writes, so that the release watches it too.

    Raises ApiError.
    """
    changed = _changed_configuration(writes)
    own = {ref_of_write(each) for each in writes}
    others = [
        Write(resource, namespace, name_of(item), item, item)
        for namespace in sorted({namespace for _, namespace, _ in changed})
        for resource in workload_resources(ROLLOUT_KINDS)
        for item in list_all(http, resource, namespace) or ()
    ]
    return [each for each in others if ref_of_write(each) not in own and _reads(each, changed)]


def unlisted_readers(http: HttpClient, writes: Sequence[Write]) -> list[str]:
    """A clause about each kind of workload that may have readers, but that the user may not list. Raises ApiError."""
    return [
        f"which workloads read the changed configuration: you may not list {resource.plural} in {namespace}"
        for namespace in sorted({namespace for _, namespace, _ in _changed_configuration(writes)})
        for resource in workload_resources(ROLLOUT_KINDS)
        if list_all(http, resource, namespace) is None
    ]


def readers(writes: Sequence[Write], *, are_restarted: bool) -> list[Write]:
    """The workloads that read a changed ConfigMap or Secret, but get no new pods from the release itself.

    are_restarted: True selects the readers that knarr restarts, and False those that keep running with the old values.
    A reader that asks for restarts, but uses none of the changed values, is in neither group.
    """
    changed = _changed_configuration(writes)
    found = (each for each in writes if not is_new(each) and not has_new_template(each) and _reads(each, changed))
    return [each for each in found if _will_restart(each, writes) is are_restarted]


def _will_restart(reader: Write, writes: Sequence[Write]) -> bool | None:
    """Whether knarr's controller restarts a reader. None if there is no need to."""
    assert reader.after is not None
    # The controller does not know the earlier values of a workload that has only just asked for restarts.
    has_asked = all(is_on(annotations_of(each), RESTART_ON_CHANGE) for each in (reader.before, reader.after))
    if not has_asked or reader.after["spec"].get("paused"):
        return False
    uses = find_uses(pod_spec_of(reader.after))
    digests = [
        (content_digest(use, each.before), content_digest(use, each.after))
        for each in writes
        if each.namespace == reader.namespace and has_new_data(each)
        if (use := uses.get(Source(each.resource.kind, each.name)))
    ]
    if not all(new for _, new in digests):  # A key is missing, so a new pod could not start.
        return False
    is_noted = not reader.done.isdisjoint([Effect.RELOAD_DUE, Effect.RELOADED])
    return is_noted or any(old and old != new for old, new in digests) or None


def _changed_configuration(writes: Sequence[Write]) -> set[tuple[str, str, str]]:
    return {(each.resource.kind, each.namespace, each.name) for each in writes if has_new_data(each)}


def _reads(write: Write, configuration: set[tuple[str, str, str]]) -> bool:
    if not (configuration and write.after and has_rollouts(write.after)) or write.after["spec"].get("replicas") == 0:
        return False
    needs = (each for each in pod_needs(pod_spec_of(write.after)) if not each.is_for_pulls)
    return any((each.kind, write.namespace, each.name) in configuration for each in needs)
