"""kubectl apply: creates or changes objects so that they match files.

Client-side (the default), kubectl compares three states: the live object, the file, and the annotation with what was
applied last. Server-side, it sends the file, and the server compares.

Source: kubectl `pkg/cmd/apply/apply.go`.
"""

from collections.abc import Mapping
from typing import Any, Final

from knarr.client.errors import ApiError, Conflict, Invalid, NotFound
from knarr.conventions.release_gate import GATE
from knarr.kits.objects import annotations_of
from knarr.kubectl.apply.managed_fields import CLIENT_SIDE, RETRY_NOTE, field_manager_name, migrate_to_server_side
from knarr.kubectl.apply.patcher import Patcher
from knarr.kubectl.apply.prune import PRUNE, find_stale, prunable_kinds
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, Exit, collect_errors, raise_all
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.printers.output import DRY_RUN, PRINT, dry_run_mode, result_printer, without_metadata
from knarr.kubectl.resource.builder import ALL, FILES, SELECTOR, Item, hinting, read_manifests, require_only_files
from knarr.kubectl.resource.delete import (
    DELETE_FLAGS,
    DeleteOptions,
    confirm_deletion,
    delete_object,
    wait_for_deletions,
)
from knarr.kubectl.resource.mutation import (
    LAST_APPLIED,
    RECORD,
    SUBRESOURCE,
    VALIDATE,
    compact_json,
    describe_place,
    field_manager_flag,
    last_applied,
    mutation_params,
    require_name,
    warn_if_deleting,
    with_last_applied,
    with_source,
)
from knarr.kubectl.session import Object, Place, Session
lazy from knarr.kubectl.apply.atomic import apply_atomically

_DELETE_TIMEOUT_SECONDS: Final = 300.0  # how long --force waits for a deletion, in seconds
_ATOMIC: Final = Flag("atomic", "Check first, wait until it works, and take it all back if it does not.", default=False)
_OF_ATOMIC: Final = (
    Flag("watch", "With --atomic: how long to watch for crashes at the end.", 10.0, has_plain_seconds=True),
    Flag("accept", "With --atomic: harms and unknowns that do not count, as for `knarr plan`.", (), commas=True),
    Flag("rollback", "With --atomic: safe (not after data may have changed), always or never.", "safe"),
)
_CONFLICT_ADVICE: Final = """
Please review the fields above--they currently have other managers. Here
are the ways you can resolve this warning:
* If you intend to manage all of these fields, please re-run the apply
  command with the `--force-conflicts` flag.
* If you do not intend to manage all of the fields, please edit your
  manifest to remove references to the fields that should keep their
  current managers.
* You may co-own fields by updating your manifest to match the existing
  value; in this case, you'll become the manager if the other manager(s)
  stop managing the field (remove it from their configuration).
See https://kubernetes.io/docs/reference/using-api/server-side-apply/#conflicts"""


def _run(session: Session, line: Line) -> None:
    flags = line.flags
    require_only_files(line)
    _validate_flags(flags)
    # Skip this check for `knarr plan`. That command has its own --accept flag, and --atomic does not affect the plan.
    if not session.is_rehearsal:
        _validate_atomic_flags(flags)
    kinds = prunable_kinds(session, flags.prune_allowlist) if flags.prune else []
    apply = _apply_server_side if flags.server_side else _apply_client_side
    errors: list[Exception] = []
    items = list(read_manifests(session, flags, errors))
    if not items and not errors:
        raise CommandError("no objects passed to apply")
    params = mutation_params(flags) | {"fieldManager": field_manager_name(flags)}
    if flags.atomic and not session.is_rehearsal:
        _run_atomically(session, items, errors, params, kinds)
        return
    results: list[Object] = []
    for item in items:
        with collect_errors(errors), hinting(session, item.source, item.object):
            if not item.place.name and item.object["metadata"].get("generateName"):
                raise CommandError(
                    f"from {item.object['metadata']['generateName']}: cannot use generate name with apply"
                )
            result, operation = apply(session, item, params)
            results.append(result)
            if flags.output in ("", "name"):
                result_printer(session, operation)(result)
    raise_all(errors)
    _print_objects(session, results)
    if flags.prune:
        _prune(session, items, results, kinds)


def _print_objects(session: Session, results: list[Object]) -> None:
    if session.flags.output not in ("", "name"):
        whole = {"apiVersion": "v1", "kind": "List", "metadata": {}, "items": results}
        result_printer(session, "")(results[0] if len(results) == 1 else whole)


