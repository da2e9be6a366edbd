"""kubectl scale: changes the number of pods."""

from contextlib import suppress
from typing import Final

from knarr.client.errors import Conflict
from knarr.kits.polling import Polls
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, raise_all
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.printers.output import DRY_RUN, PRINT, dry_run_mode, result_printer
from knarr.kubectl.resource.builder import ALL, FILES, SELECTOR
from knarr.kubectl.resource.mutation import RECORD, mutation_params, patch_cause
from knarr.kubectl.resource.update import fetch_all
from knarr.kubectl.session import Object, Place, Session

_RETRY_SECONDS: Final = 300.0  # how long conflicts are retried


def _scale(session: Session, line: Line) -> None:
    flags = line.flags
    if flags.replicas < 0:
        raise CommandError("The --replicas=COUNT flag is required, and COUNT must be greater than or equal to 0")
    if flags.current_replicas < -1:
        raise CommandError("The --current-replicas must specify an integer of -1 or greater")
    show = result_printer(session, "scaled")
    how = dry_run_mode(flags)
    items, errors = fetch_all(session, line)
    if flags.resource_version and len(items) > 1:
        raise CommandError("cannot use --resource-version with multiple resources")
    if not items:
        raise_all(errors or [CommandError("no objects passed to scale")])
    for place, item, _ in items:
        replicas = flags.replicas
        if how != "client":
            replicas = _set_replicas(session, place, flags, mutation_params(flags))["spec"].get("replicas", 0)
            patch_cause(session, place, mutation_params(flags))
        if flags.timeout and how == "none":
            _wait_for_replicas(session, place, flags)
        if place.served.resource.group in ("", "apps"):  # Other kinds may keep the replica count elsewhere.
            item["spec"] = (item.get("spec") or {}) | {"replicas": replicas}
        show(item)
    raise_all(errors)


def _set_replicas(session: Session, place: Place, flags: Flags, params: dict[str, str]) -> Object:
    """Set the replicas and return the Scale. Preconditions are checked atomically. Raises CommandError."""
    path = place.path("scale")
    if flags.current_replicas == -1 and not flags.resource_version:
        return session.patch(path, "merge", {"spec": {"replicas": flags.replicas}}, params)
    for _ in Polls(_RETRY_SECONDS, 1):
        scale: Object = session.get(path)
        _check_preconditions(scale, flags)
        scale["spec"]["replicas"] = flags.replicas
        with suppress(Conflict):
            updated: Object = session.ask("PUT", path, params, scale)
            return updated
    raise CommandError("timed out waiting for the condition")


def _check_preconditions(scale: Object, flags: Flags) -> None:
    size, version = scale["spec"].get("replicas", 0), scale["metadata"]["resourceVersion"]
    if flags.current_replicas not in (-1, size):
        raise CommandError(f"Expected replicas to be {flags.current_replicas}, was {size}")
    if flags.resource_version not in ("", version):
        raise CommandError(f"Expected resource version to be {flags.resource_version}, was {version}")


def _wait_for_replicas(session: Session, place: Place, flags: Flags) -> None:
    """Wait until the workload has the requested replicas, or somebody else scales it."""
    for _ in Polls(flags.timeout, 1):
        scale = session.get(place.path("scale"))
        wanted = scale["spec"].get("replicas", 0)
        if wanted != flags.replicas or scale["status"].get("replicas", 0) == wanted:
            return
    raise CommandError(f'timed out waiting for "{place.name}" to be synced')


COMMAND = Command(
    usage="--replicas=NUMBER (TYPE NAME | TYPE/NAME | -f FILE) [flags]",
    help="Change the number of pods of a deployment, replica set, stateful set or replication controller.",
    run=_scale,
    flags=(
        *PRINT,
        *FILES,
        ALL,
        SELECTOR,
        DRY_RUN,
        RECORD,
        Flag("replicas", "The new number of pods.", default=0, required=True),
        Flag("current-replicas", "Only scale an object that has this number now.", default=-1),
        Flag("resource-version", "Only scale the object if it has this resource version."),
        Flag("timeout", "How long to wait for the pods. 0: do not wait.", default=0.0),
    ),
)
