"""kubectl create namespace."""

from __future__ import annotations

from typing import Final

from knarr.client.protocol import Resource
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Line
from knarr.kubectl.generators.objects import CREATE, create, draft, metadata, name_of
from knarr.kubectl.session import Session

_NAMESPACES: Final = Resource("", "v1", "namespaces", "Namespace", namespaced=False)


def _namespace(session: Session, line: Line) -> None:
    create(session, _NAMESPACES, draft(session, _NAMESPACES, metadata(name_of(line)), spec={}, status={}))


COMMAND = Command("NAME [flags]", "Create a namespace.", _namespace, CREATE, ("ns",))
