"""Selects, cordons and uncordons nodes."""

from knarr.client.drain import cordon
from knarr.client.errors import ApiError
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.printers.output import DRY_RUN_SUFFIXES, dry_run_mode
from knarr.kubectl.resource.builder import Item, fetch_items
from knarr.kubectl.session import Object, Place, Session


def select_nodes(session: Session, line: Line) -> list[Item]:
    """The nodes selected by name or by --selector. Raises CommandError, ApiError."""
    flags, words = line.flags, line.words
    if not words and not flags.is_given("selector"):
        usage = line.command.rpartition(" ")[2]
        raise line.usage_error(f"USAGE: {usage} NODE [flags]")
    if words and flags.selector:
        raise line.usage_error("error: cannot specify both a node name and a --selector option")
    kind = session.kind("nodes")
    if flags.selector:
        return fetch_items(session, Place(kind), flags)
    found = []
    for word in words:
        type_, slash, name = word.rpartition("/")
        if slash and session.kind(type_) != kind:
            raise CommandError(f'expected resource of type node, got "{type_}"')
        found += fetch_items(session, Place(kind, name=name), flags)
    return found


def print_result(session: Session, item: Object, operation: str) -> None:
    """Print a line such as `node/a cordoned`."""
    name = f"{item['kind'].lower()}/{item['metadata']['name']}"
    session.say(f"{name} {operation}{DRY_RUN_SUFFIXES[dry_run_mode(session.flags)]}")


def set_schedulability(session: Session, found: list[Item], *, unschedulable: bool) -> None:
    """Cordon or uncordon nodes. An error is printed, and the remaining nodes are still processed."""
    verb = "cordon" if unschedulable else "uncordon"
    how = dry_run_mode(session.flags)
    for place, node, _ in found:
        if bool(node["spec"].get("unschedulable")) is unschedulable:
            print_result(session, node, f"already {verb}ed")
            continue
        try:
            if how != "client":
                session.finish(cordon(session.http, place.name, unschedulable=unschedulable, dry_run=how == "server"))
        except ApiError as error:
            session.warn(f'error: unable to {verb} node "{place.name}": {error.message}')
            continue
        print_result(session, node, f"{verb}ed")
