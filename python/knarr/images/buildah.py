"""Makes buildah build a Dockerfile as Docker would."""

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from knarr.kits.system.bounded_read import read_file
from knarr.kits.system.presence import is_file

#: The OCI format, which is buildah's default, has no place for SHELL, HEALTHCHECK and ONBUILD.
DOCKER_FORMAT: Final = "--format=docker"
SYSTEM_REGISTRIES: Final = Path("/etc/containers/registries.conf")
_REGISTRIES_VARIABLE: Final = "CONTAINERS_REGISTRIES_CONF"
_SEARCH_SETTING: Final = re.compile(r"^\s*(unqualified-search-registries\b|\[registries\.)", re.MULTILINE)
_LINES: Final = re.IGNORECASE | re.MULTILINE
_FLAGS: Final = r"(?:(?:[ \t]|\\\r?\n)+--\S+)*?"
#: These flags only affect BuildKit's cache and the time of Docker's first health check. Older buildahs reject them.
_SPEED_FLAGS: Final = (
    re.compile(rf"^([ \t]*(?:COPY|ADD){_FLAGS}(?:[ \t]|\\\r?\n)+)--link(?:=true|=false)?(?=\s)", _LINES),
    re.compile(rf"^([ \t]*HEALTHCHECK{_FLAGS}(?:[ \t]|\\\r?\n)+)--start-interval=\S+", _LINES),
)
_DOCKER_ONLY: Final = re.compile(r"^\s*(SHELL|HEALTHCHECK|ONBUILD)\s", _LINES)
_USE_DOCKER: Final = "or install Docker with its plugin buildx, which knarr then uses"
#: Dockerfile syntax that only some releases of buildah support, each with a workaround.
_NEWER_SYNTAX: Final = (
    (
        re.compile(r"""^[ \t]*(?:RUN|COPY|ADD)\s(?:.*\\\r?\n)*.*?(?<!<)<<-?["']?[A-Za-z_]""", _LINES),
        "a here-document, which many releases of buildah cannot read. Join the commands with &&, or COPY a file",
    ),
    (
        re.compile(rf"^[ \t]*(?:COPY|ADD){_FLAGS}\s+--(?:parents|exclude|checksum|keep-git-dir)\b", _LINES),
        "a flag that older releases of buildah lack. Write the step without it",
    ),
)


class Invocation(NamedTuple):
    arguments: list[str]  # the arguments of `buildah build`
    environment: dict[str, str]  # variables to add
    needs_docker_format: bool
    cure: str  # what may help if the build fails; empty if nothing is known


def prepare(arguments: Sequence[str], scratch: Path) -> Invocation:
    """Convert the arguments of `docker build`, which begin with --file=, for buildah.

    The directory `scratch` must exist until the build ends.

    Raises OSError.
    """
    file = arguments[0].removeprefix("--file=")
    # Use --pull=always, because buildah's plain --pull (its default) does not update a local base image.
    rest = ["--pull=always" if each == "--pull" else each for each in arguments[1:]]
    text = read_file(file).decode(errors="surrogateescape")
    plain = text
    for flag in _SPEED_FLAGS:
        plain = flag.sub(r"\1", plain)
    if plain != text:
        ignore_files = filter(os.path.isfile, (f"{file}.containerignore", f"{file}.dockerignore"))
        rest[:0] = [f"--ignorefile={each}" for each in ignore_files][:1]
        file = str(scratch / "Dockerfile")
        Path(file).write_bytes(plain.encode(errors="surrogateescape"))
    needs_docker_format = _DOCKER_ONLY.search(text) is not None
    return Invocation(
        [f"--file={file}", *rest], _search_docker_hub(scratch), needs_docker_format, _hint_for_newer_syntax(text)
    )


def _search_docker_hub(scratch: Path) -> dict[str, str]:
    """Lets `FROM golang` mean docker.io, unless the administrator has named registries to search."""
    candidates = (os.environ.get(_REGISTRIES_VARIABLE, ""), os.path.expanduser("~/.config/containers/registries.conf"))
    source = Path(next(filter(os.path.isfile, candidates), SYSTEM_REGISTRIES))
    settings = source.read_text() if is_file(source) else ""
    if _SEARCH_SETTING.search(settings):
        return {}
    copy = scratch / "registries.conf"
    copy.write_text(f'unqualified-search-registries = ["docker.io"]\n{settings}')
    return {_REGISTRIES_VARIABLE: str(copy)}


def _hint_for_newer_syntax(dockerfile: str) -> str:
    for syntax, advice in _NEWER_SYNTAX:
        if found := syntax.search(dockerfile):
            line = dockerfile.count("\n", 0, found.start()) + 1
            return f"Line {line} of the Dockerfile has {advice}, {_USE_DOCKER}"
    return ""
