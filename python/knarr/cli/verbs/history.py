"""knarr history: lists who changed what, and erases an object's history."""

import re
import sys
from dataclasses import dataclass
from typing import IO, Any, Final
lazy import json
lazy import shlex

import click

from knarr.cli.colors import highlight
from knarr.cli.entry_ids import ENTRY_ID, split_entry_id
from knarr.cli.global_flags import given_flags, open_session, session_flags
from knarr.cluster.refusal import Refusal
from knarr.kits.text.color import paint
from knarr.kits.text.printing import echo, join_lines, print_data
lazy from knarr.cli import history_report
lazy from knarr.cli.client_setup import use_utf8_output
lazy from knarr.cli.history_report import View, entry_lines
lazy from knarr.client.deletion_causes import deletion_cause, is_deletion
lazy from knarr.client.errors import ApiError, Forbidden, InputError, NotFound
lazy from knarr.client.field_diff import LAST_APPLIED
lazy from knarr.client.history import Change, Filters, History, erase_history, permission_hint
lazy from knarr.client.history_commands import read_commands
lazy from knarr.client.kubeconfig import ConfigError
lazy from knarr.client.last_applied import has_former_values
lazy from knarr.client.resources import NAMESPACES
lazy from knarr.codec import yaml_dump
lazy from knarr.kits import clock
lazy from knarr.kits.objects import Object
lazy from knarr.kubectl.errors import CommandError, format_for_user
lazy from knarr.kubectl.session import Session
lazy from knarr.kubectl.similar_objects import similar_workload
lazy from knarr.sdk.history import period, select_changes
lazy from knarr.sdk.kinds import ALL, Kinds

_MISTYPED_ID: Final = re.compile(r"(?=.*[0-9])[0-9a-fA-F]{4,}")
_FIELD: Final = re.compile(r"metadata\.(name|namespace)==?([^=!,]+)")
_ERASE_SECONDS_MAX: Final = 600.0  # Each master rewrites its whole store.
_CAUSES_MAX: Final = 20  # The most deletions whose cause is looked up.


@dataclass(slots=True, kw_only=True)
class _Request:
    """The command line."""

    arguments: tuple[str, ...]
    namespace: str
    all_namespaces: bool
    since: str | None
    until: str | None
    by: str | None
    selector: str
    field_selector: str
    with_details: bool
    entry: str | None
    limit: int
    output: str
    show_secrets: bool
    erase: bool
    yes: bool


@click.command()
@click.argument("arguments", metavar="[ID] [KIND[/NAME]]", nargs=-1)
@click.option("-n", "--namespace", metavar="NAME", default="", help="The namespace.  [default: as for kubectl]")
@click.option("-A", "--all-namespaces", is_flag=True, help="The whole cluster, including objects without a namespace.")
@click.option("--since", metavar="TIME", help="Only after this time: 2h ago, today at 10:00, or '2026-01-31 10:00'.")
@click.option("--until", metavar="TIME", help="Only before this time.")
@click.option("--by", metavar="USER", help="Only the changes of this user.")
@click.option("-l", "--selector", metavar="SELECTOR", default="", help="Only objects with these labels.")
@click.option("--field-selector", metavar="SELECTOR", default="", help="metadata.name=NAME, metadata.namespace=NAME.")
@click.option("--all", "with_details", is_flag=True, help="Also what controllers wrote, and status.")
@click.option("--entry", metavar="ID", help="Only this entry, in full.")
@click.option("--limit", metavar="N", type=click.IntRange(0), default=20, help="Entries; 0 for all.  [default: 20]")
@click.option("-o", "--output", type=click.Choice(["text", "json", "yaml"]), default="text", show_default=True)
@click.option("--show-secrets", is_flag=True, help="Print the values of Secrets.")
@click.option("--erase", is_flag=True, help="Erase the history of one object, for good.")
@click.option("-y", "--yes", is_flag=True, help="With --erase, do not ask.")
@session_flags
def command(**given: Any) -> None:
    """List who changed what, when and with which program.

    It shows an object, also a deleted one, a kind, or everything in a namespace, newest first. The requests of one
    command are one entry, which `knarr history ID` prints in full and `knarr undo ID` takes back. It takes kubectl's
    global flags, such as --context."""
    request = _Request(**given)
    _validate(request)
    session = open_session(request.namespace)
    use_utf8_output()
    if request.by is None and any(word.partition("=")[0] == "--user" for word in given_flags()):
        session.warn("warning: --user selects a user of your kubeconfig; for the changes of one user, write --by")
    try:
        filters = _filters(session, request)
        if request.erase:
            _erase(session, request, filters)
        else:
            _show(session, request, filters)
    except (ApiError, CommandError, ConfigError, InputError) as error:
        message = re.sub(r"^(error|Error from server[^:]*): ", "", format_for_user(error))
        raise Refusal(message.strip(), permission_hint(error)) from None


