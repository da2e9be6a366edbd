"""kubectl delete: deletes objects and waits until they are gone."""

import sys
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from knarr.client.errors import ApiError, NotFound
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, Exit, raise_all
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.printers.output import DRY_RUN
from knarr.kubectl.resource import raw
from knarr.kubectl.resource.builder import ALL, ALL_NAMESPACES, FIELD_SELECTOR, FILES, SELECTOR
from knarr.kubectl.resource.delete import (
    DELETE_FLAGS,
    DeleteOptions,
    delete_objects,
    deletion_targets,
    wait_for_deletions,
)
from knarr.kubectl.session import Place, Session
lazy from knarr.client.history import Filters, read_latest

_WITH_DATA: Final = ("namespaces", "persistentvolumeclaims", "customresourcedefinitions.apiextensions.k8s.io")


def _delete(session: Session, line: Line) -> None:
    flags = line.flags
    if flags.raw:
        if flags.interactive:
            raise CommandError("--interactive can not be used with --raw")
        return raw.send(session, "DELETE")
    grace = _grace_period(flags)
    if flags.output not in ("", "name"):
        raise CommandError(f"unexpected -o output mode: {flags.output}. We only support '-o name'")
    if flags.all and (flags.selector or flags.field_selector):
        raise CommandError("setting 'all' parameter but found a non empty selector.")
    if flags.force and grace > 0:
        raise CommandError("--force and --grace-period greater than 0 cannot be specified together")
    how = DeleteOptions.of(session, flags, grace)
    if flags.force:
        session.warn(
            "Warning: Immediate deletion does not wait for confirmation that the running resource has been terminated. "
            "The resource may continue to run on the cluster indefinitely."
        )
    errors: list[Exception] = []
    found: Iterator[tuple[Place, str]] = deletion_targets(session, line, errors)
    if flags.interactive:
        found = iter(_confirm(session, list(found)))
    if session.flags.namespace and not flags.all_namespaces:
        found = _warn_if_cluster_scoped(session, found)
    tried = delete_objects(session, found, how, errors)
    selected = flags.all or flags.selector or flags.field_selector
    if flags.ignore_not_found or (selected and not flags.is_given("ignore-not-found")):
        errors = [error for error in errors if not isinstance(error, NotFound)]
    raise_all(errors)
    if not tried:
        session.say("No resources found")
    elif flags.wait and how.dry == "none":
        wait_for_deletions(session, tried, flags.timeout)
    if how.dry == "none" and sys.stderr.isatty():
        _point_to_undo(session, [place for place, _ in tried])


def _point_to_undo(session: Session, deleted: list[Place]) -> None:
    """Suggest `knarr undo` after deleting an object that holds data, if the history has recorded the deletion."""
    place = next((each for each in deleted if each.served.resource.group_resource in _WITH_DATA), None)
    if place is None:
        return
    resource = place.served.resource
    filters: Filters = {"group": resource.group, "resource": resource.plural, "name": place.name}
    filters["namespace"] = place.namespace if resource.namespaced else ""
    with suppress(ApiError):
        history = session.finish(read_latest(session.http, limit=1, **filters))
        for entry in history.entries:
            # Give no hint if the history is stale, because its latest entry might be an earlier deletion.
            if entry.changes[-1].verb == "delete" and not history.stale:
                session.warn(f"hint: `knarr undo {entry.id}` takes this back")


def _grace_period(flags: Flags) -> int:
    """The grace period. 0 needs --force, so that nobody loses data by accident."""
    grace: int = flags.grace_period
    if flags.now:
        if grace != -1:
            raise CommandError("--now and --grace-period cannot be specified together")
        return 1
    if flags.force:
        return max(grace, 0)
    return grace or 1


def _confirm(session: Session, found: list[tuple[Place, str]]) -> list[tuple[Place, str]]:
    if not found:
        return found
    session.say(f"You are about to delete the following {len(found)} resource(s):")
    for place, _ in found:
        session.say(str(place))
    session.say("Do you want to continue? (y/N): ", end="")
    sys.stdout.flush()
    if sys.stdin.readline().strip().lower() == "y":
        return found
    session.say("deletion is cancelled")
    raise Exit(0)


def _warn_if_cluster_scoped(session: Session, found: Iterator[tuple[Place, str]]) -> Iterator[tuple[Place, str]]:
    """Warn once before a cluster-scoped object is deleted."""
    warned = False
    for place, source in found:
        if not warned and not place.served.resource.namespaced:
            session.warn("Warning: deleting cluster-scoped resources, not scoped to the provided namespace")
            warned = True
        yield place, source


COMMAND = Command(
    usage="(TYPE NAME... | TYPE/NAME... | TYPE -l SELECTOR | TYPE --all | -f FILE) [flags]",
    help="Delete objects. The command waits until they are gone; a pod has time to stop before that.",
    run=_delete,
    flags=(
        *FILES,
        SELECTOR,
        FIELD_SELECTOR,
        ALL,
        ALL_NAMESPACES,
        *DELETE_FLAGS,
        Flag("now", "Stop pods immediately. The same as --grace-period=1.", default=False),
        Flag("force", "Do not wait until a pod has stopped. It may go on running on its node.", default=False),
        Flag("wait", "Wait until the objects are gone.", default=True),
        Flag("ignore-not-found", "A missing object is no error. The default with a selector.", default=False),
        raw.RAW,
        Flag("interactive", "Ask before deleting.", default=False, short="i"),
        DRY_RUN,
        Flag("output", "name: print only names.", short="o"),
    ),
)
