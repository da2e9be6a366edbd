"""kubectl set selector."""

from dataclasses import replace

from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.selectors import parse_label_selector
from knarr.kubectl.resource.builder import RECURSIVE
from knarr.kubectl.resource.update import SET_FLAGS, set_fields
from knarr.kubectl.session import Object, Session


def _set_selector(session: Session, line: Line) -> None:
    if not line.words:
        raise CommandError("one selector is required")
    *resources, text = line.words
    selector, version = parse_label_selector(text), line.flags.resource_version

    def change(item: Object) -> None:
        if item["kind"] != "Service":
            raise CommandError("error: setting a selector is only supported for Services")
        if "matchExpressions" in selector:
            raise CommandError("error: only labels with values are supported on this object")
        item["spec"]["selector"] = selector.get("matchLabels") or {}
        if version:
            item["metadata"]["resourceVersion"] = version

    set_fields(session, line, resources, change, done="selector updated", failure="", always=True)


COMMAND = Command(
    usage="(SERVICE | -f FILE) LABELS [flags]",
    help="Change which pods belong to a service.",
    run=_set_selector,
    flags=(
        *(replace(flag, default=True) if flag is RECURSIVE else flag for flag in SET_FLAGS),
        Flag("resource-version", "Only change the service if it has this resource version."),
    ),
)