def _run_atomically(
    session: Session, items: list[Item], errors: list[Exception], params: Mapping[str, str], kinds: list[Any]
) -> None:
    raise_all(errors)
    places = set()
    for item in items:
        if not item.place.name:
            raise CommandError(f"with --atomic, each object needs a name, and one in {item.source} has none")
        if item.place in places:
            raise CommandError(f"with --atomic, each object may be given only once, and {item.place} is repeated")
        places.add(item.place)
    apply = _apply_server_side if session.flags.server_side else _apply_client_side
    results, code = apply_atomically(
        session, items, apply, params, lambda uids: _items_to_prune(session, items, uids, kinds)
    )
    _print_objects(session, results)
    if code:
        raise Exit(code)


def _validate_flags(flags: Flags) -> None:
    how = dry_run_mode(flags)
    if flags.force_conflicts and not flags.server_side:
        raise CommandError("--force-conflicts only works with --server-side")
    if how == "client" and flags.server_side:
        raise CommandError("--dry-run=client doesn't work with --server-side (did you mean --dry-run=server instead?)")
    if flags.server_side and flags.force:
        raise CommandError("--force cannot be used with --server-side")
    if how == "server" and flags.force:
        raise CommandError("--dry-run=server cannot be used with --force")
    if flags.all and flags.selector:
        raise CommandError("cannot set --all and --selector at the same time")
    if flags.prune and flags.force:
        raise CommandError("--force cannot be used with --prune")
    if flags.prune and not flags.all and not flags.selector:
        raise CommandError(
            "all resources selected for prune without explicitly passing --all. To prune all resources, pass the --all "
            "flag. If you did not mean to prune all resources, specify a label selector"
        )
    if flags.prune and flags.server_side:
        raise CommandError("--prune is in alpha and doesn't currently work on objects created by server-side apply")
    if flags.subresource and not flags.server_side:
        raise CommandError("--subresource can only be specified for --server-side")


def _validate_atomic_flags(flags: Flags) -> None:
    if not flags.atomic:
        if given := [each.name for each in _OF_ATOMIC if flags.is_given(each.name)]:
            raise CommandError(f"--{given[0]} only works with --atomic")
        return
    conflicts = {
        "--dry-run": (dry_run_mode(flags) != "none", "`knarr plan apply` shows what it would do"),
        "--force": (flags.force, "it deletes an object before its successor has worked"),
        "--subresource": (flags.subresource, "that cannot be taken back"),
        "--cascade=orphan": (flags.cascade in ("orphan", "false"), "the orphans would stay if it went back"),
    }
    for name, (is_given, reason) in conflicts.items():
        if is_given:
            raise CommandError(f"{name} cannot be used with --atomic: {reason}")
    if flags.rollback not in ("safe", "always", "never"):
        raise CommandError(f'--rollback must be safe, always or never, not "{flags.rollback}"')
    if flags.watch < 0 or flags.timeout < 0:
        raise CommandError("--watch and --timeout cannot be negative")


# ---- server-side ----


def _apply_server_side(session: Session, item: Item, params: Mapping[str, str]) -> tuple[Object, str]:
    flags, place = session.flags, item.place
    forced = {**params, "force": str(flags.force_conflicts).lower()}

    require_name(place)

    def send() -> Object:
        return session.patch(place.path(flags.subresource), "apply", item.object, forced)

    try:
        result = send()
    except Conflict as error:
        raise CommandError(error.message + _CONFLICT_ADVICE) from None
    result, again = migrate_to_server_side(session, place, result, params)
    if again:
        try:
            result = send()
        except ApiError as error:
            what = "failed to re-apply configuration after performing Server-Side Apply migration."
            session.warn(f"Warning: {what} {RETRY_NOTE} {error.message}")
    warn_if_deleting(session, result)
    return result, "serverside-applied"


# ---- client-side ----


def _apply_client_side(session: Session, item: Item, params: Mapping[str, str]) -> tuple[Object, str]:
    place, dry = item.place, dry_run_mode(session.flags)
    wanted = _with_configuration(item.object)
    try:
        require_name(place)
        live = session.get(place.path())
    except NotFound:
        wanted = _without_nulls(wanted)
        return wanted if dry == "client" else _create(session, item, wanted, params), "created"
    except (ApiError, CommandError) as error:
        verb = f"retrieving current configuration of:\n{describe_place(place)}\nfrom server for:"
        raise with_source(error, verb, item.source) from None
    if not last_applied(live):
        apply = f"{session.program} apply"
        session.warn(
            f"Warning: resource {place.served.resource.plural}/{place.name} is missing the {LAST_APPLIED} annotation "
            f"which is required by {apply}. {apply} should only be used on resources created declaratively by either "
            f"{session.program} create --save-config or {apply}. The missing annotation will be patched automatically."
        )
    update = Patcher(session, place, wanted, params, overwrite=session.flags.overwrite)
    try:
        result = update.send(live, locally=dry == "client")
    except (ApiError, CommandError) as error:
        if session.flags.force and isinstance(error, (Conflict, Invalid)):
            return _recreate(session, item, live, wanted, params), "configured"
        verb = f"applying patch:\n{compact_json(update.patch)}\nto:\n{describe_place(place)}\nfor:"
        raise with_source(with_source(error, "patching", item.source), verb, item.source) from None
    warn_if_deleting(session, result)
    return result, "configured" if update.patch else "unchanged"


