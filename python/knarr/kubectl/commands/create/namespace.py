"""kubectl create namespace."""

from knarr.client.resources import NAMESPACES
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Line
from knarr.kubectl.generators.objects import CREATE, build_metadata, create_new, name_argument
from knarr.kubectl.session import Session


def _create_namespace(session: Session, line: Line) -> None:
    create_new(session, NAMESPACES, build_metadata(name_argument(line)), spec={}, status={})


COMMAND = Command("NAME [flags]", "Create a namespace.", _create_namespace, CREATE, ("ns",))
