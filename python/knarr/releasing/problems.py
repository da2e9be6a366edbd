"""What the checks of a release return, and the clock that they wait on."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from knarr.conventions.faults import ObjectRef
from knarr.kits.objects import Object
from knarr.planning.report import Unknown


class Problem(NamedTuple):
    """A problem that a check has found. item: the affected object. text: a clause that says what does not work."""

    item: Object
    text: str
    hint: str = ""


def unknown(kind: str, ref: ObjectRef, question: str) -> Unknown:
    """Build an `Unknown` finding about an object.

    kind: one of the plan's types of `Unknown`. question: a clause that says what is not known, and names the object.
    """
    return Unknown(type=kind, kind=ref.kind, namespace=ref.namespace, name=ref.name, message=question)


def not_read(question: str) -> Unknown:
    """Build the `Unknown` of a check that could not be made. question: a clause that says what is open, and why."""
    return Unknown(type="not-read", kind="", namespace="", name="", message=question, stops_release=True)


@dataclass(frozen=True, slots=True)
class Clock:
    now: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
