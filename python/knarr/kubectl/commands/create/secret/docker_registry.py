"""kubectl create secret docker-registry: the login for pulling images."""

import base64
from typing import Final

from knarr.codec import json_dumps
from knarr.kubectl.command import Command
from knarr.kubectl.commands.create.secret import create_secret
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.generators.objects import CREATE, name_argument
from knarr.kubectl.generators.sources import HASH, read_files
from knarr.kubectl.session import Session

_KEY: Final = ".dockerconfigjson"


def _create_registry_secret(session: Session, line: Line) -> None:
    name, flags = name_argument(line), line.flags
    if flags.from_file:
        entries = list(read_files(source if "=" in source else f"{_KEY}={source}" for source in flags.from_file))
    elif flags.docker_username and flags.docker_password and flags.docker_server:
        entries = [(_KEY, json_dumps({"auths": {flags.docker_server: _auth_entry(flags)}}))]
    else:
        login = "the combination of --docker-username, --docker-password and --docker-server"
        raise CommandError(f"either --from-file or {login} is required")
    create_secret(session, name, "kubernetes.io/dockerconfigjson", entries)


def _auth_entry(flags: Flags) -> dict[str, str]:
    user, password = flags.docker_username, flags.docker_password
    both = base64.b64encode(f"{user}:{password}".encode()).decode()
    email = {"email": flags.docker_email} if flags.docker_email else {}
    return {"username": user, "password": password, **email, "auth": both}


COMMAND = Command(
    usage="NAME (--docker-username=USER --docker-password=PASSWORD | --from-file=FILE) [flags]",
    help="Create a secret for a registry of images.",
    run=_create_registry_secret,
    flags=(
        *CREATE,
        HASH,
        Flag("docker-server", "The registry.", "https://index.docker.io/v1/"),
        Flag("docker-username", "The user."),
        Flag("docker-password", "The user's password."),
        Flag("docker-email", "The user's email address."),
        Flag("from-file", "A config.json of docker or podman.", (), commas=True),
    ),
)
