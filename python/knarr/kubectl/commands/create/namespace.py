"""kubectl create namespace."""

from __future__ import annotations

from knarr.client.resources import NAMESPACES
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Line
from knarr.kubectl.generators.objects import CREATE, create, draft, metadata, name_of
from knarr.kubectl.session import Session


def _namespace(session: Session, line: Line) -> None:
    create(session, NAMESPACES, draft(session, NAMESPACES, metadata(name_of(line)), spec={}, status={}))


COMMAND = Command("NAME [flags]", "Create a namespace.", _namespace, CREATE, ("ns",))
