"""kubectl version"""

import json
import platform
import sys
from typing import Final

from knarr.client.errors import ApiError
from knarr.codec import yaml_dump
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.resource.kustomize import installed_version
from knarr.kubectl.session import VERSION, Object, Session

_KUSTOMIZE: Final = "v5.8.1"  # the version that kubectl has built in
_SKEW_MAX: Final = 1  # minor versions between client and server


def _version(session: Session, line: Line) -> None:
    flags = line.flags
    if line.words:
        raise CommandError(f"extra arguments: [{' '.join(line.words)}]")
    if flags.output not in ("", "json", "yaml"):
        raise CommandError("--output must be 'yaml' or 'json'")
    versions: Object = {"clientVersion": _client_version()}
    if kustomize := _KUSTOMIZE if session.is_kubectl else installed_version():
        versions["kustomizeVersion"] = kustomize
    failure: Exception | None = None
    if not flags.client:
        try:
            versions["serverVersion"] = session.get("/version")
        except (ApiError, OSError, ValueError) as error:
            failure = error
    server = versions.get("serverVersion")
    if flags.output == "json":
        session.say(json.dumps(versions, indent=2))
    elif flags.output == "yaml":
        session.say(yaml_dump(versions))
    else:
        session.say(f"Client Version: {VERSION}")
        if kustomize:
            session.say(f"Kustomize Version: {kustomize}")
        if server:
            session.say(f"Server Version: {server['gitVersion']}")
    if failure:
        raise failure
    if server:
        _warn_if_version_skew(session, server)


def _client_version() -> Object:
    """The client's version, with the fields that kubectl reports."""
    major, minor, _ = VERSION.removeprefix("v").split(".")
    machine = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
    return {
        "major": major,
        "minor": minor,
        "gitVersion": VERSION,
        "gitCommit": "",
        "gitTreeState": "",
        "buildDate": "",
        "goVersion": "",
        "compiler": f"python{platform.python_version()}",
        "platform": f"{sys.platform}/{machine}",
    }


def _warn_if_version_skew(session: Session, server: Object) -> None:
    ours = [int(part) for part in VERSION.removeprefix("v").split(".")[:2]]
    theirs = [int(part) for part in server["gitVersion"].removeprefix("v").split(".")[:2]]
    if ours[0] != theirs[0] or abs(ours[1] - theirs[1]) > _SKEW_MAX:
        text = f"client ({ours[0]}.{ours[1]}) and server ({theirs[0]}.{theirs[1]})"
        session.warn(
            f"Warning: version difference between {text} exceeds the supported minor version skew of +/-{_SKEW_MAX}"
        )


COMMAND = Command(
    usage="[--client] [-o json|yaml]",
    help="Print the versions of this program and of the server.",
    run=_version,
    flags=(
        Flag("client", "Print only this program's version; no server is needed.", default=False),
        Flag("output", "json or yaml, with details.", short="o"),
    ),
)
