"""kubectl create serviceaccount."""

from knarr.client.resources import SERVICE_ACCOUNTS
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Line
from knarr.kubectl.generators.objects import CREATE, build_metadata, create_new, name_argument
from knarr.kubectl.session import Session


def _create_service_account(session: Session, line: Line) -> None:
    create_new(session, SERVICE_ACCOUNTS, build_metadata(name_argument(line)), "failed to create serviceaccount: ")


COMMAND = Command("NAME [flags]", "Create a service account.", _create_service_account, CREATE, ("sa",))
