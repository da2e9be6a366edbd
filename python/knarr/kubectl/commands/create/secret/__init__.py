"""kubectl create secret: generic, tls, docker-registry."""

import base64
from collections.abc import Iterable

from knarr.client.resources import SECRETS
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.generators.objects import build_metadata, create_and_print, new_object, non_empty
from knarr.kubectl.generators.sources import Entry, name_with_hash
from knarr.kubectl.session import Session
from knarr.values import config_key


def create_secret(session: Session, name: str, type_: str, entries: Iterable[Entry]) -> None:
    """Create a Secret. Raises CommandError for invalid or duplicate keys."""
    data: dict[str, str] = {}
    for key, value in entries:
        if problems := config_key(key):
            raise CommandError(f'"{key}" is not valid key name for a Secret {";".join(problems)}')
        if key in data:
            raise CommandError(f"cannot add key {key}, another key by that name already exists")
        data[key] = base64.b64encode(value).decode()
    data = dict(sorted(data.items()))
    item = new_object(session, SECRETS, build_metadata(name), **non_empty(data=data, type=type_))
    if session.flags.append_hash:
        item["metadata"]["name"] = name_with_hash(item, data=data, type=type_)
    create_and_print(session, SECRETS, item, "failed to create secret ")


COMMAND = Command("TYPE NAME [flags]", "Create a secret.", None)
