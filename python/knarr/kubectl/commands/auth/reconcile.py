"""kubectl auth reconcile"""

from typing import Final

from knarr.client.errors import AlreadyExists, Conflict, NotFound
from knarr.kubectl.auth.reconcile import RbacChange, needed_change
from knarr.kubectl.auth.rules import GROUP
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, collect_errors, raise_all
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.output import DRY_RUN, PRINT, dry_run_mode, result_printer
from knarr.kubectl.resource.builder import FILES, Item, read_manifests
from knarr.kubectl.session import Object, Place, Session

_ATTEMPTS: Final = 3  # Retry, because another client may create, change or delete the object at the same time.
_RULE: Final = ("verbs", "apiGroups", "resources", "resourceNames", "nonResourceURLs")
_SUBJECT: Final = ("kind", "apiGroup", "name", "namespace")


def _reconcile(session: Session, line: Line) -> None:
    flags = line.flags
    if not flags.filename:
        raise CommandError("must specify one of -f and -k")
    if line.words:
        raise CommandError("no arguments are allowed")
    dry = dry_run_mode(flags)
    if dry == "server":
        raise CommandError("--dry-run=server for command reconcile is not supported yet")
    show = result_printer(session, "reconciled")

    def reconcile(item: Item) -> None:
        resource = item.place.served.resource
        if resource.version != "v1":
            raise CommandError(f"only {GROUP}/v1 is supported: not {resource.api_version}")
        if resource.namespaced and not item.place.namespace:
            raise CommandError("resource name may not be empty")
        is_role = "roleRef" not in item.object
        remove_extra = flags.remove_extra_permissions if is_role else flags.remove_extra_subjects
        change = _reconcile_object(session, item.place, item.object, write=dry == "none", remove_extra=remove_extra)
        show(change.object)
        _print_change(session, change, remove_extra=remove_extra)

    errors: list[Exception] = []
    for item in read_manifests(session, flags, errors, local=True):
        with collect_errors(errors):
            if item.place.served.resource.group == GROUP:  # a file may contain other kinds, too
                reconcile(item)
    raise_all(errors)


def _reconcile_object(
    session: Session, place: Place, expected: Object, *, write: bool, remove_extra: bool
) -> RbacChange:
    for _ in range(_ATTEMPTS):
        try:
            existing = session.get(place.path())
        except NotFound:
            existing = None
        change = needed_change(existing, expected, remove_extra=remove_extra)
        if not write or change.protected or change.operation == "none":
            return change
        try:
            response = _write_change(session, place, change, existing)
        except AlreadyExists, Conflict, NotFound:
            continue
        return RbacChange(response, change.operation, change.missing, change.extra)
    raise CommandError("exceeded maximum attempts")


def _write_change(session: Session, place: Place, change: RbacChange, existing: Object | None) -> Object:
    if change.operation == "update":
        updated: Object = session.ask("PUT", place.path(), body=change.object)
        return updated
    if existing is not None:  # roleRef is immutable, so recreate the binding
        options = {"preconditions": {"uid": existing["metadata"]["uid"]}}
        session.ask("DELETE", place.path(), body=options)
    elif place.namespace:
        _ensure_namespace(session, place.namespace)
    created: Object = session.ask("POST", Place(place.served, place.namespace).path(), body=change.object)
    return created


def _ensure_namespace(session: Session, name: str) -> None:
    try:
        session.get(f"/api/v1/namespaces/{name}")
    except NotFound:
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
        session.ask("POST", "/api/v1/namespaces", body=namespace)


def _print_change(session: Session, change: RbacChange, *, remove_extra: bool) -> None:
    if change.operation == "none":
        return
    caveat = ", but object opted out (rbac.authorization.kubernetes.io/autoupdate: false)" if change.protected else ""
    session.warn(f"\treconciliation required {change.operation}{caveat}")
    is_role = "roleRef" not in change.object
    name, fields = ("rules", _RULE) if is_role else ("subjects", _SUBJECT)
    sections = {f"missing {name} added": change.missing, f"extra {name} removed": change.extra if remove_extra else []}
    for title, items in sections.items():
        if items:
            session.warn("\n".join([f"\t{title}:", *(f"\t\t{_format_struct(each, fields)}" for each in items)]))


def _format_struct(item: Object, fields: tuple[str, ...]) -> str:
    """Format an object as Go prints a struct: `{Verbs:[get] APIGroups:[] ...}`."""
    text = []
    for name in fields:
        value = item.get(name) or ([] if fields is _RULE else "")
        title = name.replace("api", "API") if name.startswith("api") else name[0].upper() + name[1:]
        text.append(f"{title}:[{' '.join(value)}]" if isinstance(value, list) else f"{title}:{value}")
    return f"{{{' '.join(text)}}}"


COMMAND = Command(
    usage="-f FILE [--remove-extra-permissions] [--remove-extra-subjects]",
    help="Make sure that roles have the rules of a file, and bindings the subjects.",
    run=_reconcile,
    flags=(
        *PRINT,
        *FILES,
        DRY_RUN,
        Flag("remove-extra-permissions", "Take away rules that the file does not have.", default=False),
        Flag("remove-extra-subjects", "Take away subjects that the file does not have.", default=False),
    ),
)
