"""kubectl apply view-last-applied: prints what was applied last."""

from knarr.codec import json_dumps, json_loads, yaml_dump
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.resource.builder import ALL, FILES, SELECTOR, Item, for_each_object
from knarr.kubectl.resource.mutation import last_applied
from knarr.kubectl.session import Session


def _view_last_applied(session: Session, line: Line) -> None:
    found: list[str] = []

    def collect(item: Item) -> None:
        if text := last_applied(item.object):
            found.append(text)
        elif line.flags.filename:  # kubectl reports a missing annotation only for objects from files
            raise CommandError(f"no last-applied-configuration annotation found on resource: {item.place.name}")

    for_each_object(session, line, collect)
    output = line.flags.output
    if output not in ("json", "yaml"):
        raise line.usage_error(f"Unexpected -o output mode: {output}, the flag 'output' must be one of yaml|json")
    for text in found:
        item = json_loads(text)
        session.write(yaml_dump(item) if output == "yaml" else json_dumps(item, indent=2).decode() + "\n")


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | TYPE -l SELECTOR | -f FILE) [flags]",
    help="Print the configuration that was applied last.",
    run=_view_last_applied,
    flags=(Flag("output", "The output format: yaml or json.", "yaml", short="o"), *FILES, SELECTOR, ALL),
)
