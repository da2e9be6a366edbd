"""kubectl describe: prints objects in readable form, with their events."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

from knarr.client.errors import ApiError, NotFound
from knarr.kubectl.command import Command
from knarr.kubectl.describe.describing import describe, readable
from knarr.kubectl.errors import CommandError, format_for_user, raise_all
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.past import AT, obeying_at
from knarr.kubectl.resource.builder import ALL_NAMESPACES, FILES, SELECTOR, Item, fetch_items, find_targets
from knarr.kubectl.session import Place, Session

_PAGE: Final = 500


def _describe(session: Session, line: Line) -> None:
    flags = line.flags
    if not line.words and not flags.filename:
        listing = f'Use "{session.program} api-resources" for a complete list of supported resources.'
        raise CommandError(f"You must specify the type of resource to describe. {listing}")
    errors: dict[str, Exception] = {}  # by their text, so that each is shown once
    printed = False
    renderers = [*_description_renderers(session, line, target) for target in find_targets(session, line, lists=True)]
    with_events = flags.show_events if flags.is_given("show-events") else len(renderers) == 1
    for render in renderers:
        try:
            message = render(with_events)
        except (ApiError, CommandError) as error:
            errors.setdefault(format_for_user(error), error)
        else:
            session.say(f"\n\n{message}" if printed else message, end="")
            printed = True
    if not printed and not errors:
        where = "" if flags.all_namespaces else f" in {session.namespace} namespace."
        session.warn(f"No resources found{where}")
    raise_all(list(errors.values()))


def _description_renderers(session: Session, line: Line, target: Place | Item) -> list[Callable[[bool], str]]:
    """Return one function per object. Each returns the object's description, or raises the object's error.

    The function's argument says whether to include Events.
    """
    place = readable(session, target.place if isinstance(target, Item) else target)
    try:
        return [partial(_describe_item, session, item) for item in fetch_items(session, place, line.flags)]
    except NotFound as error:
        if len(line.words) == 2 and not any(char in word for word in line.words for char in "/,"):
            return [partial(_describe_by_prefix, session, place, error)]
        return [partial(_fail, error)]
    except ApiError as error:
        return [partial(_fail, error)]


def _describe_item(session: Session, item: Item, with_events: bool) -> str:
    return describe(session, item.place, item.object, with_events=with_events, chunk=session.flags.chunk_size)


def _describe_by_prefix(session: Session, place: Place, error: NotFound, with_events: bool) -> str:
    """Describe the objects whose names begin with the given name. This is the fallback if no name matches exactly."""
    items = fetch_items(session, replace(place, name=""), session.flags)
    with_events &= session.flags.is_given("show-events")
    found = [_describe_item(session, item, with_events) for item in items if item.place.name.startswith(place.name)]
    if not found:
        raise error
    return "".join(f"{each}\n" for each in found)


def _fail(error: ApiError, _with_events: bool) -> str:
    raise error


COMMAND = Command(
    usage="(TYPE [NAME_PREFIX] | TYPE/NAME... | -f FILE) [-l SELECTOR] [flags]",
    help="Show the details of objects. That includes what belongs to them, and their latest events.",
    run=obeying_at(_describe),
    flags=(
        *FILES,
        SELECTOR,
        ALL_NAMESPACES,
        AT,
        Flag("show-events", "Show events. For several objects, only if the flag is given.", default=True),
        Flag("chunk-size", "How many objects to request at once. 0: all.", default=_PAGE),
    ),
)
