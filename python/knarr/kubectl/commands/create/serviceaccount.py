"""kubectl create serviceaccount."""

from __future__ import annotations

from knarr.client.resources import SERVICE_ACCOUNTS
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Line
from knarr.kubectl.generators.objects import CREATE, create, draft, metadata, name_of
from knarr.kubectl.session import Session


def _account(session: Session, line: Line) -> None:
    item = draft(session, SERVICE_ACCOUNTS, metadata(name_of(line)))
    create(session, SERVICE_ACCOUNTS, item, "failed to create serviceaccount: ")


COMMAND = Command("NAME [flags]", "Create a service account.", _account, CREATE, ("sa",))