def _validate(request: _Request) -> None:
    """Check the command line. If an argument is an entry id, move it to `request.entry`. Raises click.UsageError."""
    if request.entry is None:
        entry, request.arguments = split_entry_id(request.arguments)
        request.entry = entry or None
    words = request.arguments
    if len(words) > 2 or not all(words) or (len(words) == 2 and any("/" in word for word in words)):
        raise click.UsageError("name one kind, one object as KIND/NAME, or nothing for the namespace")
    if request.entry is not None and not ENTRY_ID.fullmatch(request.entry):
        raise click.UsageError(_invalid_id_message(request.entry))
    if request.by == "":
        raise click.UsageError("--by needs the name of a user")
    if request.yes and not request.erase:
        raise click.UsageError("--yes needs --erase")
    if request.erase:
        if len(words) != 2 and not (words and "/" in words[0]):
            raise click.UsageError("--erase needs one object, such as secret/password")
        narrowing = (request.since, request.until, request.by, request.entry, request.selector, request.field_selector)
        if request.all_namespaces or any(each is not None and each != "" for each in narrowing):
            raise click.UsageError("--erase erases the whole history of one object, so it takes no filter and no -A")


def _invalid_id_message(word: str) -> str:
    return f"{word!r} is not the id of an entry, which has 10 hexadecimal digits"


def _filters(session: Session, request: _Request) -> Filters:
    filters = period(request.since, request.until, "--")
    fields = _parse_fields(request.field_selector)
    target = "/".join(request.arguments) or None
    if "name" in fields and "/" in (target or ""):
        raise click.UsageError("the object has a name already, so --field-selector cannot give one")
    if request.namespace and fields.get("namespace", request.namespace) != request.namespace:
        raise click.UsageError("-n and --field-selector name different namespaces")
    namespace = fields.get("namespace") or (ALL if request.all_namespaces else request.namespace)
    kinds = Kinds(session.http, session.namespace)
    name = fields.get("name", "")
    entry = request.entry or ""
    selection = select_changes(session.http, kinds, target, name, namespace, entry=entry, all=request.with_details)
    try:
        filters |= session.finish(selection)
    except InputError:
        if target and _MISTYPED_ID.fullmatch(target):
            raise InputError(_invalid_id_message(target)) from None
        if target and (target == "all" or "," in target):
            raise InputError("name one kind, or none for everything in the namespace") from None
        if target and "/" not in target and (near := similar_workload(session, target)):
            raise InputError(f"name the object with its kind; did you mean {near}?") from None
        raise
    return filters | {"user": request.by or "", "label_selector": request.selector, "secrets": request.show_secrets}


def _parse_fields(selector: str) -> dict[str, str]:
    fields: dict[str, str] = {}
    for term in selector.split(",") if selector else ():
        parts = _FIELD.fullmatch(term.strip())
        if parts is None or parts[1] in fields:
            raise click.UsageError("--field-selector takes metadata.name=NAME and metadata.namespace=NAME, each once")
        fields[parts[1]] = parts[2]
    return fields


def _show(session: Session, request: _Request, filters: Filters) -> None:
    history = session.finish(read_commands(session.http, limit=request.limit or None, **filters))
    # The entry may belong to a controller. Those entries are hidden by default, so search again with them included.
    if request.entry and not history.entries and filters["include"] != "all":
        filters["include"] = "all"
        history = session.finish(read_commands(session.http, limit=request.limit or None, **filters))
    causes = _deletion_causes(session, history) if filters["name"] or filters["entry"] else {}
    if request.output == "json":
        print_data(json.dumps(history_report.document(history, causes), indent=2))
    elif request.output == "yaml":
        print_data(yaml_dump(history_report.document(history, causes)), nl=False)
    else:
        _print_entries(session, history, filters, causes)
    for note in history_report.notes(history, filters["since"], wants_details=request.with_details):
        if request.output == "text" or note.startswith("warning"):
            session.warn(note)
    if request.entry and not history.entries:
        hint = "`knarr history -A` lists the entries"
        raise Refusal(f"the history has no entry {request.entry} that you may read and that fits the filters", hint)
    if request.output == "text" and history.entries and sys.stdout.isatty():
        echo(f"hint: `knarr undo {request.entry or 'ID'}` takes an entry back", err=True, painter=highlight)


