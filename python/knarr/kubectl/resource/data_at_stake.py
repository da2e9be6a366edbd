"""Warns before a deletion: which claims would lose their data for good, and how many objects a CRD's deletion removes.

On a terminal, it also asks the user to confirm.
"""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Iterable
from functools import partial
from typing import Final

from knarr.client.bin_forecast import warnings_of_loss
from knarr.client.errors import ApiError
from knarr.client.pages import read_items
from knarr.client.resources import CUSTOM_RESOURCE_DEFINITIONS, NAMESPACES, PERSISTENT_VOLUME_CLAIMS
from knarr.diagnosis.data_table import ordinals_of
from knarr.kits.objects import at, name_of, namespace_of, owners_of
from knarr.kits.system.terminal import is_interactive
from knarr.kubectl.errors import CommandError
from knarr.kubectl.session import Object, Place, Session, warn_ahead_of_server

_BUILT_IN_WITH_CLAIMS: Final = ("namespaces", "persistentvolumeclaims", "statefulsets", "customresourcedefinitions")


def confirm_loss_of_data(session: Session, places: Iterable[Place], orphans: bool) -> None:
    """Warn about data that a deletion would lose, and ask the user to confirm.

    orphans: whether dependents stay. Raises CommandError if the user declines.
    """
    if not session.is_rehearsal:
        places = list(places)
        _confirm_custom_objects(session, places)
        _confirm(session, _doomed_claims(session, places, orphans))


def confirm_scaling(session: Session, workload: Object, replicas: int) -> None:
    """Ask before scaling down a StatefulSet that deletes the claims of its removed pods."""
    if session.is_rehearsal or at(workload, "spec", "persistentVolumeClaimRetentionPolicy", "whenScaled") != "Delete":
        return
    templates = workload["spec"].get("volumeClaimTemplates") or ()
    ordinals = ordinals_of(workload)[replicas:]
    names = {f"{name_of(each)}-{name_of(workload)}-{ordinal}" for each in templates for ordinal in ordinals}
    if names:
        _confirm(session, [each for each in _claims_in(session, namespace_of(workload)) if name_of(each) in names])


def _confirm(session: Session, claims: list[Object]) -> None:
    warnings = session.finish(warnings_of_loss(session.http, claims))
    for text in warnings:
        warn_ahead_of_server(session, text)
    if warnings and not session.is_kubectl and is_interactive():
        refusal = "the deletion is cancelled. Free some space on that disk, or back the claims up first"
        _ask("`knarr undo` cannot bring that data back. Delete it?", refusal)


def _confirm_custom_objects(session: Session, places: Iterable[Place]) -> None:
    if session.is_kubectl or not is_interactive():
        return
    definitions = (each for each in places if _is_resource(each, CUSTOM_RESOURCE_DEFINITIONS.group_resource))
    counts = {each.name: count for each in definitions if (count := _count_objects(session, each.name))}
    for name, count in counts.items():
        session.warn(f"warning: the CRD {name} has {count} {'object' if count == 1 else 'objects'}")
    if counts:
        _ask("A CRD's objects are deleted with it. Delete them?", "the deletion is cancelled")


def _count_objects(session: Session, definition: str) -> int:
    """The number of a CRD's objects in all namespaces; 0 if they cannot be listed."""
    served = next((each.resource for each in session.served if each.resource.group_resource == definition), None)
    try:
        page = session.get(served.path(), {"limit": "1"}) if served else {}
    except ApiError:  # A user may be allowed to delete but not to list, so skip the warning.
        return 0
    return len(page.get("items") or ()) + int(at(page, "metadata", "remainingItemCount") or 0)


def _ask(question: str, refusal: str) -> None:
    print(f"{question} [y/N]: ", end="", file=sys.stderr, flush=True)
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise CommandError(refusal)


def _doomed_claims(session: Session, places: Iterable[Place], orphans: bool) -> list[Object]:
    by_namespace: defaultdict[str, list[Place]] = defaultdict(list)
    for place in filter(_may_delete_claims, places):
        by_namespace[place.name if _is_resource(place, NAMESPACES.group_resource) else place.namespace].append(place)
    doomed = []
    for namespace, deleted in by_namespace.items():
        claims = _claims_in(session, namespace)
        doomed += [claim for claim in claims if any(_deletes_claim(each, claim, orphans) for each in deleted)]
    return doomed


def _claims_in(session: Session, namespace: str) -> list[Object]:
    try:
        return list(read_items(partial(session.ask, "GET", PERSISTENT_VOLUME_CLAIMS.path(namespace))))
    except ApiError:  # A user may be allowed to delete but not to list, so skip the warning.
        return []


def _is_resource(place: Place, group_resource: str) -> bool:
    return place.served.resource.group_resource == group_resource


def _may_delete_claims(place: Place) -> bool:
    resource = place.served.resource
    is_custom = "." in resource.group and not resource.group.endswith(".k8s.io")
    return is_custom or resource.plural in _BUILT_IN_WITH_CLAIMS


def _deletes_claim(place: Place, claim: Object, orphans: bool) -> bool:
    if _is_resource(place, NAMESPACES.group_resource):
        return True
    if _is_resource(place, PERSISTENT_VOLUME_CLAIMS.group_resource):
        return place.name == name_of(claim)
    owners = {(each["apiVersion"].rpartition("/")[0], each["kind"], each["name"]) for each in owners_of(claim)}
    if _is_resource(place, CUSTOM_RESOURCE_DEFINITIONS.group_resource):
        return any(group == place.name.partition(".")[2] for group, _, _ in owners)
    resource = place.served.resource
    return not orphans and (resource.group, resource.kind, place.name) in owners