def _with_configuration(item: Object) -> Object:
    """Add the last-applied annotation.

    Its value omits the GATE annotation, because GATE comes from a release and not from the user.
    """
    annotations = dict(annotations_of(item))
    if (gate := annotations.pop(GATE, None)) is None:
        return with_last_applied(item)
    wanted = with_last_applied(item | {"metadata": item["metadata"] | {"annotations": annotations}})
    wanted["metadata"]["annotations"][GATE] = gate
    return wanted


def _create(session: Session, item: Item, wanted: Object, params: Mapping[str, str]) -> Object:
    place = Place(item.place.served, item.place.namespace)
    try:
        created: Object = session.ask("POST", place.path(), params, without_metadata(wanted, "resourceVersion"))
    except ApiError as error:
        raise with_source(error, "creating", item.source) from None
    return created


def _recreate(session: Session, item: Item, live: Object, wanted: Object, params: Mapping[str, str]) -> Object:
    """Delete and recreate the object. If the server rejects the new version, restore the old one."""
    flags = session.flags
    how = DeleteOptions.of(session, flags)
    confirm_deletion(session, [item.place], how)
    uid = delete_object(session, item.place, how)
    wait_for_deletions(session, [(item.place, uid)], flags.timeout or _DELETE_TIMEOUT_SECONDS)
    try:
        return _create(session, item, wanted, params)
    except ApiError:
        _create(session, item, live, params)
        raise


def _without_nulls(value: Any) -> Any:
    """Drop null fields: in a manifest they mean "absent", but in a patch they would delete the field."""
    if isinstance(value, dict):
        return {name: _without_nulls(each) for name, each in value.items() if each is not None}
    return [_without_nulls(each) for each in value] if isinstance(value, list) else value


# ---- pruning ----


def _items_to_prune(session: Session, items: list[Item], uids: set[str], kinds: list[Any]) -> list[Item]:
    namespaces = {item.place.namespace for item in items if item.place.namespace}
    namespaces |= {session.flags.namespace} if session.flags.namespace else set()
    return list(find_stale(session, kinds, sorted(namespaces), uids))


def _prune(session: Session, items: list[Item], results: list[Object], kinds: list[Any]) -> None:
    flags = session.flags
    how = DeleteOptions.of(session, flags)
    uids = {result["metadata"].get("uid", "") for result in results}
    show = result_printer(session, "pruned")
    pruned = []
    stale = _items_to_prune(session, items, uids, kinds)
    confirm_deletion(session, [item.place for item in stale], how)
    for item in stale:
        if how.dry != "client":
            pruned.append((item.place, delete_object(session, item.place, how)))
        show(item.object)
    if flags.wait and how.dry == "none":
        wait_for_deletions(session, pruned, flags.timeout)


COMMAND = Command(
    usage="-f FILE [flags]",
    help="Create or change objects so that they match files. What others have changed stays.",
    run=_run,
    flags=(
        *PRINT,
        *FILES,
        SELECTOR,
        ALL,
        DRY_RUN,
        VALIDATE,
        field_manager_flag(CLIENT_SIDE),
        Flag("server-side", "Let the server merge the changes, and track who owns which field.", default=False),
        Flag("force-conflicts", "With --server-side: take fields from their owners.", default=False),
        SUBRESOURCE,
        Flag("force", "Delete and create an object if it cannot be changed.", default=False),
        *DELETE_FLAGS,
        *PRUNE,
        Flag("wait", "With --prune: wait until the pruned objects are gone.", default=False),
        Flag("overwrite", "false: fail instead of changing fields that others have changed.", default=True),
        Flag("openapi-patch", "Has no effect: patches follow the built-in types of Kubernetes.", default=True),
        RECORD,
        _ATOMIC,
        *_OF_ATOMIC,
    ),
)
