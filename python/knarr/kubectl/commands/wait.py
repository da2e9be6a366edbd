"""kubectl wait: waits for objects to reach a condition or a field value, to be created, or to be deleted.

Source: kubectl `pkg/cmd/wait`.
"""

import time
from contextlib import suppress
from dataclasses import replace
from typing import Final

from knarr.client.conditions import VALUE_SEPARATOR, Predicate, parse_condition
from knarr.client.errors import ApiError, InputError, NotFound
from knarr.kits.polling import Polls
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, as_command_error, raise_all
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.output import PRINT, Printer, name_of, result_printer
from knarr.kubectl.resource.builder import (
    ALL,
    ALL_NAMESPACES,
    FIELD_SELECTOR,
    FILENAME,
    KUSTOMIZE,
    RECURSIVE,
    SELECTOR,
    Item,
    fetch_items,
    find_places,
    read_raw_objects,
)
from knarr.kubectl.resource.watch import FOREVER_SECONDS, seconds_left, wait_until_gone, watch_object
from knarr.kubectl.session import Object, Place, Session
from knarr.sdk.wait import WaitTimeout, check_reachable

_POLL_SECONDS: Final = 0.5  # seconds between checks for an object that does not exist yet
_FORMAT: Final = "--for=jsonpath='{.status.readyReplicas}'=3"


def _wait(session: Session, line: Line) -> None:
    flags = line.flags
    show = result_printer(session, "condition met")
    if not flags.for_:
        raise CommandError("unrecognized condition: []")
    words = [text.lower() for text in flags.for_]
    tests = [None if text.lower() in ("create", "delete") else parse_for_flag(text) for text in flags.for_]
    if flags.local:
        return _check_condition_locally(session, line, tests, show)
    end = time.monotonic() + (FOREVER_SECONDS if flags.timeout < 0 else flags.timeout)
    if "create" in words:
        _wait_until_created(session, line, end)
    errors: list[Exception] = []
    count = 0
    for place in find_places(session, line):
        try:
            for item in fetch_items(session, place, flags):
                count += 1
                for word, test in zip(words, tests, strict=True):
                    if word == "delete":
                        _wait_until_deleted(session, item, end)
                    show(item.object if test is None else _wait_for(session, item, word, test, end))
        except (ApiError, CommandError, InputError) as error:
            if "delete" not in words or not isinstance(error, NotFound):
                errors.append(error)
    if not count and not errors and "delete" not in words:
        raise CommandError("no matching resources found")
    raise_all(errors)


def _check_condition_locally(session: Session, line: Line, tests: list[Predicate | None], show: Printer) -> None:
    if line.words or not line.flags.filename or None in tests:
        raise CommandError("--local needs --filename, and a condition or a jsonpath in --for")
    errors: list[Exception] = []
    for _, item in read_raw_objects(session, line.flags):
        if all(test and test(item) for test in tests):
            show(item)
        else:
            errors.append(CommandError(f"condition not met for {name_of(item)}"))
    raise_all(errors)


def parse_for_flag(text: str) -> Predicate:
    """Parse the value of --for into a predicate on objects. Raises CommandError, InputError."""
    if text.startswith("jsonpath="):
        _, *values = VALUE_SEPARATOR.split(text.removeprefix("jsonpath="))
        if len(values) > 1:
            raise CommandError(f"jsonpath wait format must be {_FORMAT} or {_FORMAT.rpartition('=')[0]}")
        if values and not values[0].strip("'\""):
            raise CommandError(f"jsonpath wait has to have a value after equal sign, like {_FORMAT}")
    test = parse_condition(text)
    if test is None:
        raise CommandError(f'unrecognized condition: "{text}"')
    return test


# ---- waiting ----


def _wait_until_created(session: Session, line: Line, end: float) -> None:
    for _ in Polls(end - time.monotonic(), _POLL_SECONDS):
        with suppress(NotFound):
            if any([bool(fetch_items(session, place, line.flags)) for place in find_places(session, line)]):
                return
    raise CommandError("timed out waiting for the condition")


def _wait_until_deleted(session: Session, item: Item, end: float) -> None:
    if not wait_until_gone(session, item.place, item.object["metadata"]["uid"], seconds_left(end)):
        raise _timeout_error(session, item.place)


def _wait_for(session: Session, item: Item, condition: str, test: Predicate, end: float) -> Object:
    """Wait until the object passes the test, and return it. Raises NotFound, CommandError."""
    for found in watch_object(session, item.place, seconds_left(end)):
        if found is None:
            found = session.get(item.place.path())  # raises NotFound, unless the object was recreated
        if test(found):
            return found
        if session.flags.timeout:
            with as_command_error(WaitTimeout):
                check_reachable(item.place.served.resource, found, condition, str(item.place))
    raise _timeout_error(session, item.place)


def _timeout_error(session: Session, place: Place) -> CommandError:
    what = f"{place.served.resource.plural}/{place.name}"
    if session.flags.timeout == 0:
        return CommandError(f"condition not met for {what}")
    return CommandError(f"timed out waiting for the condition on {what}")


COMMAND = Command(
    usage="(TYPE/NAME... | TYPE (-l SELECTOR | --all) | -f FILE) --for=CONDITION [--timeout DURATION]",
    help="Wait until objects have a condition or a value, exist, or are gone.",
    run=_wait,
    flags=(
        *PRINT,
        FILENAME,
        replace(RECURSIVE, default=True),
        KUSTOMIZE,
        SELECTOR,
        FIELD_SELECTOR,
        ALL,
        ALL_NAMESPACES,
        Flag(
            "for",
            "create, delete, condition=TYPE[=STATUS], or jsonpath='{PATH}'[=VALUE]. Several are awaited in turn.",
            (),
        ),
        Flag("local", "Check the objects in the files of -f once, without a server.", default=False),
        Flag("timeout", "How long to wait. 0: look once; negative: a week.", default=30.0),
    ),
)
