"""kubectl create serviceaccount."""

from __future__ import annotations

from typing import Final

from knarr.client.protocol import Resource
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Line
from knarr.kubectl.generators.objects import CREATE, create, draft, metadata, name_of
from knarr.kubectl.session import Session

_ACCOUNTS: Final = Resource("", "v1", "serviceaccounts", "ServiceAccount")


def _account(session: Session, line: Line) -> None:
    item = draft(session, _ACCOUNTS, metadata(name_of(line)))
    create(session, _ACCOUNTS, item, "failed to create serviceaccount: ")


COMMAND = Command("NAME [flags]", "Create a service account.", _account, CREATE, ("sa",))