def _deletion_causes(session: Session, history: History) -> dict[int, Change]:
    changes = (change for entry in history.entries for change in entry.changes)
    deletions = [change for change in changes if is_deletion(change) and change.category != "edit"][:_CAUSES_MAX]
    causes = {change.revision: session.finish(deletion_cause(session.http, change)) for change in deletions}
    return {revision: cause for revision, cause in causes.items() if cause}


def print_entry(lines: list[str]) -> None:
    """Print the result of `entry_lines`, with its first line in bold."""

    def paint_headline(text: str, stream: IO[Any]) -> str:
        headline, newline, rest = text.partition("\n")
        return paint(headline, "bold", stream) + newline + rest

    echo(join_lines(lines), painter=paint_headline)


def _print_entries(session: Session, history: History, filters: Filters, causes: dict[int, Change]) -> None:
    view = View(clock.now(), filters["namespace"], bool(filters["name"] or filters["entry"]), filters["secrets"])
    for index, entry in enumerate(history.entries):
        if index:
            echo()
        print_entry(entry_lines(entry, view, causes))
    if not history.entries and not filters["entry"]:
        session.warn(f"Found no changes{_describe(filters)}. {_explain_no_entries(session, filters)}")


def _explain_no_entries(session: Session, filters: Filters) -> str:
    try:
        if filters["namespace"]:
            session.finish(session.http.get(NAMESPACES, filters["namespace"]))
    except NotFound:
        return "That namespace does not exist."
    except ApiError:
        pass  # Few users may read namespaces, so skip the check.
    advice = " --all also shows what controllers wrote." if filters["include"] != "all" else ""
    return f"You see only the objects that you may read.{advice}"


def _describe(filters: Filters) -> str:
    """The filters in words, such as ` of deployments/web in namespace shop`."""
    subject = "/".join(filter(None, (filters.get("resource"), filters["name"])))
    parts = {"of": subject, "in namespace": filters["namespace"], "by": filters["user"]}
    return "".join(f" {word} {value}" for word, value in parts.items() if value)


def _erase(session: Session, request: _Request, filters: Filters) -> None:
    subject = f"the history{_describe(filters)}"
    if not request.yes:
        if sys.stdin is None or not sys.stdin.isatty():
            raise Refusal(f"{subject} was not erased, because there is no terminal to ask on", "add --yes")
        click.confirm(f"Erase {subject}? Its changes can then no longer be shown or undone.", abort=True, err=True)
    in_object = _copies_in_object(session, filters)
    session.http.timeout_seconds = max(session.http.timeout_seconds, _ERASE_SECONDS_MAX)
    masters = session.finish(
        erase_history(
            session.http,
            group=filters["group"],
            resource=filters["resource"],
            namespace=filters["namespace"] or "",
            name=filters["name"],
        )
    )
    others = dict.fromkeys(copy for each in masters or () for copy in each["otherCopies"])
    snapshots = "cluster snapshots from before now, which `knarr snapshot list` shows"
    for copy in (*in_object, snapshots, *others):
        session.warn(f"not erased: {copy}")
    _require_complete_erasure(subject, masters)
    session.say(f"Erased {subject}.")


def _copies_in_object(session: Session, filters: Filters) -> list[str]:
    """Describes the earlier values that the live object itself still has."""
    try:
        resource = session.kind(f"{filters['resource']}.{filters['group']}".removesuffix(".")).resource
        item = session.finish(session.http.get(resource, filters["name"], filters["namespace"] or ""))
    except CommandError, InputError, NotFound:  # The object is gone, or even its kind.
        return []
    except Forbidden:
        return ["what the object itself has, which you may not read"]
    if not has_former_values(item):
        return []
    return [f"the earlier values in the annotation {LAST_APPLIED}. Apply a corrected manifest, and erase again"]


def _require_complete_erasure(subject: str, masters: list[Object] | None) -> None:
    """Raises Refusal if a master's disk may still have an erased version."""
    incomplete = f"{subject} is no longer shown, but is not erased everywhere"
    if masters is None:
        raise Refusal(f"{incomplete}: a master of release 0.6 keeps copies", "upgrade it, and run this again")
    problems = []
    cures = []
    for master in masters:
        name = master["name"] or "the master"
        if master["problem"]:
            problems.append(f"{name} may still have it, because {master['problem']}")
            cures.append(f"make sure that {name} runs this release and has free space")
        if stores := master["oldStores"]:
            problems.append(f"{name} keeps earlier states of the whole cluster as a way back, in {', '.join(stores)}")
            cures.append(f"if you will not go back to them, run `rm -r {shlex.join(stores)}` on {name}")
    if problems:
        raise Refusal(f"{incomplete}: {'; '.join(problems)}", f"{'; '.join(cures)}. Then run this again")
