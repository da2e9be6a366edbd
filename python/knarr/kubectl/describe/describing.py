"""Finds the function that describes an object, and adds the events."""

from dataclasses import replace

from knarr.kubectl.describe import access, network, nodes, pods, policies, scaling, settings, storage, workloads
from knarr.kubectl.describe.generic import describe_generic
from knarr.kubectl.describe.registry import KINDS, Describer
from knarr.kubectl.describe.subject import Subject, find_events, write_events
from knarr.kubectl.describe.text import Text
from knarr.kubectl.session import Object, Place, Session

#: Importing these modules registers their describers.
_FILES = (access, network, nodes, pods, policies, scaling, settings, storage, workloads)

_GENERIC = Describer(describe_generic, (), find_events)


def readable(session: Session, place: Place) -> Place:
    """Convert a place to the API version that the kind's describer supports."""
    resource = place.served.resource
    known = KINDS.get((resource.group, resource.kind), _GENERIC)
    for version in known.versions:
        for served in session.served:
            if served.resource == replace(resource, version=version):
                return replace(place, served=served)
    return place


def describe(session: Session, place: Place, item: Object, *, with_events: bool = True, chunk: int = 0) -> str:
    """Describe an object. `place` comes from `readable`, and `chunk` is the page size of lists. Raises
    ApiError and CommandError."""
    resource = place.served.resource
    known = KINDS.get((resource.group, resource.kind), _GENERIC)
    if resource.version not in known.versions:
        known = _GENERIC
    subject, text = Subject(session, item, chunk), Text()
    known.write(subject, text)
    if with_events and known.events:
        write_events(text, known.events(subject))
    return str(text)
