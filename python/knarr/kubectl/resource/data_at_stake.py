"""On a terminal, says how many objects the deletion of a CRD removes, and asks the user to confirm."""

import sys
from collections.abc import Iterable

from knarr.client.errors import ApiError
from knarr.client.resources import CUSTOM_RESOURCE_DEFINITIONS
from knarr.kits.objects import at
from knarr.kits.system.terminal import is_interactive
from knarr.kits.text.printing import echo
from knarr.kits.text.wording import format_count
from knarr.kubectl.errors import CommandError
from knarr.kubectl.session import Place, Session


def confirm_loss_of_data(session: Session, places: Iterable[Place]) -> None:
    """Raises CommandError if the user declines."""
    if session.is_rehearsal or session.is_kubectl or not is_interactive():
        return
    wanted = CUSTOM_RESOURCE_DEFINITIONS.group_resource
    definitions = (each for each in places if each.served.resource.group_resource == wanted)
    warnings = [text for each in definitions if (text := _describe_objects(session, each.name))]
    for text in warnings:
        session.warn(f"warning: {text}")
    if warnings:
        _ask("A CRD's objects are deleted with it. Delete them?", "the deletion is cancelled")


def _describe_objects(session: Session, definition: str) -> str:
    """How many objects a CRD has in all namespaces; "" if it is known to have none."""
    served = next((each.resource for each in session.served if each.resource.group_resource == definition), None)
    try:
        page = session.get(served.path(), {"limit": "1"}) if served else {}
    except ApiError as error:
        return f"the objects of the CRD {definition} cannot be counted: {error.message}"
    count = len(page.get("items") or ()) + int(at(page, "metadata", "remainingItemCount") or 0)
    return f"the CRD {definition} has {format_count(count, 'object')}" if count else ""


def _ask(question: str, refusal: str) -> None:
    echo(f"{question} [y/N]: ", nl=False, err=True)
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise CommandError(refusal)
